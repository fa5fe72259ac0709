//! The gateways that run on this host.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use corral_model::{GatewayReport, NetworkId};

use super::names::Names;
use super::view::View;
use crate::wiring::Wiring;

/// The state of this host's gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GatewayOutcome {
    pub(super) reports: BTreeMap<NetworkId, GatewayReport>,
    pub(super) troubles: BTreeMap<NetworkId, String>,
    /// The time after which the gateways must be reconciled again, even if no record changes.
    pub(super) again_in: Option<Duration>,
}

pub(super) struct Gateways {
    names: Names,
}

impl Gateways {
    pub(super) fn new(names: Names, _directory: PathBuf, _wiring: Wiring) -> Self {
        Self { names }
    }

    /// Creates, updates and removes gateways. `is_full` asks for a comparison with the kernel.
    pub(super) async fn reconcile(&mut self, _view: &View, _is_full: bool) -> GatewayOutcome {
        let leftovers = self.names.gateways().into_iter();
        let troubles = leftovers.map(|id| (id, format!("{} is not managed", self.names.gateway(id))));
        GatewayOutcome { troubles: troubles.collect(), ..GatewayOutcome::default() }
    }

    /// Waits until `reconcile` has something new to report. This method is cancel safe.
    pub(super) async fn changed(&mut self) {
        std::future::pending().await
    }

    /// Removes all gateways from this host.
    pub(super) async fn remove_all(&mut self) {}
}

/// Returns the reason why this host cannot run gateways.
pub(super) async fn problem() -> Option<String> {
    Some("this version of Corral has no gateways".into())
}
