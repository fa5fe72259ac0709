//! Views of the running server's state, used by the four-letter words, the admin server and the metrics
//! endpoint. This module changes nothing, except when an operator resets statistics.

pub(crate) mod catalog;
pub(crate) mod clients;
pub(crate) mod configuration;
pub(crate) mod date;
pub(crate) mod ensemble;
pub(crate) mod escape;
pub(crate) mod lineage;
pub(crate) mod metrics;
pub(crate) mod namespaces;
pub(crate) mod sessions;
pub(crate) mod sizes;
pub(crate) mod watches;

use std::time::{Duration, SystemTime};

use zabra_admin_api::{Certificate, Role};
use zabra_config::{Config, MetricsProvider};
use zabra_node::ServingRole;

use crate::state::Core;
use crate::state::conns::Connections;
use crate::state::security::ServerSecurity;
use crate::state::storage::Storage;
use crate::stats::ServerStats;

/// The response to commands while the server is not serving clients.
pub(crate) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// Returns this server's role as the word that `srvr` and `mntr` print, such as `leader`.
pub(crate) fn mode(core: &Core) -> &'static str {
    role(core).word()
}

/// Returns this server's current role.
pub(crate) fn role(core: &Core) -> Role {
    match core.serving_state.lock().serving.role() {
        _ if core.lifecycle.is_read_only() => Role::ReadOnly,
        ServingRole::Standalone(_) => Role::Standalone,
        ServingRole::Leading(_) => Role::Leader,
        ServingRole::Learning(_) if ensemble::observed_leader(core.ensemble.as_ref()).is_some() => {
            Role::Observer
        }
        ServingRole::Learning(_) => Role::Follower,
        ServingRole::ReadOnly => Role::ReadOnly,
        ServingRole::Looking(_) => Role::Looking,
    }
}

/// Returns how long the log thread has been waiting for the disk, or zero if it is not writing.
pub(crate) fn log_write_age(storage: &Storage) -> Duration {
    storage.log_write_began.lock().map_or(Duration::ZERO, |began| began.elapsed())
}

/// Returns the server's own certificate on each port that uses TLS.
pub(crate) fn certificates(security: &ServerSecurity) -> Vec<Certificate> {
    let certificates = security.ports.secured().into_iter().filter_map(|port| {
        // The server's own certificate is first in the chain.
        let expires =
            port.tls.certificates().first()?.not_after.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        Some(Certificate { port: port.name.to_owned(), expires: i64::try_from(expires.as_millis()).ok()? })
    });
    certificates.collect()
}

/// Resets the server's statistics and metrics (`srst`).
pub(crate) fn reset_statistics(config: &Config, stats: &ServerStats) {
    stats.reset(config.metrics.provider != MetricsProvider::Prometheus);
}

/// Resets the statistics of every connection (`crst`).
pub(crate) fn reset_connections(conns: &Connections) {
    for conn in conns.all() {
        conn.outbox().stats.reset();
    }
}
