//! Selection of the next item to take.

use std::collections::{HashSet, VecDeque};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::Notify;
use zabra_client::{Client, OneShot};
use zabra_types::CreateMode;

use super::layout::Layout;
use crate::Result;
use crate::common::node::{create_with_parents, ensure_container};
use crate::common::path::join;
use crate::common::retry::retry_across_sessions;

/// The number of upcoming queue items that a consumer checks after it loses an item to another consumer. Any
/// of them that no longer exist are skipped.
const LOOK_AHEAD: usize = 16;

/// A cached, ordered list of a queue's item names. It is reloaded from the server only when it is used up, or
/// when a newly enqueued item may need to be taken first.
///
/// A queue of n items is therefore listed about once per n items taken, not once per item.
pub(super) struct Feed<L> {
    client: Client,
    path: String,
    /// The directory of the consumers' lock nodes, if the queue has one. Items that have a lock node there
    /// are skipped.
    locks: Option<String>,
    /// The number of items that must be taken from the cached list before a change to the queue causes the
    /// list to be reloaded.
    refresh_after: usize,
    names: VecDeque<String>,
    watches: Watches,
    /// Whether the queue has changed since it was listed.
    changed: bool,
    handed_out: usize,
    /// A signal to reload the cached list of queue items. It is sent after an attempt to take an item fails,
    /// because that item may still be in the queue.
    relist: Arc<Notify>,
    layout: PhantomData<L>,
}

impl<L: Layout> Feed<L> {
    pub(super) fn new(client: Client, path: String, locks: Option<String>, refresh_after: usize) -> Self {
        Self {
            client,
            path,
            locks,
            refresh_after,
            names: VecDeque::new(),
            watches: Watches::default(),
            changed: true,
            handed_out: 0,
            relist: Arc::default(),
            layout: PhantomData,
        }
    }

    /// Returns the `Notify` that makes this cached list of item names reload from the server. Signal it when
    /// taking an item failed and the item may still be in the queue.
    pub(super) fn relist_signal(&self) -> Arc<Notify> {
        Arc::clone(&self.relist)
    }

    /// Returns the next item's name, waiting for one if there is none. This method is cancel-safe.
    pub(super) async fn next(&mut self) -> Result<String> {
        loop {
            if let Some(name) = self.next_listed() {
                return Ok(name);
            }
            if self.changed {
                self.list().await?;
                continue;
            }
            // The wall clock can jump, so check again at least once a minute.
            let wait = self.until_due().map(|wait| wait.min(Duration::from_secs(60)));
            tokio::select! {
                () = self.watches.any() => self.changed = true,
                () = self.relist.notified() => self.changed = true,
                () = sleep(wait) => {}
            }
        }
    }

    /// Checks the next few items with pipelined requests, and drops those that other consumers have already
    /// taken.
    pub(super) async fn skip_taken(&mut self) {
        let checks: Vec<_> = self
            .names
            .iter()
            .take(LOOK_AHEAD)
            .map(|name| self.client.exists(join(&self.path, name)).send())
            .collect();
        // Remove names only after the last reply, because this future may be dropped earlier.
        let mut gone = Vec::with_capacity(checks.len());
        for check in checks {
            gone.push(matches!(check.await, Ok(None)));
        }
        let mut gone = gone.into_iter();
        self.names.retain(|_| gone.next() != Some(true));
    }

    /// Returns the next item's name if one is available now.
    pub(super) async fn next_now(&mut self) -> Result<Option<String>> {
        if let Some(name) = self.next_listed() {
            return Ok(Some(name));
        }
        self.list().await?;
        Ok(self.next_listed())
    }

    fn next_listed(&mut self) -> Option<String> {
        self.changed |= self.watches.have_fired();
        if L::OVERTAKES && self.changed && self.handed_out >= self.refresh_after {
            return None;
        }
        if self.until_due().is_some() {
            return None;
        }
        let name = self.names.pop_front()?;
        self.handed_out += 1;
        // The cached names are still in the right order after the queue changes, so the queue needs to be
        // listed again only once they run out.
        Some(name)
    }

    /// Returns the time until the first item is due, or `None` if it is already due or there is no item.
    fn until_due(&self) -> Option<Duration> {
        let due = L::not_before_ms(self.names.front()?);
        let wait = u64::try_from(due.checked_sub(now_ms())?).ok().filter(|wait| *wait > 0)?;
        Some(Duration::from_millis(wait))
    }

    async fn list(&mut self) -> Result<()> {
        // List the queue before the lock nodes. An item that is consumed between the two reads is then still
        // listed, and is skipped later when its node is found missing.
        let (names, watch) = loop {
            match retry_across_sessions(|| self.client.children(&self.path).watch()).await {
                Err(error) if error.is_no_node() => ensure_queue::<L>(&self.client, &self.path).await?,
                answer => break answer?,
            }
        };
        let mut watches = vec![watch];
        let mut claimed = HashSet::new();
        if let Some(locks) = &self.locks {
            let (names, watch) = loop {
                match retry_across_sessions(|| self.client.children(locks).watch()).await {
                    Err(error) if error.is_no_node() => ensure_node(&self.client, locks).await?,
                    answer => break answer?,
                }
            };
            claimed.extend(names);
            watches.push(watch);
        }
        let mut names: Vec<String> =
            names.into_iter().filter(|name| name.starts_with(L::PREFIX) && !claimed.contains(name)).collect();
        names.sort_by(|a, b| L::compare(a, b));
        self.names = names.into();
        self.watches = Watches(watches);
        self.changed = false;
        self.handed_out = 0;
        Ok(())
    }
}

/// Creates the queue's znode if it is missing, with containers as parents.
pub(super) async fn ensure_queue<L: Layout>(client: &Client, path: &str) -> Result<()> {
    if L::CONTAINER {
        retry_across_sessions(|| ensure_container(client, path)).await?;
        return Ok(());
    }
    ensure_node(client, path).await
}

/// Creates a persistent znode if it is missing, with containers as parents.
pub(super) async fn ensure_node(client: &Client, path: &str) -> Result<()> {
    let made = retry_across_sessions(|| {
        create_with_parents(client, path, Default::default(), CreateMode::Persistent)
    })
    .await;
    match made {
        Err(error) if !error.is_node_exists() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Sleeps for `wait`, or forever if it is `None`.
async fn sleep(wait: Option<Duration>) {
    match wait {
        Some(wait) => tokio::time::sleep(wait).await,
        None => std::future::pending().await,
    }
}

/// Returns the wall-clock time in milliseconds since the Unix epoch. Used to decide whether a delayed item is
/// due.
fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The child watches that were set when the queue and its lock nodes were last listed.
#[derive(Default)]
struct Watches(Vec<OneShot>);

impl Watches {
    /// Waits until any watch has fired. Returns immediately if one already has.
    async fn any(&mut self) {
        std::future::poll_fn(|context| match self.poll(context) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }

    fn have_fired(&mut self) -> bool {
        self.poll(&mut std::task::Context::from_waker(std::task::Waker::noop()))
    }

    fn poll(&mut self, context: &mut std::task::Context<'_>) -> bool {
        let fired = self.0.iter_mut().any(|watch| Pin::new(watch).poll(context).is_ready());
        if fired {
            // A watch must not be polled after it has fired. An empty list always counts as fired.
            self.0.clear();
        }
        fired || self.0.is_empty()
    }
}
