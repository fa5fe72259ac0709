//! Stops a server, either in order or as abruptly as a crash.

use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use super::{Server, Stopped, drain};
use crate::disk::deleted;
use crate::quorum::{self, TransferFailure};
use crate::{audit, state};

/// How long a stopping ensemble member waits for its in-flight requests to be committed.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a stopping leader waits for its successor.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long connections get to send their last replies during shutdown.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping server waits for a snapshot in progress, which speeds up the next start.
const SNAPSHOT_WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long shutdown waits for the ports to close. Only a hung DNS lookup of the server's own name takes this long.
const PORTS_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often shutdown checks whether the snapshot has finished.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Server {
    /// Serves until `shutdown` completes or the server fails.
    ///
    /// # Errors
    /// See [`Stopped`].
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), Stopped> {
        let mut failure = self.core.lifecycle.failure();
        tokio::select! {
            () = shutdown => {}
            _ = failure.wait_for(Option::is_some) => {}
        }
        self.stop().await
    }

    /// Stops accepting requests, completes those in flight, and shuts down. All ports are closed when this returns.
    ///
    /// # Errors
    /// See [`Stopped`].
    pub async fn stop(mut self) -> Result<(), Stopped> {
        if self.core.live.audits() {
            audit::log_stop();
        }
        if let Some(ensemble) = &self.core.ensemble {
            if let Some(election) = ensemble.election().filter(|_| !self.core.lifecycle.has_failed()) {
                election.announce_stop();
            }
            self.hand_over().await;
            // In-flight requests need the quorum, so finish them before closing the links to other servers.
            self.core.lifecycle.drain();
            let _ = tokio::time::timeout(IN_FLIGHT_TIMEOUT, drain::wait_for_requests(&self.core.stats)).await;
            quorum::pass_on_log(&self.core).await;
            if let Some(election) = ensemble.election() {
                election.flush_signals().await;
            }
        }
        self.stop.send_replace(true);
        self.core.lifecycle.drain();
        let drain_max = self.core.config.requests.shutdown_timeout;
        let drained = tokio::time::timeout(drain_max, self.core.admission.throttler.idle()).await;
        state::close(&self.core);
        if drained.is_err() {
            warn!(
                "dropping requests that are still queued in the throttler (request_throttler.shutdownTimeout)"
            );
        }
        if let Some(thread) = self.log_thread.take() {
            let joined = tokio::task::spawn_blocking(move || thread.join()).await;
            // The outer error only means that the runtime is shutting down.
            if matches!(joined, Ok(Err(_))) {
                warn!("the log thread ended unexpectedly");
            }
        }
        // Do not wait indefinitely for clients that are not reading.
        let _ = tokio::time::timeout(LAST_REPLIES_TIMEOUT, drain::close_connections(&self.core.conns)).await;
        state::end(&self.core);
        if self.core.is_member() {
            quorum::lineage::close(&self.core).await;
        }
        self.wait_for_snapshot().await;
        // Giving up a slower snapshot is safe, because the log has every transaction.
        self.core.storage.snapshotting.cancel();
        self.wait_for_snapshot().await;
        let core = Arc::clone(&self.core);
        let checked = tokio::task::spawn_blocking(move || deleted::finish(&core)).await;
        let checked = checked.unwrap_or_else(|error| Err(format!("cannot check the data files: {error}")));
        self.core.storage.files.release();
        if checked.is_ok() {
            quorum::addresses::save(&self.core.config, self.core.ensemble.as_ref()).await;
        }
        if tokio::time::timeout(PORTS_CLOSE_TIMEOUT, self.close_ports()).await.is_err() {
            warn!("stopping without waiting for all ports to close");
        }
        checked.map_err(Stopped::FilesMissing)?;
        match self.core.lifecycle.failure().borrow().clone() {
            Some(why) => Err(Stopped::Failed(why)),
            None => Ok(()),
        }
    }

    /// Waits a limited time for the background snapshot to end.
    async fn wait_for_snapshot(&self) {
        let finished = async {
            while self.core.storage.snapshotting.has_begun() {
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(SNAPSHOT_WAIT_TIMEOUT, finished).await;
    }

    /// Lets another voter lead before this one stops, so that the requests of this server's clients complete.
    async fn hand_over(&self) {
        if let Some(member) = &mut self.core.serving_state.lock().member {
            member.peer.mark_as_stopping();
        }
        if !self.core.lifecycle.has_failed() {
            match quorum::transfer_leadership(&self.core, None, HAND_OVER_TIMEOUT).await {
                Ok(_) | Err(TransferFailure::Refused(_)) => {}
                Err(error) => warn!(%error, "stopping without a leader transfer"),
            }
        }
    }

    /// Waits for the tasks that own the listening sockets, so that the caller can bind the same ports at once.
    async fn close_ports(&self) {
        // A reconfiguration that was applied during shutdown may have opened a port again.
        self.disconnect();
        self.listeners.closed().await;
        if let Some(ports) = self.core.ensemble.as_ref().and_then(|ensemble| ensemble.ports.get()) {
            ports.election.closed().await;
            ports.links.closed().await;
        }
    }

    /// Leaves the ensemble for good, without waiting for the disk or for requests. The connections to the other
    /// members are closed as soon as the runtime has dropped their tasks.
    pub fn disconnect(&self) {
        self.stop.send_replace(true);
        if let Some(ports) = self.core.ensemble.as_ref().and_then(|ensemble| ensemble.ports.get()) {
            ports.election.shutdown();
            ports.links.shutdown();
            // A send queue that awaits a flush would keep its socket open.
            ports.links.flush();
        }
    }

    /// Stops as abruptly as a crash, without notifying clients or finishing requests, and waits for the log thread.
    /// The server's runtime must already be shut down.
    pub fn abandon(mut self) {
        self.stop.send_replace(true);
        self.core.storage.snapshotting.cancel();
        state::end(&self.core);
        if let Some(thread) = self.log_thread.take() {
            // The thread has already reported any failure.
            let _ = thread.join();
        }
        self.core.storage.files.release();
    }
}
