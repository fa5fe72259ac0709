//! An async libvirt client that implements the RPC protocol directly, with no C library, `unsafe` or threads.
//!
//! ```no_run
//! # async fn example() -> Result<(), corral_libvirt::Error> {
//! let libvirt = corral_libvirt::Connection::open("/run/libvirt/libvirt-sock".as_ref(), "qemu:///system").await?;
//! for domain in libvirt.running_domains().await? {
//!     println!("{}", domain.name);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Start with [`Connection`]. Calls can run concurrently, and most time out after a minute. When the
//! connection breaks, all calls fail with [`Error::Closed`], and a new connection is needed.
//!
//! This crate knows nothing about what the domains are used for.

mod backup;
mod block;
mod checkpoint;
mod connection;
mod console;
mod cpu;
mod domain;
mod error;
mod events;
mod guest_agent;
mod message;
mod migration;
mod monitor;
mod network;
mod procedure_ids;
mod procedures;
mod secret;
mod statistics;
mod xdr;

pub use backup::Backup;
pub use block::BlockJob;
pub use connection::Connection;
pub use console::{ConsoleConnection, SerialInput, SerialOutput};
pub use domain::Domain;
pub use error::{Error, Refusal};
pub use events::{DomainEnd, DomainEvent};
pub use migration::{Cookie, CopiedDisks, Offer};
pub use network::{Network, NetworkChange};
pub use procedures::{NodeInfo, Pause};
pub use statistics::Statistics;
