//! The state that all parts of a running server share. The logic that acts on this state is in the crate's
//! other modules.
//!
//! Start with [`Core`], which holds all parts. Each module imports only those listed above it:
//!
//! | Module | Contents |
//! |---|---|
//! | `settings` | The reloadable settings, and the fixed rules for requests |
//! | `security` | TLS settings, credentials, and the logins of HTTP clients |
//! | `lifecycle` | Whether the server is serving, shutting down or has failed |
//! | `journal` | Recent role changes and lost connections |
//! | `ensemble` | The Zab peer, membership and ports of an ensemble member |
//! | `feed` | The transactions that have yet to be archived |
//! | `memory` | The memory limits of the tree, sessions, watches and buffers |
//! | `conns` | Client ports, the connection table, outboxes, and the lease under which a member may send |
//! | `admission` | The limits on connections and requests |
//! | `scheduling` | The sharing of the CPUs among connections and threads |
//! | `database` | The tree and its watches |
//! | `serving` | The state behind the serving lock, and the requests that wait for a commit |
//! | `storage` | The data directory, the log queue, snapshots and backups |
//! | `core` | [`Core`], and the order of its locks |
//! | `failure` | The functions that stop the server |

pub(crate) mod admission;
pub(crate) mod conns;
mod core;
pub(crate) mod database;
pub(crate) mod ensemble;
mod failure;
pub(crate) mod feed;
pub(crate) mod journal;
pub(crate) mod lifecycle;
pub(crate) mod memory;
pub(crate) mod scheduling;
pub(crate) mod security;
pub(crate) mod serving;
pub(crate) mod settings;
pub(crate) mod storage;

pub(crate) use self::core::{Core, CoreParts};
pub(crate) use self::failure::{FailOnPanic, close, end, fail};
