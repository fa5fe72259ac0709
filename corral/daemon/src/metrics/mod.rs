//! Monitoring: the Prometheus endpoint, and the requests by which an API server gets the usage of other hosts.
//!
//! Every process serves the metrics of its own host. The elected controller adds those of the whole cloud, so
//! that each of these series has one source.

mod catalog;
mod clocks;
mod cloud;
mod discovery;
mod exposition;
mod host;
mod peers;
mod routes;
mod service;

pub use self::discovery::{Labels, PortKind, Target};
pub use self::routes::{AUTHORITY, METRICS, TARGETS};
pub(crate) use self::service::Monitoring;
