//! Startup of an ensemble member.

use std::sync::{Arc, Weak};

use tokio::sync::watch;
use tracing::warn;
use zabra_config::{Config, Ensemble, Mode};
use zabra_net::quorum::election::ElectionPort;
use zabra_net::quorum::links::{HistoryStore, Links};
use zabra_net::quorum::listen::StartupBarrier;
use zabra_net::quorum::{Fail, HandleInputs};
use zabra_proto::Signal;
use zabra_storage::{Epochs, RecentHistory, RecentLimits};
use zabra_system::Clock;
use zabra_types::Zxid;
use zabra_zab::{Durable, HistoryRecord, Input, Membership, Peer};

use super::founding::Evidence;
use super::sync_store::SyncStore;
use super::{addresses, driver, files, founding, host_names, integrity, lineage, options, oracle};
use crate::options::{hash_key, recent_len};
use crate::state::ensemble::{Member, Ports};
use crate::state::journal::Journal;
use crate::state::{self, Core};

/// Returns the limits on the transaction history kept in memory.
pub(crate) fn recent_limits(config: &Config) -> RecentLimits {
    RecentLimits { len: options::history_len(config), bytes: recent_len(config) }
}

/// Builds a member's initial Zab state from the recovered data.
pub(crate) fn member(
    config: &Config,
    settings: &Ensemble,
    epochs: Epochs,
    last_zxid: Zxid,
    recent: RecentHistory,
    (history, has_lost_data): (HistoryRecord, bool),
) -> Member {
    let durable = Durable { accepted_epoch: epochs.accepted, current_epoch: epochs.current, last_zxid };
    // Ignore a leftover pending reconfig if reconfig is disabled.
    let proposed = settings.proposed_members.clone().filter(|_| config.reconfig_enabled).map(Arc::new);
    let written = Membership::new(Arc::new(settings.members.clone()), proposed);
    let membership = written.clone().at_start(settings.id, &durable);
    if membership != written {
        files::discard_pending_change(config);
    }
    let [seed, _] = hash_key();
    if has_lost_data {
        warn!(
            "this server's data directory lacks transactions or epoch files that it once had; it counts as empty until it has synchronized with a leader"
        );
    }
    let mut peer = Peer::new(options::peer(config, settings), membership, durable, recent.txns, seed);
    peer.track_history(options::history(config), history, has_lost_data);
    Member::new(peer)
}

/// Records when election connections to members end, so that the console can show how long a member is down. Also
/// records the members that announce a stop.
fn record_absences(ensemble: Option<&state::ensemble::Ensemble>, journal: &Journal, inputs: &[Input]) {
    let is_member = |peer| ensemble.is_some_and(|own| own.members().servers.contains_key(peer));
    for input in inputs {
        match input {
            Input::PeerUp(peer) => {
                journal.absent.lock().remove(peer);
                journal.stopping.lock().remove(peer);
            }
            Input::Signaled { from, signal: Signal::Stopping } if is_member(from) => {
                journal.stopping.lock().insert(*from);
            }
            Input::PeerDown(peer) if is_member(peer) => {
                journal.absent.lock().entry(*peer).or_insert_with(Clock::wall);
            }
            _ => {}
        }
    }
}

/// Opens the ports between servers and starts leader election. Must be called inside a tokio runtime.
pub(crate) fn begin(core: &Arc<Core>, evidence: Arc<Evidence>, stop: &watch::Receiver<bool>) {
    let (Some(ensemble), Mode::Ensemble(settings)) = (&core.ensemble, &core.config.mode) else { return };
    integrity::restore_markers(core);
    let myself = Arc::downgrade(core);
    let handle_inputs: HandleInputs = Arc::new(move |inputs| {
        if let Some(core) = Weak::upgrade(&myself) {
            driver::handle_inputs(&core, inputs);
        }
    });
    let myself = Arc::downgrade(core);
    let handle_votes: HandleInputs = Arc::new(move |mut inputs| {
        if let Some(core) = Weak::upgrade(&myself) {
            record_absences(core.ensemble.as_ref(), &core.journal, &inputs);
            founding::filter_votes(&core, &evidence, &mut inputs);
            driver::handle_inputs(&core, inputs);
        }
    });
    let myself = Arc::downgrade(core);
    let fail: Fail = Arc::new(move |why| {
        if let Some(core) = Weak::upgrade(&myself) {
            state::fail(&core, why);
        }
    });
    let (config, membership) = (&core.config, ensemble.membership.subscribe());
    let data = Arc::new(SyncStore(Arc::downgrade(core)));
    let history: Arc<dyn HistoryStore> = Arc::<SyncStore>::clone(&data);
    let login = core.security.logins.quorum.clone();
    let (mut election, mut links) = (
        options::election(config, settings, &membership, &core.security.ports, login.clone()),
        options::links(config, settings, &membership, &core.security.ports, login),
    );
    let opening = StartupBarrier::for_listeners(election.port.endpoints.len() + links.port.endpoints.len());
    election.port.opening = Some(opening.clone());
    links.port.opening = Some(opening.clone());
    // An embedded server runs on its host's runtime.
    let election = if config.owns_process {
        match ElectionPort::start_on_own_thread(election, handle_votes, &fail) {
            Ok(port) => port,
            Err(error) => {
                return state::fail(
                    core,
                    format!(
                        "cannot start the thread of the election port: {error}; raise the limits on threads and open files"
                    ),
                );
            }
        }
    } else {
        ElectionPort::start(election, handle_votes, &fail)
    };
    addresses::load(config, election.locator());
    let links = Links::start(links, Arc::clone(election.locator()), history, handle_inputs, &fail);
    let ports = Ports { election, links, data };
    // This is the only place that sets the ports, so it cannot fail.
    let _ = ensemble.ports.set(ports);
    core.stats.looking_count.increment();
    if core.security.ports.host_policy.is_some() {
        let (verification, mut stop) = (host_names::run(Arc::clone(core)), stop.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = verification => {}
                _ = stop.wait_for(|&stop| stop) => {}
            }
        });
    }
    let (core, mut stop) = (Arc::clone(core), stop.clone());
    let run_peer = {
        let core = Arc::clone(&core);
        async move {
            opening.wait_until_bound().await;
            driver::start_peer(&core);
            opening.open().await;
            driver::run_timer(core).await;
        }
    };
    let rounds = tokio::spawn(driver::run_input_batches(Arc::clone(&core)));
    tokio::spawn(async move {
        // This has a task of its own, because the peer's task would poll it for every batch of writes.
        let keeper = Arc::clone(&core);
        let histories =
            tokio::spawn(
                async move { tokio::join!(lineage::save_updates(&keeper), lineage::report(&keeper)) },
            );
        tokio::select! {
            () = run_peer => {}
            () = oracle::answer_queries(&core) => {}
            _ = stop.wait_for(|&stop| stop) => {}
        }
        histories.abort();
        rounds.abort();
        // Close the ports so that the other servers notice the shutdown immediately.
        if let Some(ports) = core.ensemble.as_ref().and_then(|ensemble| ensemble.ports.get()) {
            ports.election.shutdown();
            ports.links.shutdown();
        }
    });
}
