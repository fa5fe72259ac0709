//! The thread that runs an embedded server.
//!
//! Each server has its own thread and runtime. Killing a server cuts off its disk and drops the runtime with
//! all its tasks. Pausing a server blocks the thread.

use std::net::SocketAddr;
use std::sync::mpsc as gates;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime::{self, Handle};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use zabra_config::Config;
use zabra_storage::GatedDisk;

use crate::Error;
use crate::disk::DiskSwitch;

/// How long to wait for a killed server's blocking tasks, such as file reads, to finish.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to recheck the server's state while waiting for it to change.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A handle to the thread of a running server.
#[derive(Clone, Debug)]
pub(crate) struct ServerThread(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    server: Weak<zabra_server::Server>,
    client_address: SocketAddr,
    runtime: Handle,
    commands: mpsc::UnboundedSender<Command>,
    /// The channel used to resume or kill the server's thread while it is paused. `None` if the server is not
    /// paused.
    gate: Mutex<Option<gates::Sender<Wake>>>,
    /// True once the thread has ended.
    ended: watch::Receiver<bool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug)]
enum Command {
    Stop,
    Kill,
    Pause { gate: gates::Receiver<Wake>, paused: oneshot::Sender<()> },
}

/// The message that wakes a paused server.
#[derive(Clone, Copy, Debug)]
enum Wake {
    Resume,
    Kill,
}

struct Started {
    server: Weak<zabra_server::Server>,
    client_address: SocketAddr,
    runtime: Handle,
}

impl ServerThread {
    /// Starts a server.
    pub(crate) async fn start(config: Config, durable: bool) -> Result<Self, Error> {
        let (commands, command_receiver) = mpsc::unbounded_channel();
        let (starting, started) = oneshot::channel();
        let (ending, ended) = watch::channel(false);
        let life = move || {
            run_server(config, durable, starting, command_receiver);
            ending.send_replace(true);
        };
        let thread = std::thread::Builder::new()
            .name("zabra-embedded".to_owned())
            .spawn(life)
            .map_err(Error::Thread)?;
        let Ok(started) = started.await else {
            // The thread panicked and has already printed the panic message.
            return Err(Error::NotRunning);
        };
        let Started { server, client_address, runtime } = started?;
        Ok(Self(Arc::new(Inner {
            server,
            client_address,
            runtime,
            commands,
            gate: Mutex::default(),
            ended,
            thread: Mutex::new(Some(thread)),
        })))
    }

    /// Returns the address that clients connect to.
    pub(crate) fn client_address(&self) -> SocketAddr {
        self.0.client_address
    }

    /// Runs `work` as a task on the server's thread, and returns its result.
    pub(crate) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&zabra_server::Server) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let server = Weak::clone(&self.0.server);
        let task = self.0.runtime.spawn(async move { server.upgrade().map(|server| work(&server)) });
        task.await.ok().flatten().ok_or(Error::NotRunning)
    }

    /// Repeatedly evaluates the predicate `holds` on the server's thread until the predicate is true. Returns
    /// `false` if that does not happen within the timeout `within`.
    pub(crate) async fn until(
        &self,
        within: Duration,
        holds: impl Fn(&zabra_server::Server) -> bool + Send + 'static,
    ) -> Result<bool, Error> {
        let server = Weak::clone(&self.0.server);
        let task = self.0.runtime.spawn(async move {
            let start = Instant::now();
            loop {
                let server = server.upgrade().ok_or(Error::NotRunning)?;
                if holds(&server) {
                    return Ok(true);
                }
                if let Some(why) = server.failure() {
                    return Err(Error::Failed(why));
                }
                if start.elapsed() >= within {
                    return Ok(false);
                }
                drop(server);
                sleep(POLL_INTERVAL).await;
            }
        });
        // The task is cancelled if the server is killed.
        task.await.unwrap_or(Err(Error::NotRunning))
    }

    /// Pauses the server.
    pub(crate) async fn pause(&self) {
        let paused = {
            let mut slot = self.gate();
            if slot.is_some() {
                return;
            }
            let (open, gate) = gates::channel();
            let (pausing, paused) = oneshot::channel();
            let _ = self.0.commands.send(Command::Pause { gate, paused: pausing });
            *slot = Some(open);
            paused
        };
        // Ignore the error: if the server's thread has already ended, it never confirms the pause.
        let _ = paused.await;
    }

    /// Returns whether the server is paused.
    pub(crate) fn is_paused(&self) -> bool {
        self.gate().is_some()
    }

    /// Resumes a paused server.
    pub(crate) fn resume(&self) {
        if let Some(gate) = self.gate().take() {
            let _ = gate.send(Wake::Resume);
        }
    }

    /// Stops the server gracefully, letting in-flight requests finish.
    pub(crate) async fn stop(&self) {
        self.resume();
        let _ = self.0.commands.send(Command::Stop);
        self.ended().await;
    }

    /// Kills the server.
    pub(crate) async fn kill(&self) {
        self.send_kill();
        self.ended().await;
    }

    /// Kills the server and blocks the current thread until it has ended.
    pub(crate) fn kill_and_wait(&self) {
        self.send_kill();
        let thread = self.0.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread {
            // If the thread panicked, the panic has already been printed.
            let _ = thread.join();
        }
    }

    fn send_kill(&self) {
        match self.gate().take() {
            Some(gate) => drop(gate.send(Wake::Kill)),
            None => drop(self.0.commands.send(Command::Kill)),
        }
    }

    async fn ended(&self) {
        // Ignore the error: a dropped sender also means that the thread has ended.
        let _ = self.0.ended.clone().wait_for(|&ended| ended).await;
    }

    fn gate(&self) -> std::sync::MutexGuard<'_, Option<gates::Sender<Wake>>> {
        self.0.gate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The main function of the server's thread.
fn run_server(
    config: Config,
    durable: bool,
    starting: oneshot::Sender<Result<Started, Error>>,
    commands: mpsc::UnboundedReceiver<Command>,
) {
    let runtime = match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return drop(starting.send(Err(Error::Thread(error)))),
    };
    let switch = Arc::new(DiskSwitch::new(durable));
    let disk = Arc::new(GatedDisk::new(Arc::clone(&switch)));
    let killed = runtime.block_on(async {
        let server = match zabra_server::Server::start_on(config, disk).await {
            Ok(server) => Arc::new(server),
            Err(error) => {
                let _ = starting.send(Err(Error::Start(error)));
                return None;
            }
        };
        let started = Started {
            server: Arc::downgrade(&server),
            client_address: server.client_address().expect("an embedded server should have a client port"),
            runtime: Handle::current(),
        };
        let end = match starting.send(Ok(started)) {
            Ok(()) => handle_commands(commands, &switch).await,
            // The caller is no longer waiting for the server.
            Err(_) => ShutdownKind::Kill,
        };
        if end == ShutdownKind::Kill {
            switch.sever();
        }
        // This is the last strong reference to the server: the helper tasks hold one only while they are
        // running, and they run on this same thread.
        let server = Arc::into_inner(server)?;
        match end {
            ShutdownKind::Kill => Some(server),
            ShutdownKind::Stop => {
                // Ignore the error: a server that had already failed reports its failure here, but is stopped
                // all the same.
                let _ = server.stop().await;
                None
            }
        }
    });
    // Dropping the tasks closes all connections.
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    if let Some(server) = killed {
        server.abandon();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShutdownKind {
    Stop,
    Kill,
}

/// Handles commands until one stops or kills the server.
async fn handle_commands(
    mut commands: mpsc::UnboundedReceiver<Command>,
    switch: &DiskSwitch,
) -> ShutdownKind {
    while let Some(command) = commands.recv().await {
        match command {
            Command::Stop => return ShutdownKind::Stop,
            Command::Kill => return ShutdownKind::Kill,
            Command::Pause { gate, paused } => {
                // Pause the whole server: waiting here blocks the runtime's only thread, and holding the disk
                // lock blocks the transaction log's thread at its next write.
                let held = switch.hold();
                let _ = paused.send(());
                let wake = gate.recv();
                drop(held);
                if let Ok(Wake::Kill) = wake {
                    return ShutdownKind::Kill;
                }
            }
        }
    }
    ShutdownKind::Kill
}
