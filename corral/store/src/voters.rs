//! Applies the decisions about the voters of the embedded ensemble. One elected process does so.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use corral_model::{LogEntry, Quorum, Resource as _, Role, Roster, Transaction, World, ZoneId};
use corral_planner::quorum::{Keeper, VoterStep};
use tokio::time::{sleep, timeout};
use zabra_recipes::lock::{Lock as _, Mutex};

use crate::cache::StateCache;
use crate::clock::now_ms;
use crate::store::{Error, Store, send};

/// The lock that elects the process. The controller's lock would not do, because a host with an earlier release may
/// hold it.
const LOCK: &str = "/voting";

/// How often the servers are probed while all voters are up.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// How often the servers are probed while a voter is down or a host is joining.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);

/// A longer time between two rounds means that the ensemble had no quorum, or that this process was paused.
const OUTAGE_THRESHOLD: Duration = Duration::from_secs(15);

/// Access to the servers of the embedded ensemble.
pub trait VoterDriver {
    /// Reads the ensemble's current configuration.
    fn roster(&self, store: &Store) -> impl Future<Output = Result<Roster, Error>>;

    /// Returns those of `servers` that are in sync with a leader.
    fn serving(&self, servers: BTreeSet<SocketAddr>) -> impl Future<Output = BTreeSet<SocketAddr>>;

    /// Replaces the voters of `from` with `to`, unless the configuration has changed. `confirm` must succeed after the
    /// session for the change was opened, so that a process that is paused afterwards changes nothing.
    fn reconfigure(
        &self,
        from: &Roster,
        to: &BTreeMap<u8, SocketAddr>,
        confirm: impl Future<Output = Result<(), Error>>,
    ) -> impl Future<Output = Result<(), Error>>;
}

/// Waits to be elected, and then manages the voters until the session ends. Call it again when it returns.
///
/// # Errors
/// The session has ended.
pub async fn manage_voters(
    store: &Store,
    cache: &StateCache,
    zone: ZoneId,
    driver: &impl VoterDriver,
) -> Result<(), Error> {
    let guard = Mutex::new(store.client(), LOCK)?.acquire().await?;
    let commit =
        |transaction: &Transaction| send(store.client().transaction().check(guard.path(), -1), transaction);
    let (started, mut keeper) = (Instant::now(), Keeper::default());
    let mut last_round = started;
    while guard.is_held() {
        let round = async {
            let roster = driver.roster(store).await?;
            let joining = cache.world().quorum().map_or_default(|record| record.joining.clone());
            let servers = roster.servers.values().copied().chain(joining.iter().map(|voter| voter.address));
            let serving = driver.serving(servers.collect()).await;
            if std::mem::replace(&mut last_round, Instant::now()).elapsed() > OUTAGE_THRESHOLD {
                keeper = Keeper::default();
            }
            let (step, transaction) = {
                let world = cache.world();
                let step = keeper.next(&world, &roster, &serving, started.elapsed().as_millis() as i64);
                let transaction = step.as_ref().map(|step| transaction_of(&world, zone, step));
                (step, transaction.unwrap_or_default())
            };
            match step {
                Some(VoterStep::Record(_)) => {
                    commit(&transaction).await?;
                    let _ = timeout(IDLE_INTERVAL, cache.until(|world| world.reflects(&transaction))).await;
                }
                Some(VoterStep::Reconfigure(to)) => {
                    driver.reconfigure(&roster, &to, async { commit(&transaction).await }).await?;
                }
                None => {}
            }
            Ok::<_, Error>(())
        };
        match round.await {
            Err(Error::Changed(_)) | Ok(()) => {}
            Err(error) if error.is_interruption() => {}
            Err(error) => {
                tracing::warn!(%error, "failed to update the voters of the cluster state; retrying");
                sleep(IDLE_INTERVAL).await;
            }
        }
        let is_idle = |record: &Quorum| record.joining.is_empty() && record.voters.iter().all(|it| it.is_up);
        let interval =
            if cache.world().quorum().is_some_and(is_idle) { IDLE_INTERVAL } else { BUSY_INTERVAL };
        sleep(interval).await;
    }
    Ok(())
}

/// Returns the transaction that writes a step's record, or that checks the record on which a reconfiguration relies.
fn transaction_of(world: &World, zone: ZoneId, step: &VoterStep) -> Transaction {
    let (path, known) = (Quorum::path(zone, zone), world.quorums.get(&zone));
    let VoterStep::Record(record) = step else { return Transaction::default().check_same(path, known) };
    let write = Transaction::default().put(path, known, record);
    let addresses = |record: &Quorum| {
        record.voters.iter().map(|voter| voter.address.to_string()).collect::<Vec<_>>().join(", ")
    };
    let before = known.map(|known| addresses(known)).filter(|before| *before != addresses(record));
    let admins = world.accounts.specs().filter(|(_, account)| account.role == Role::Admin);
    match before.zip(admins.min_by_key(|(_, account)| account.created_ms)) {
        Some((before, (owner, _))) => {
            let description = format!("changed the voters from {before} to {}", addresses(record));
            tracing::info!("{description}");
            LogEntry::new(uuid::Uuid::new_v4(), now_ms(), "QUORUM.CHANGE", owner, description)
                .add_to(zone, write)
        }
        None => write,
    }
}
