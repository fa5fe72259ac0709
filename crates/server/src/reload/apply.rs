//! Puts a new configuration into effect.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tracing::info;
use zabra_config::Config;

use crate::options;
use crate::state::{Connections, Core, Settings};

/// Replaces the settings `old` with `config`. Returns the number of connections that were closed because their
/// super user digest was removed.
pub(super) fn install(core: &Core, old: &Settings, config: Config) -> u64 {
    let new = Settings::new(config);
    core.live.publish(Arc::clone(&new));
    core.admission.reconfigure(&old.config, &new.config, core.clock.now());
    core.limits.change(&core.conns, |settings| settings.configured = new.config.limits.clone());
    {
        let mut serving_state = core.serving_state.lock();
        serving_state.serving.set_timeout_bounds(options::timeout_bounds(&new.config));
        let voters = core.ensemble.as_ref().map_or(0, |ensemble| ensemble.members().voters().count());
        core.admission.outstanding_max.store(options::outstanding_max(&new.config, voters), Relaxed);
    }
    close_revoked(&core.conns, old, &new)
}

/// Closes the connections that logged in with a removed `superDigest`. Their sessions stay, so the clients
/// reconnect without the super user's rights.
fn close_revoked(conns: &Connections, old: &Settings, new: &Settings) -> u64 {
    if old.config.access.digest.super_digest == new.config.access.digest.super_digest {
        return 0;
    }
    let mut closed = 0;
    for conn in conns.all().iter().filter(|conn| new.revokes(old, &conn.identities())) {
        info!(client = %conn.remote(), session = %conn.session(), "closing a connection whose superDigest was removed");
        conn.abort();
        closed += 1;
    }
    closed
}
