//! Runs the work that `corral-planner` schedules for the hosts' BMCs. One elected process does so, apart from the
//! controller's rounds, so a slow BMC delays no failover.

use std::sync::Arc;
use std::time::Duration;

use corral_model::{Bmc, PowerAction, PowerState, Scope, Transaction, settings};
use corral_planner::power::{Clock, Outcome, PowerWork, PowerWorkKind, Scheduler};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use zabra_recipes::lock::{Lock as _, Mutex};

use crate::cache::{StateCache, SyncState};
use crate::clock::now_ms;
use crate::store::{Error, Store};

/// How often the timers are checked. Changes to the cluster state are noticed at the same rate.
const TICK: Duration = Duration::from_millis(250);

/// The pause between two reads of the power state, and before a failed step is repeated.
const PAUSE: Duration = Duration::from_secs(1);

/// How long a claim is valid, from the moment when it is sent. A process that was paused for longer may have been replaced.
const CLAIM_LIFETIME: Duration = Duration::from_secs(2);

/// How long a process waits for its own writes to appear in its cache.
const OWN_WRITES_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a result is written again after a conflict.
const RECORD_ATTEMPTS: u32 = 10;

/// How long hosts get to reconnect after an ensemble outage, and how long the session of a host without power can last,
/// as a multiple of the session timeout.
const GRACE_SESSION_TIMEOUTS: u32 = 2;

/// A BMC with its password in plain text.
pub struct BmcAccess<'a> {
    /// The BMC's address and user.
    pub bmc: &'a Bmc,
    /// The user's password.
    pub password: String,
    /// The IPMI cipher suite, or `None` to negotiate one.
    pub cipher_suite: Option<u8>,
}

impl std::fmt::Debug for BmcAccess<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.bmc.fmt(f)
    }
}

/// The means to talk to a BMC. Dropping a future must end the attempt. Errors are phrases for operators, and never
/// contain the password.
pub trait PowerDriver: Send + Sync + 'static {
    /// Sends a command that changes the power state.
    fn send(
        &self,
        access: &BmcAccess<'_>,
        action: PowerAction,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Reads the power state.
    fn read(&self, access: &BmcAccess<'_>) -> impl Future<Output = Result<PowerState, String>> + Send;
}

/// Takes part in the election of the process that talks to the BMCs, once the cloud has one, and does that work while
/// elected. `cache` must hold the whole cluster state. Never returns.
pub async fn manage_power(store: &Store, cache: StateCache, driver: impl PowerDriver) {
    let driver = Arc::new(driver);
    while cache.until(|world| !world.power.is_empty()).await.is_ok() {
        if let Err(error) = lead(store, &cache, &driver).await {
            tracing::error!(%error, "the power management of hosts failed; restarting it");
        }
        sleep(PAUSE).await;
    }
    std::future::pending().await
}

async fn lead<D: PowerDriver>(store: &Store, cache: &StateCache, driver: &Arc<D>) -> Result<(), Error> {
    let Some(zone) = cache.world().zone().map(|(zone, _)| zone) else { return Ok(()) };
    let guard = Mutex::new(store.client(), format!("/{zone}/power-leader"))?.acquire().await?;
    let (began, leader) = (Instant::now(), Arc::<str>::from(guard.path()));
    let clock = || Clock { now_ms: now_ms(), steady_ms: began.elapsed().as_millis() as i64 };
    // Dropping the tasks ends all commands in progress.
    let (mut scheduler, mut tasks) = (Scheduler::default(), JoinSet::new());
    while guard.is_held() {
        while let Some(ended) = tasks.try_join_next() {
            // A panic has already been printed. Start again with new timers.
            let Ok((work, has_sent)) = ended else { return Ok(()) };
            scheduler.finish(&work, has_sent, clock());
        }
        let grace = store.client().session_timeout() * GRACE_SESSION_TIMEOUTS;
        let contact = *cache.sync_state.borrow();
        if !matches!(contact, SyncState::InSync(back) if back.is_none_or(|back| back.elapsed() > grace)) {
            scheduler.forget_silence();
        }
        if contact != SyncState::Lost {
            let due = scheduler.next(&cache.world(), clock());
            for work in due {
                let (store, cache, leader) = (store.clone(), cache.clone(), leader.clone());
                tasks.spawn(Worker { store, cache, leader, driver: driver.clone(), work }.run());
            }
        }
        sleep(TICK).await;
    }
    Ok(())
}

struct Worker<D> {
    store: Store,
    cache: StateCache,
    /// The znode with which this process won the election.
    leader: Arc<str>,
    driver: Arc<D>,
    work: PowerWork,
}

impl<D: PowerDriver> Worker<D> {
    /// Does the work and records its result. Returns the work, and whether a command was sent.
    async fn run(self) -> (PowerWork, bool) {
        let mut has_sent = false;
        let outcome = match self.access() {
            Some(Ok(access)) => self.use_bmc(&access, &mut has_sent).await,
            Some(Err(reason)) => Some(Outcome { refusal: None, read: Err(reason) }),
            None => None,
        };
        if let Some(outcome) = &outcome {
            let is_resolved = self.cache.until(|world| !self.work.is_contradicted(world, outcome));
            let _ =
                timeout(self.store.client().session_timeout() * GRACE_SESSION_TIMEOUTS, is_resolved).await;
        }
        for _ in 0..RECORD_ATTEMPTS {
            let result = self.work.record(&self.cache.world(), outcome.as_ref(), now_ms());
            if result.writes.is_empty() {
                break;
            }
            if self.commit(&result).await {
                self.await_cache(&result).await;
                break;
            }
            sleep(TICK).await;
        }
        (self.work, has_sent)
    }

    fn access(&self) -> Option<Result<BmcAccess<'_>, String>> {
        let bmc = self.work.bmc().filter(|_| !matches!(self.work.kind, PowerWorkKind::Refuse(..)))?;
        let setting = &settings::OUTOFBANDMANAGEMENT_CIPHER_SUITE;
        let cipher_suite = self.cache.world().setting(setting, Scope::Host(self.work.host)).parse().ok();
        let password = self.store.sealer().open(Bmc::PASSWORD, &bmc.password);
        Some(
            password
                .map(|password| BmcAccess { bmc, password, cipher_suite })
                .map_err(|error| error.to_string()),
        )
    }

    /// Returns the BMC's answers, or `None` if the work was abandoned.
    async fn use_bmc(&self, access: &BmcAccess<'_>, has_sent: &mut bool) -> Option<Outcome> {
        let host = self.work.host;
        match self.work.kind {
            PowerWorkKind::Fence => {
                // Reading first costs no write, so an unreachable BMC can be tried indefinitely.
                let read = self.read_until(access, None).await;
                if read != Ok(PowerState::On) {
                    return Some(Outcome { refusal: None, read });
                }
                // `biased` keeps a paused process from sending the command after it has seen the host return.
                let outcome = tokio::select! {
                    biased;
                    _ = self.cache.until(|world| !self.work.is_still_absent(world)) => None,
                    outcome = self.switch(access, PowerAction::Off, has_sent) => outcome,
                };
                if *has_sent {
                    tracing::warn!(%host, ?outcome, "told the BMC of a silent host to power it off");
                }
                outcome
            }
            PowerWorkKind::Job(_, action) if action != PowerAction::Status => {
                self.switch(access, action, has_sent).await
            }
            PowerWorkKind::Resume(_, action) => {
                Some(Outcome { refusal: None, read: self.read_until(access, action.expected()).await })
            }
            _ => Some(Outcome { refusal: None, read: self.read_until(access, None).await }),
        }
    }

    /// Commits the work's claim, sends the command and reads the state back.
    async fn switch(
        &self,
        access: &BmcAccess<'_>,
        action: PowerAction,
        has_sent: &mut bool,
    ) -> Option<Outcome> {
        let claim = self.work.claim(&self.cache.world(), now_ms())?;
        let claimed = Instant::now();
        if !self.commit(&claim).await {
            return None;
        }
        let refusal = if claimed.elapsed() > CLAIM_LIFETIME {
            Some("the command was not sent, because the ensemble or this controller was too slow".into())
        } else {
            *has_sent = true;
            let sent = timeout(self.work.timeout, self.driver.send(access, action)).await;
            sent.unwrap_or_else(|_| Err(self.silence())).err()
        };
        // A command whose answer was lost may still have been executed, so the state is read in any case.
        let read = self.read_until(access, action.expected().filter(|_| refusal.is_none())).await;
        self.await_cache(&claim).await;
        Some(Outcome { refusal, read })
    }

    /// Reads the power state until it is the `expected` one or the time is up, and returns the last result.
    async fn read_until(
        &self,
        access: &BmcAccess<'_>,
        expected: Option<PowerState>,
    ) -> Result<PowerState, String> {
        let (deadline, mut last) = (Instant::now() + self.work.timeout, Err(self.silence()));
        let reads = async {
            loop {
                last = self.driver.read(access).await;
                if expected.is_none_or(|expected| last == Ok(expected)) {
                    break;
                }
                sleep(PAUSE).await;
            }
        };
        let _ = timeout_at(deadline, reads).await;
        last
    }

    fn silence(&self) -> String {
        format!("the BMC did not answer within {} seconds", self.work.timeout.as_secs())
    }

    /// Commits a transaction if this process is still the elected one, and returns whether it was committed.
    async fn commit(&self, transaction: &Transaction) -> bool {
        let result = self.store.commit(&transaction.clone().check_exists(self.leader.to_string())).await;
        result
            .inspect_err(|error| tracing::debug!(%error, "a change to power management was refused"))
            .is_ok()
    }

    async fn await_cache(&self, written: &Transaction) {
        let _ = timeout(OWN_WRITES_TIMEOUT, self.cache.until(|world| world.reflects(written))).await;
    }
}
