//! The API's part in monitoring: its access to the measurements of hosts, and its request counters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corral_model::{CurrentUsage, HostId, UsageHistory, UsageQuery};
use tokio::task::JoinSet;

/// A host's answer, or `None` if the host did not answer in time.
pub type HostAnswerFuture<T> = Pin<Box<dyn Future<Output = Option<T>> + Send>>;

/// Asks hosts for their measurements, without writing to the ensemble.
pub trait UsageSource: Debug + Send + Sync {
    /// Returns the current usage of a host and its VMs.
    fn current(&self, host: HostId) -> HostAnswerFuture<CurrentUsage>;

    /// Returns samples from the history that a host keeps.
    fn history(&self, host: HostId, query: UsageQuery) -> HostAnswerFuture<UsageHistory>;
}

/// The upper bounds of the buckets in [`RequestCounts::durations`], in seconds.
pub const DURATION_BUCKETS: [f64; 9] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0];

/// The CloudStack API requests that a process has answered.
#[derive(Clone, Debug, Default)]
pub struct RequestCounts {
    /// The number of requests by command and HTTP status.
    pub answered: BTreeMap<(&'static str, u16), u64>,
    /// The number of requests that took at most each of the [`DURATION_BUCKETS`].
    pub durations: [u64; DURATION_BUCKETS.len()],
    /// The total duration of all requests.
    pub time: Duration,
}

/// The monitoring state that all clones of an API share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Monitoring {
    pub(crate) source: Option<Arc<dyn UsageSource>>,
    requests: Arc<Mutex<RequestCounts>>,
}

impl Monitoring {
    /// Counts a request. `command` is static, so that clients cannot create new time series.
    pub(crate) fn count(&self, command: &'static str, status: u16, duration: Duration) {
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        *requests.answered.entry((command, status)).or_default() += 1;
        requests.time += duration;
        for (count, bound) in requests.durations.iter_mut().zip(DURATION_BUCKETS) {
            *count += u64::from(duration.as_secs_f64() <= bound);
        }
    }

    pub(crate) fn requests(&self) -> RequestCounts {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the current usage of those `hosts` that answer.
    pub(crate) async fn current(&self, hosts: BTreeSet<HostId>) -> BTreeMap<HostId, CurrentUsage> {
        self.ask(hosts, |source, host| source.current(host)).await
    }

    /// Asks all `hosts` concurrently, and returns the answers that arrive.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        hosts: BTreeSet<HostId>,
        question: impl Fn(&dyn UsageSource, HostId) -> HostAnswerFuture<T>,
    ) -> BTreeMap<HostId, T> {
        let Some(source) = &self.source else { return BTreeMap::new() };
        let mut answers = JoinSet::new();
        for host in hosts {
            let answer = question(&**source, host);
            answers.spawn(async move { Some((host, answer.await?)) });
        }
        answers.join_all().await.into_iter().flatten().collect()
    }
}
