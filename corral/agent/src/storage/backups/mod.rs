//! Backups of VMs. `capture` copies a VM's disks, and `repository` stores the copies with restic.

pub(super) mod capture;
pub(super) mod repository;
