//! The ensemble server that this host runs as part of an embedded ensemble, and to which other hosts connect.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use zabra_config::{Config, Flags};

use super::transport::EnsembleFiles;
use crate::failure::Failure;
use crate::files::make_private;

/// How long a restart waits for the previous server's ports to close.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// The free space below which an embedded server refuses to let the cluster state grow. Zabra's default would refuse
/// the jobs that free space, and [`DiskGuard`](corral_agent::DiskGuard) keeps more than this free.
pub(crate) const DISK_RESERVE_BYTES: u64 = 4 << 20;

/// The TLS mode of a host in the embedded ensemble. Servers can form a quorum if their modes are equal or
/// adjacent in this enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TlsMode {
    /// The server accepts TLS and plaintext. It connects to the other servers in plaintext, because earlier
    /// releases do not support TLS.
    Accepted,
    /// The server accepts TLS and plaintext, and the host's outgoing connections use only TLS.
    Used,
    /// The server accepts only TLS.
    Required,
}

/// A server that can be restarted in another [`TlsMode`].
pub(crate) struct Server {
    directory: PathBuf,
    files: EnsembleFiles,
    /// The client addresses of all servers.
    pub(crate) members: Vec<SocketAddr>,
    /// This server's index in `members`.
    number: usize,
    running: Mutex<Option<Running>>,
}

struct Running {
    mode: TlsMode,
    end: oneshot::Sender<()>,
    ended: JoinHandle<()>,
}

impl Running {
    async fn stop(self) {
        let _ = self.end.send(());
        let _ = self.ended.await;
    }
}

impl Server {
    /// Creates the handle for an ensemble server, without starting the server.
    pub(crate) fn new(
        directory: PathBuf,
        files: EnsembleFiles,
        members: Vec<SocketAddr>,
        number: usize,
    ) -> Self {
        Self { directory, files, members, number, running: Mutex::default() }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.members[self.number]
    }

    /// Returns the mode in which the server runs, or `None` if it is stopped.
    pub(crate) async fn mode(&self) -> Option<TlsMode> {
        self.running.lock().await.as_ref().map(|running| running.mode)
    }

    /// Starts the ensemble server in the given TLS mode, stopping it first if it is already running. Client
    /// sessions survive the restart.
    pub(crate) async fn start(&self, mode: TlsMode) -> Result<(), Failure> {
        let mut running = self.running.lock().await;
        if let Some(before) = running.take() {
            before.stop().await;
            sleep(RESTART_PAUSE).await;
        }
        // The server's files hold the secret keys of all users.
        make_private(&self.directory)?;
        if self.members.len() > 1 {
            let file = self.directory.join("myid");
            std::fs::write(&file, (self.number + 1).to_string()).map_err(Failure::file("write", file))?;
        }
        let server = zabra_server::Server::start(self.config(mode)?).await.map_err(Failure::local)?;
        let (end, stop_signal) = oneshot::channel();
        let ended = tokio::spawn(async move {
            if let Err(error) = server.run_until(async { drop(stop_signal.await) }).await {
                tracing::error!(
                    error = zabra_server::chain(&error),
                    "this host's ensemble server failed (the server that stores the cluster state)"
                );
            }
        });
        *running = Some(Running { mode, end, ended });
        Ok(())
    }

    /// Shuts the server down gracefully.
    pub(crate) async fn stop(self) {
        if let Some(running) = self.running.into_inner() {
            running.stop().await;
        }
    }

    fn config(&self, mode: TlsMode) -> Result<Config, Failure> {
        let escaped = |path: &Path| path.display().to_string().replace('\\', "\\\\");
        let mut text = String::from(
            "tickTime=1000\ninitLimit=20\nsyncLimit=4\nmaxClientCnxns=0\nautopurge.purgeInterval=1\n\
             admin.enableServer=false\n",
        );
        let mut set = |key: &str, value: &dyn std::fmt::Display| {
            writeln!(text, "{key}={value}").expect("writing to a String should not fail");
        };
        set("dataDir", &escaped(&self.directory));
        set("diskReserveBytes", &DISK_RESERVE_BYTES);
        let accepts_plaintext = mode < TlsMode::Required;
        let port = if accepts_plaintext { "clientPort" } else { "secureClientPort" };
        set(port, &self.address().port());
        set(&format!("{port}Address"), &self.address().ip());
        set("client.portUnification", &accepts_plaintext);
        for (prefix, trusted) in
            [("ssl", &self.files.client_authorities), ("ssl.quorum", &self.files.authority)]
        {
            set(&format!("{prefix}.keyStore.location"), &escaped(&self.files.identity));
            set(&format!("{prefix}.trustStore.location"), &escaped(trusted));
            set(&format!("{prefix}.clientAuth"), &"need");
            set(&format!("{prefix}.hostnameVerification"), &false);
        }
        if self.members.len() > 1 {
            set("portUnification", &accepts_plaintext);
            set("sslQuorum", &(mode >= TlsMode::Used));
            for (number, member) in (1..).zip(&self.members) {
                let election = member.port() + 2;
                let quorum = SocketAddr::new(member.ip(), member.port() + 1);
                set(&format!("server.{number}"), &format_args!("{quorum}:{election}"));
            }
        }
        let config = Config::from_bytes(&self.directory.join("zoo.cfg"), text.as_bytes(), &Flags::default());
        Ok(config.map_err(Failure::local)?.config)
    }
}
