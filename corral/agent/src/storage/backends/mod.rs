//! The three places in which a volume can be stored.

pub(crate) mod ceph;
pub(super) mod export_names;
pub(crate) mod guests;
pub(crate) mod local;
pub(crate) mod storage_host;
