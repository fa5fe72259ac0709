//! Puts a new configuration into effect.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use zabra_config::Config;

use crate::options;
use crate::state::Core;
use crate::state::settings::Settings;

/// Replaces the settings `old` with `config`.
pub(super) fn install(core: &Core, old: &Settings, config: Config) {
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
}
