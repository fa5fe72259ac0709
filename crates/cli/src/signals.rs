//! Handles the signals that request a graceful shutdown.

use std::future::{Future, pending};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{process, thread};

use tokio::signal::unix::{Signal, SignalKind, signal};
use zabra_system::process::ignores_signal;

/// Whether a command has called [`ShutdownSignals::catch`] to handle shutdown signals itself. Otherwise a
/// signal exits the process immediately.
static IS_CAUGHT: AtomicBool = AtomicBool::new(false);

/// Makes SIGINT, SIGTERM and SIGHUP exit the process immediately, until a command installs graceful shutdown
/// with [`ShutdownSignals::catch`]. This is needed for PID 1 in a container, which would otherwise ignore
/// these signals.
pub fn exit_on_signal_until_caught() -> io::Result<()> {
    on_first_signal(|| {
        if !IS_CAUGHT.load(Ordering::SeqCst) {
            process::exit(0);
        }
    })
}

/// Runs `action` on another thread when SIGINT, SIGTERM or SIGHUP arrives. The signal itself does not end the process.
pub(crate) fn on_first_signal(action: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut ends = runtime.block_on(async { ShutdownSignals::listen() })?;
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        runtime.block_on(ends.any());
        action();
    })?;
    Ok(())
}

/// The signals that trigger a graceful shutdown: SIGINT, SIGTERM and SIGHUP.
///
/// As in Java, a signal that was ignored at startup stays ignored. Shells and `nohup` rely on this to protect
/// background jobs from a Ctrl-C meant for another process.
#[derive(Debug)]
pub struct ShutdownSignals {
    interrupt: Option<Signal>,
    terminate: Option<Signal>,
    hangup: Option<Signal>,
}

impl ShutdownSignals {
    /// Installs the signal handlers.
    pub fn catch() -> io::Result<Self> {
        let ends = Self::listen()?;
        IS_CAUGHT.store(true, Ordering::SeqCst);
        Ok(ends)
    }

    fn listen() -> io::Result<Self> {
        let unless_ignored =
            |kind: SignalKind| (!ignores_signal(kind.as_raw_value())).then(|| signal(kind)).transpose();
        Ok(Self {
            interrupt: unless_ignored(SignalKind::interrupt())?,
            terminate: unless_ignored(SignalKind::terminate())?,
            hangup: unless_ignored(SignalKind::hangup())?,
        })
    }

    /// Waits for any of the signals.
    pub async fn any(&mut self) {
        tokio::select! {
            () = wait_for_signal(&mut self.interrupt) => {}
            () = wait_for_signal(&mut self.terminate) => {}
            () = wait_for_signal(&mut self.hangup) => {}
        }
    }
}

fn wait_for_signal(signal: &mut Option<Signal>) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
    match signal {
        Some(signal) => Box::pin(async {
            signal.recv().await;
        }),
        None => Box::pin(pending()),
    }
}
