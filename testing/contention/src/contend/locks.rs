//! Lock and leader election scenarios.

use std::time::Duration;

use zabra_recipes::leader::{LeaderElection, LeaderLatch};
use zabra_recipes::lock::{Lock, Mutex, RwLock, Semaphore};

use super::client::Contender;
use crate::Failure;

/// The timeout for acquiring a semaphore lease. Without it, a client could wait forever for leases that other
/// clients never release.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time to wait for leadership before rejoining the election.
const LATCH_WAIT: Duration = Duration::from_secs(4);

/// The result of one attempt to use a recipe. An error means that an injected fault made it fail.
type Turn = Result<(), zabra_recipes::Error>;

impl Contender<'_> {
    /// Runs the scenario that the coordinator requested.
    pub(super) async fn run_scenario(&self) -> Result<(), Failure> {
        match &*self.order.scenario {
            "lock" => self.lock().await,
            "rwlock" => self.rwlock().await,
            "semaphore" => self.semaphore().await,
            "election" => self.election().await,
            "latch" => self.latch().await,
            "queue" => self.queue().await,
            "work-queue" => self.work_queue().await,
            "counter" => self.counter().await,
            "barrier" => self.barrier().await,
            "double-barrier" => self.double_barrier().await,
            other => Err(format!("unknown scenario {other}").into()),
        }
    }

    pub(super) async fn record_if_error(&self, turn: Turn) {
        if let Err(error) = turn {
            self.record_error(&error).await;
        }
    }

    /// Simulates using a lock or leadership that this client has acquired. Reports the acquisition to the
    /// witness server (which checks all clients' actions), sleeps briefly, and reports the release. If
    /// `fence` contains a fencing token, also reports a write with that token.
    async fn hold_resource(&self, mode: &str, fence: Option<i64>) -> std::io::Result<()> {
        if let Some(_inside) = self.witness.enter(self.root, mode, fence)? {
            self.stay().await;
            if let Some(fence) = fence {
                self.witness.send(format_args!("write {} {fence}", self.root))?;
            }
        }
        Ok(())
    }

    async fn lock(&self) -> Result<(), Failure> {
        let mutex = Mutex::new(&self.client, self.root)?.with_data(self.who.to_owned());
        while self.has_time_left() {
            match mutex.acquire().await {
                Ok(guard) => {
                    self.hold_resource("x", Some(guard.fence().get())).await?;
                    self.record_if_error(guard.release().await).await;
                }
                Err(error) => self.record_error(&error).await,
            }
        }
        Ok(())
    }

    async fn rwlock(&self) -> Result<(), Failure> {
        let locks = RwLock::new(&self.client, self.root)?.with_data(self.who.to_owned());
        while self.has_time_left() {
            let writes = fastrand::u32(0..3) == 0;
            let entering = if writes { locks.write().acquire() } else { locks.read().acquire() };
            match entering.await {
                Ok(guard) => {
                    self.hold_resource(if writes { "x" } else { "s" }, None).await?;
                    self.record_if_error(guard.release().await).await;
                }
                Err(error) => self.record_error(&error).await,
            }
        }
        Ok(())
    }

    async fn semaphore(&self) -> Result<(), Failure> {
        let leases = usize::try_from(self.order.number("leases"))?;
        let semaphore = Semaphore::new(&self.client, self.root, leases)?.with_data(self.who.to_owned());
        let mode = format!("n{leases}");
        while self.has_time_left() {
            match semaphore.acquire_within(ACQUIRE_TIMEOUT).await {
                Ok(Some(guard)) => {
                    self.hold_resource(&mode, None).await?;
                    self.record_if_error(guard.release().await).await;
                }
                Ok(None) => {}
                Err(error) => self.record_error(&error).await,
            }
        }
        Ok(())
    }

    async fn election(&self) -> Result<(), Failure> {
        let election = LeaderElection::new(&self.client, self.root)?.with_id(self.who);
        while self.has_time_left() {
            let term = election.run(async |leadership| {
                // Cancelled when leadership is in doubt.
                self.hold_resource("x", Some(leadership.fence().get())).await
            });
            match term.await {
                Ok(visited) => visited?,
                Err(error) => self.record_error(&error).await,
            }
        }
        Ok(())
    }

    async fn latch(&self) -> Result<(), Failure> {
        while self.has_time_left() {
            let latch = LeaderLatch::start(&self.client, self.root, self.who)?;
            if let Ok(Ok(fence)) = tokio::time::timeout(LATCH_WAIT, latch.leading()).await
                && latch.is_leader()
            {
                self.hold_resource("x", Some(fence.get())).await?;
            }
            self.record_if_error(latch.close().await).await;
        }
        Ok(())
    }
}
