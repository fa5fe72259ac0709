//! Backups of VMs. `capture` copies a VM's disks, and `repository` stores the copies with restic.
//!
//! The controller's job lists one task after the other. `tasks::worker` passes each of them a `TaskContext`:
//!
//! 1. `Stage` starts a `CaptureSession`, which takes the point-in-time copy during a `WritePause`, and writes it to files.
//! 2. `Upload` opens a `RepositorySession`, whose `Restic` stores those files.
//! 3. `Publish` stores the manifest, which completes the backup.

pub(super) mod capture;
pub(super) mod repository;
