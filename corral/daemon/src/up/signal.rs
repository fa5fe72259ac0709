//! The signals that stop the daemon.

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::failure::Failure;

/// Signals that SIGINT or SIGTERM was received.
#[derive(Clone)]
pub(super) struct ShutdownSignal(watch::Receiver<bool>);

impl ShutdownSignal {
    /// Installs handlers for SIGINT and SIGTERM, so that they trigger a graceful shutdown instead of killing
    /// the process.
    pub(super) fn listen() -> Result<Self, Failure> {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::local)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(Failure::local)?;
        let (sender, ending) = watch::channel(false);
        tokio::spawn(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            sender.send_replace(true);
        });
        Ok(Self(ending))
    }

    pub(super) async fn wait(mut self) {
        let _ = self.0.wait_for(|told| *told).await;
    }
}
