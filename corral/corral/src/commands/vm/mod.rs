//! The commands that create VMs and set their SSH keys.

pub(crate) mod key_pair;
pub(crate) mod run;
pub(crate) mod ssh_key;
