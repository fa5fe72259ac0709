//! The signals that stop the daemon.

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::failure::Failure;

/// Signals that SIGINT or SIGTERM was received, or that the process must restart.
#[derive(Clone)]
pub(super) struct ShutdownSignal {
    received: watch::Receiver<bool>,
    restart: watch::Receiver<bool>,
}

impl ShutdownSignal {
    /// Installs handlers for SIGINT and SIGTERM, so that they trigger a graceful shutdown instead of killing
    /// the process.
    pub(super) fn listen(restart: watch::Receiver<bool>) -> Result<Self, Failure> {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::local)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(Failure::local)?;
        let (sender, received) = watch::channel(false);
        tokio::spawn(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            sender.send_replace(true);
        });
        Ok(Self { received, restart })
    }

    pub(super) fn was_received(&self) -> bool {
        *self.received.borrow()
    }

    pub(super) async fn wait(mut self) {
        tokio::select! {
            _ = self.received.wait_for(|is_set| *is_set) => {}
            _ = self.restart.wait_for(|is_set| *is_set) => {}
        }
    }
}
