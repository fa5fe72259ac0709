//! Volumes that a storage host exports over NBD: the exporting side, and the connections of the hosts that use them.

pub(in crate::storage) mod exports;
pub(crate) mod nbd;
pub(in crate::storage) mod paths;
pub(in crate::storage) mod qmp;
pub(in crate::storage) mod reserve;
mod sockets;
pub(in crate::storage) mod stamp;
pub(in crate::storage) mod tokens;
