//! The server runtime: listeners, connections, the log thread, background tasks, the admin HTTP server and
//! metrics, built around the I/O-free crates that implement the protocol.
//!
//! Start with [`Server`]. This crate makes no protocol decisions. Each module imports only those listed above
//! it:
//!
//! | Module | Purpose |
//! |---|---|
//! | `options`, `stats`, `audit` | Options for the pure crates, counters, and the audit log |
//! | `state` | The shared data: tree, watches, connection table, log queue and ensemble membership |
//! | `apply` | Applies committed transactions, answers reads and delivers watch events |
//! | `quorum` | Drives the Zab peer, and keeps the membership files |
//! | `submit` | Passes prepared writes to the log, or to `quorum` in an ensemble |
//! | `disk` | The log thread, snapshots, purges, backups and restores |
//! | `feed` | Offers committed transactions and snapshots to an archiver |
//! | `revocation` | Closes the connections whose logins the settings do not admit |
//! | `reload` | Applies a changed configuration file |
//! | `operator` | Four-letter words, admin commands, metrics and the console's readings |
//! | `conn` | Accepts clients and handles their requests |
//! | `memory` | Measures the process for the memory guard |
//! | `sequences` | Logs the znodes that are running out of sequence numbers |
//! | `former_members` | Closes the sessions of clients that a namespace has removed |
//! | `background` | Periodic tasks: session expiry, container cleanup and purges |
//! | `server` | Startup and shutdown |
//! | `replication` | Reports how far a follower or observer has got |
//! | `test_hooks` | Controls for tests that embed a server |

mod apply;
mod audit;
mod background;
mod conn;
mod disk;
mod feed;
mod former_members;
mod memory;
mod operator;
mod options;
mod quorum;
mod reload;
mod replication;
mod revocation;
mod sequences;
mod server;
mod state;
mod stats;
mod submit;
mod test_hooks;
#[cfg(test)]
mod testing;
mod ttl;

pub use disk::lookup::Lookup;
pub use feed::{Feed, FeedEntry, FeedOrigin, FeedRole, FeedSnapshot};
pub use operator::admin::admin_commands;
pub use operator::exposure::configured_ports;
pub use operator::four_letter::four_letter_words;
pub use operator::{authority, inspect};
pub use quorum::files::file_to_back_up;
pub use quorum::founding::Founding;
pub use quorum::host_names::failing_certificates;
pub use quorum::lineage::HistoryHandle;
pub use reload::{ReloadTrigger, Reloader};
pub use replication::Replication;
pub use server::trial::{try_ports, try_recovery};
pub use server::{Pages, Recovery, Server, StartError, Stopped};
pub use state::feed::{Actor, ArchiveProgress};
pub use state::settings::ConfigLoader;
pub use test_hooks::Standing;
pub use zabra_admin_api::{
    ArchiveState, ArchiveStatus, ArchiveVerification, OpenPort, ReloadReport, SettingChange, VerifyMethod,
};
pub use zabra_net::sasl::{SaslError, check_logins};
pub use zabra_net::transport::{SecuredPort, secured_ports};
pub use zabra_system::version::{full as full_version, release};
pub use zabra_system::{chain, guard, processes};
pub use zabra_zab::{Conflict, Fork, HistoryStatus, Lineage, Waiting};
