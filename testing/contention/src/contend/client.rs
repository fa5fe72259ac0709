//! A contender: one test client that competes for locks and other recipes, with its own session and thread.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use zabra_client::{Client, SessionState};

use super::seen::WitnessClient;
use super::{Counts, Order};
use crate::{Failure, chain};

/// A test client that competes for a lock or another recipe. Contains its session, the scenario's parameters
/// and a connection to the witness server, which checks the actions of all clients.
pub(super) struct Contender<'a> {
    pub(super) who: &'a str,
    pub(super) client: Client,
    pub(super) witness: WitnessClient,
    pub(super) order: &'a Order,
    pub(super) root: &'a str,
    counts: &'a Counts,
    deadline: Instant,
}

impl<'a> Contender<'a> {
    /// Runs the scenario until its time is up.
    pub(super) fn contend(
        who: &'a str,
        witness: &str,
        order: &'a Order,
        counts: &'a Counts,
    ) -> Result<(), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let client = Client::builder()
                .session_timeout(Duration::from_millis(order.number("session")))
                .connect(order.text("hosts"))
                .await?;
            let seen = WitnessClient::connect(witness, who)?;
            let starting = seen.clone();
            // This blocks until all other contenders have connected.
            tokio::task::spawn_blocking(move || starting.send("await all start 0")).await??;
            let contender = Contender {
                who,
                client: client.clone(),
                witness: seen,
                order,
                root: order.text("root"),
                counts,
                deadline: Instant::now() + Duration::from_millis(order.number("millis")),
            };
            let mut states = client.states();
            let counted = async {
                while let Some(state) = states.next().await {
                    if state == SessionState::Disconnected {
                        counts.suspensions.fetch_add(1, Relaxed);
                    }
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                done = contender.run_scenario() => done?,
                () = counted => {}
            }
            drop(contender);
            Ok(client.close().await?)
        })
    }

    pub(super) fn has_time_left(&self) -> bool {
        Instant::now() < self.deadline
    }

    /// Simulates holding a lock or staying in a barrier, by sleeping for a random 50% to 100% of the
    /// scenario's `stay` time. The 50% minimum gives all clients time to see each other in a barrier before
    /// the first one leaves.
    pub(super) async fn stay(&self) {
        let most = self.order.number("stay").max(1) * 1000;
        tokio::time::sleep(Duration::from_micros(fastrand::u64(most / 2..=most))).await;
    }

    /// Records an error caused by a fault and pauses briefly before the caller retries.
    pub(super) async fn record_error(&self, failed: &zabra_recipes::Error) {
        self.counts.errors.fetch_add(1, Relaxed);
        // Printed in the report if the scenario fails.
        tracing::warn!(who = self.who, error = %chain(failed), "a turn failed");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
