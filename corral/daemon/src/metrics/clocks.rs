//! Reads the clocks of all hosts while this process is the controller, and records those that disagree.

use std::collections::BTreeMap;
use std::time::Duration;

use corral_model::{Cloud, ControllerStatus, HostId, Resource as _, Transaction, World};
use corral_planner::clocks::compare;
use corral_store::{StateCache, Store, now_ms};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::peers::Peers;

/// How often the controller checks whether a comparison is due, as it is after a host has connected.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The time between two comparisons while all clocks agree.
const INTERVAL: Duration = Duration::from_secs(60);

/// The time between two comparisons while a clock is wrong. It is below the delay of the alert, so that a host which was
/// paused during one comparison raises none.
const RECHECK_INTERVAL: Duration = Duration::from_secs(6);

/// Compares the clocks regularly. Writes to the ensemble only if the result changes. Never returns.
pub(super) async fn watch(store: &Store, cache: &StateCache, own: HostId, peers: &Peers) {
    let mut last = None::<(Instant, BTreeMap<HostId, i64>)>;
    loop {
        sleep(POLL_INTERVAL).await;
        if !store.controller().is_leading() {
            last = None;
            continue;
        }
        let (sessions, is_wrong) = {
            let world = cache.world();
            (sessions(&world), world.controllers.values().any(|it| !it.wrong_clocks.is_empty()))
        };
        let interval = if is_wrong { RECHECK_INTERVAL } else { INTERVAL };
        if last.as_ref().is_some_and(|(at, known)| *known == sessions && at.elapsed() < interval) {
            continue;
        }
        let measure = async |host| Some((host, peers.clock(host).await?.saturating_sub(now_ms())));
        let answers = join_all(sessions.keys().copied().filter(|&host| host != own).map(measure)).await;
        let leads_ms: BTreeMap<_, _> = answers.into_iter().flatten().chain([(own, 0)]).collect();
        let transaction = record(&cache.world(), store.session(), &leads_ms);
        if let Some(transaction) = transaction
            && let Err(error) = store.commit(&transaction).await
        {
            tracing::debug!(%error, "failed to record the hosts' clocks; comparing them again");
            continue;
        }
        last = Some((Instant::now(), sessions));
    }
}

/// Returns the session of each connected host that can report its clock.
fn sessions(world: &World) -> BTreeMap<HostId, i64> {
    let connected = world.members.iter().filter(|(_, entry)| entry.alive);
    let able = connected.filter(|(_, it)| it.member.as_ref().is_some_and(|it| it.layout >= Cloud::LAYOUT));
    able.map(|(&id, entry)| (id, entry.session)).collect()
}

/// Returns the transaction that stores the result of a comparison, unless it is stored already.
fn record(world: &World, session: Option<i64>, leads_ms: &BTreeMap<HostId, i64>) -> Option<Transaction> {
    let (zone, _) = world.zone()?;
    let known = world.controllers.get(&zone).filter(|known| Some(known.session) == session)?;
    let status = ControllerStatus { wrong_clocks: compare(leads_ms), ..known.record.clone() };
    (status != known.record)
        .then(|| Transaction::default().set(ControllerStatus::path(zone, zone), known, &status))
}
