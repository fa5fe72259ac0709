//! Checks that a gateway reaches the routers of its public addresses. An uplink with a carrier can still be in the
//! wrong VLAN.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::daemon::Home;
use super::plan::{GatewayPlan, OUTER};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The number of probes in a row that a router must miss. Each probe sends up to three ARP requests.
const MISSES_MIN: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct RouterProbe {
    /// The probe in flight, which returns the first router that did not answer.
    running: JoinSet<Option<Ipv4Addr>>,
    began: Option<Instant>,
    misses: Option<(Ipv4Addr, u32)>,
}

impl RouterProbe {
    /// Begins a probe if one is due, and returns the router that does not answer, if there is one.
    pub(super) fn poll(&mut self, home: &Home, plan: &GatewayPlan) -> Option<Ipv4Addr> {
        if let Some(Ok(silent)) = self.running.try_join_next() {
            let earlier = self.misses.map_or(0, |(_, count)| count);
            self.misses = silent.map(|router| (router, earlier.saturating_add(1)));
        }
        let on_uplink = plan.addresses.iter().filter(|address| address.is_on_uplink);
        let sources: BTreeMap<_, _> = on_uplink.map(|address| (address.router, address.ip)).collect();
        self.misses.take_if(|(router, _)| !sources.contains_key(router));
        if !sources.is_empty()
            && self.running.is_empty()
            && self.began.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL)
        {
            self.began = Some(Instant::now());
            self.running.spawn(first_silent(home.clone(), sources));
        }
        self.misses.filter(|(_, count)| *count >= MISSES_MIN).map(|(router, _)| router)
    }
}

/// `sources` has a public address of the gateway for each router.
async fn first_silent(home: Home, sources: BTreeMap<Ipv4Addr, Ipv4Addr>) -> Option<Ipv4Addr> {
    for (router, source) in sources {
        let (source, target) = (source.to_string(), router.to_string());
        if home.run("arping", &["-f", "-w", "3", "-I", OUTER, "-s", &source, &target], "").await.is_err() {
            return Some(router);
        }
    }
    None
}
