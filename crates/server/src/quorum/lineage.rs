//! Stores the identity of this member's history, and reports members that have another one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::sleep;
use tracing::{error, warn};
use zabra_storage::StorageError;
use zabra_system::chain;
use zabra_types::ServerId;
use zabra_zab::{Conflict, HistoryStatus, HistoryUpdate, Loss, Waiting};

use crate::state::Core;
use crate::state::ensemble::Ensemble;

const ACCEPT_LOSS: &str = "zabra ensemble histories --accept-loss";

const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// A handle to a member's view of the histories in its ensemble.
#[derive(Clone, Debug)]
pub struct HistoryHandle(pub(crate) Weak<Core>);

impl HistoryHandle {
    /// Returns the current view, or `None` if the server is standalone or has been dropped.
    pub fn status(&self) -> Option<HistoryStatus> {
        history_status(&*self.0.upgrade()?)
    }
}

/// Returns this member's view of the histories in its ensemble. Takes the serving lock.
pub(crate) fn history_status(core: &Core) -> Option<HistoryStatus> {
    Some(core.serving_state.lock().member.as_ref()?.peer.history_status())
}

/// Writes the record, unless a later one has been written.
pub(crate) fn write(core: &Core, ensemble: &Ensemble, update: &HistoryUpdate) -> Result<(), StorageError> {
    let mut written = ensemble.history_serial.lock();
    if *written < update.serial {
        zabra_storage::write_history(&*core.storage.disk, &core.storage.dirs.snapshots, &update.record)?;
        *written = update.serial;
    }
    Ok(())
}

async fn write_in_background(core: &Arc<Core>, update: Box<HistoryUpdate>) -> Result<(), StorageError> {
    let core = Arc::clone(core);
    let work = move || core.ensemble.as_ref().map_or(Ok(()), |ensemble| write(&core, ensemble, &update));
    tokio::task::spawn_blocking(work).await.unwrap_or(Ok(()))
}

/// Writes the periodic updates of the record. The log thread does not, because client writes would wait behind them.
pub(super) async fn save_updates(core: &Arc<Core>) {
    let Some(ensemble) = &core.ensemble else { return };
    let (mut updates, mut is_failing) = (ensemble.history_update.subscribe(), false);
    updates.mark_changed();
    while updates.changed().await.is_ok() {
        let Some(update) = updates.borrow_and_update().clone() else { continue };
        let result = write_in_background(core, update).await;
        if let (Err(error), false) = (&result, is_failing) {
            warn!(error = chain(error), "cannot update the history file; check the disk");
        }
        is_failing = result.is_err();
    }
}

/// Writes the last record of a stopping server. No write follows, so another server can use the directory.
pub(crate) async fn close(core: &Arc<Core>) {
    let Some(ensemble) = &core.ensemble else { return };
    let update =
        core.serving_state.lock().member.as_mut().and_then(|member| member.peer.take_history_update());
    let update =
        update.or(ensemble.history_update.send_replace(None)).filter(|_| !core.lifecycle.has_failed());
    if let Some(update) = update
        && let Err(error) = write_in_background(core, update).await
    {
        warn!(error = chain(&error), "cannot update the history file; check the disk");
    }
    *ensemble.history_serial.lock() = u64::MAX;
}

/// Logs each new conflict or loss, and the reason for an election that waits. Never returns on a member.
pub(super) async fn report(core: &Core) {
    let (mut before, mut logged) = (HistoryStatus::default(), None);
    loop {
        sleep(core.clock.until_next(REPORT_INTERVAL)).await;
        let Some(status) = history_status(core) else { return };
        let is_new = |conflict: &&Conflict| before.conflicts.iter().all(|old| old.server != conflict.server);
        for Conflict { server, common, last, .. } in status.conflicts.iter().filter(is_new) {
            error!(
                own_last_zxid = %status.lineage.last(), its_last_zxid = %last,
                last_common_zxid = common.map_or_else(|| "none".to_owned(), |zxid| zxid.to_string()),
                "server {server} has another history than this server. Both keep their data, and they do not form a \
                 quorum together. Compare them with `zabra ensemble histories`, and choose one"
            );
        }
        if status.loss != before.loss {
            status.loss.iter().for_each(log_loss);
        }
        // Members that start together wait for each other briefly.
        if status.waiting == before.waiting && status.waiting != logged {
            logged.clone_from(&status.waiting);
            logged.iter().for_each(log_waiting);
        }
        before = status;
    }
}

fn log_loss(Loss { committed, kept }: &Loss) {
    let advice =
        format!("Copy back what you need with `zabra restore`. To end this report, run `{ACCEPT_LOSS}`");
    match committed {
        Some(committed) => error!(
            "committed transactions are missing: the ensemble had reached zxid {committed}, but continued from {kept}, \
             because no voter still had them. {advice}"
        ),
        None => warn!(
            "acknowledged writes may be missing: too few voters had the data, and the ensemble continued from the best \
             log that was left, at zxid {kept}. {advice}"
        ),
    }
}

fn log_waiting(Waiting { empty, missing, removed, unlisted_leader, can_accept_loss }: &Waiting) {
    let command = if *can_accept_loss { ACCEPT_LOSS } else { "zabra ensemble recover zoo.cfg" };
    if let Some((follower, leader)) = unlisted_leader {
        let if_lost = missing.contains(follower).then(|| format!(". If its data is lost, run `{command}`"));
        return warn!(
            "no leader is elected, because server {follower} has chosen a leader, server {leader}, which this server does \
             not list as a voter. An election could give two leaders, or lose that leader's writes. Restart server \
             {follower} with the same server.N lines as this server{}",
            if_lost.unwrap_or_default()
        );
    }
    let list = |servers: &[ServerId]| servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let reason = match (empty.as_slice(), removed.as_slice()) {
        ([], []) => "voters were added in the configuration, and most of the previous voters are missing",
        ([], _) => "voters were removed in the configuration, and not all remaining voters take part",
        _ => "too few voters have their data",
    };
    let advice = match (missing.as_slice(), removed.as_slice()) {
        ([], []) => {
            "If a volume of the empty voters is not mounted, mount it and restart them. If their data is \
                     lost, and you want to"
                .to_owned()
        }
        ([], _) => format!(
            "Copy version-2 from the removed voters ({}) to the empty ones. If that data is lost, and you want to",
            list(removed)
        ),
        _ => "Start the missing voters. If they are lost, and you want to".to_owned(),
    };
    warn!(
        empty = list(empty),
        missing = list(missing),
        "no leader is elected, because {reason}, and a leader could lack acknowledged writes. {advice} continue with \
         the remaining data, run `{command}`"
    );
}
