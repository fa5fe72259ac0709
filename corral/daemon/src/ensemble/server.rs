//! The ensemble server that this host runs as part of an embedded ensemble, and to which other hosts connect.

use std::cell::Cell;
use std::fmt::Write as _;
use std::future::pending;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use corral_model::Roster;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use zabra_config::properties::escape;
use zabra_config::{Config, Flags, PasswordMask};
use zabra_server::{Founding, HistoryHandle};

use super::records::Records;
use super::roster;
use super::transport::EnsembleFiles;
use crate::failure::Failure;
use crate::files::write_private;

/// How many seconds a founder without data waits for all other founders, before a majority of them is enough.
const FOUNDING_WAIT_S: u32 = 3;

/// How long a restart waits for the previous server's ports to close.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// The free space below which an embedded server refuses to let the cluster state grow. Zabra's default would refuse
/// the jobs that free space, and [`DiskGuard`](corral_agent::DiskGuard) keeps more than this free.
pub(crate) const DISK_RESERVE_BYTES: u64 = 4 << 20;

/// The most transaction log between two snapshots, in KiB. A purge follows each snapshot, and keeps four logs.
/// Corral's transactions rewrite whole plans, so gigabytes of them would pass before Zabra's default limits.
pub(super) const LOG_KIB_MAX: u64 = 20 << 10;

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

/// The part that a server plays in the ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seat {
    pub(super) id: u8,
    pub(super) members: Members,
    /// Whether the server may start with an empty database. Otherwise a server without data waits for a leader's.
    pub(super) may_create: bool,
}

/// The source of a server's list of voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Members {
    /// The server's own files. Reconfiguration is enabled.
    Saved,
    /// This list, as in earlier releases. Reconfiguration is disabled.
    Fixed(Roster),
    /// This list of founders, while a server without data finds out whether the others have any.
    Unproven(Roster),
}

impl Members {
    pub(super) const fn fixed(&self) -> Option<&Roster> {
        match self {
            Self::Saved => None,
            Self::Fixed(roster) | Self::Unproven(roster) => Some(roster),
        }
    }
}

/// This host's server, which can be absent, and can be restarted with another seat or [`TlsMode`].
pub(super) struct Server {
    pub(super) records: Records,
    pub(super) address: SocketAddr,
    /// The mode for the next start.
    pub(super) wanted_mode: Cell<TlsMode>,
    /// The handle of the running server.
    pub(super) history: watch::Sender<Option<HistoryHandle>>,
    files: EnsembleFiles,
    super_digest: String,
    password_mask: Arc<PasswordMask>,
    seat: watch::Sender<Option<Seat>>,
    running: Mutex<Option<Running>>,
}

struct Running {
    mode: TlsMode,
    founding: Option<Founding>,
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
    pub(super) fn new(
        records: Records,
        address: SocketAddr,
        mode: TlsMode,
        files: EnsembleFiles,
        super_digest: String,
        password_mask: PasswordMask,
    ) -> Self {
        let (history, seat, running) = Default::default();
        let (wanted_mode, password_mask) = (Cell::new(mode), Arc::new(password_mask));
        Self { records, address, wanted_mode, history, files, super_digest, password_mask, seat, running }
    }

    /// Returns the seat with which the server runs, or should run.
    pub(super) fn seat(&self) -> Option<Seat> {
        self.seat.borrow().clone()
    }

    /// Returns a receiver that is notified of each start and stop.
    pub(super) fn seats(&self) -> watch::Receiver<Option<Seat>> {
        self.seat.subscribe()
    }

    /// Returns whether the server needs a restart, because it runs in another mode than the wanted one, or because its last
    /// start has failed or was cancelled.
    pub(super) async fn is_outdated(&self) -> bool {
        let mode = self.running.lock().await.as_ref().map(|running| running.mode);
        self.seat.borrow().is_some() && mode != Some(self.wanted_mode.get())
    }

    /// Returns whether the server should run, but has stopped with a fatal error or could not start.
    pub(super) async fn has_failed(&self) -> bool {
        let is_down = self.running.lock().await.as_ref().is_none_or(|running| running.ended.is_finished());
        is_down && self.seat.borrow().is_some()
    }

    /// Completes when the other founders have reported that they have no data either.
    pub(super) async fn until_cloud_is_new(&self) {
        let founding = self.running.lock().await.as_ref().and_then(|running| running.founding.clone());
        match founding {
            Some(founding) => founding.may_found().await,
            None => pending().await,
        }
    }

    /// Stops the server, lets `prepare` change its files, and starts it with the seat that `prepare` returns. `prepare`
    /// gets the earlier seat, with which the server starts again if `prepare` fails. Client sessions survive.
    pub(super) async fn change(
        &self,
        prepare: impl FnOnce(Option<Seat>) -> Result<Option<Seat>, Failure>,
    ) -> Result<(), Failure> {
        let mut running = self.running.lock().await;
        if let Some(before) = running.take() {
            before.stop().await;
            self.history.send_replace(None);
            sleep(RESTART_PAUSE).await;
        }
        let (seat, prepared) = match prepare(self.seat()) {
            Ok(seat) => (seat, Ok(())),
            Err(failure) => (self.seat(), Err(failure)),
        };
        self.seat.send_replace(seat.clone());
        if let Some(seat) = &seat {
            *running = Some(self.start(seat).await?);
        }
        prepared
    }

    async fn start(&self, seat: &Seat) -> Result<Running, Failure> {
        let mode = self.wanted_mode.get();
        self.records.set_id(seat.id)?;
        let server = zabra_server::Server::start(self.config(seat, mode)?).await.map_err(Failure::local)?;
        self.history.send_replace(Some(server.history_handle()));
        let (founding, (end, stop_signal)) = (server.founding(), oneshot::channel());
        let ended = tokio::spawn(async move {
            if let Err(error) = server.run_until(async { drop(stop_signal.await) }).await {
                tracing::error!(
                    error = zabra_server::chain(&error),
                    "this host's ensemble server failed (the server that stores the cluster state)"
                );
            }
        });
        Ok(Running { mode, founding, end, ended })
    }

    /// Shuts the server down gracefully.
    pub(super) async fn stop(self) {
        if let Some(running) = self.running.into_inner() {
            running.stop().await;
        }
    }

    pub(super) fn config(&self, seat: &Seat, mode: TlsMode) -> Result<Config, Failure> {
        let escaped = |path: &Path| escape(&path.to_string_lossy());
        let is_unproven = matches!(seat.members, Members::Unproven(_));
        let mut text = String::from(
            "tickTime=1000\nsyncLimit=4\nmaxClientCnxns=0\nautopurge.purgeInterval=1\nadmin.enableServer=false\n\
             standaloneEnabled=false\n",
        );
        let mut set = |key: &str, value: &dyn std::fmt::Display| {
            writeln!(text, "{key}={value}").expect("writing to a String should not fail");
        };
        set("initLimit", &if is_unproven { FOUNDING_WAIT_S } else { 20 });
        set("dataDir", &escaped(self.records.path()));
        set("db.autocreate", &seat.may_create);
        set("diskReserveBytes", &DISK_RESERVE_BYTES);
        set("snapSizeLimitInKb", &LOG_KIB_MAX);
        set("reconfigEnabled", &(seat.members == Members::Saved));
        set("DigestAuthenticationProvider.superDigest", &self.super_digest);
        let accepts_plaintext = mode < TlsMode::Required;
        let port = if accepts_plaintext { "clientPort" } else { "secureClientPort" };
        set(port, &self.address.port());
        set(&format!("{port}Address"), &self.address.ip());
        set("client.portUnification", &accepts_plaintext);
        for (prefix, trusted) in
            [("ssl", &self.files.client_authorities), ("ssl.quorum", &self.files.authority)]
        {
            set(&format!("{prefix}.keyStore.location"), &escaped(&self.files.identity));
            set(&format!("{prefix}.trustStore.location"), &escaped(trusted));
            set(&format!("{prefix}.clientAuth"), &"need");
            set(&format!("{prefix}.hostnameVerification"), &false);
        }
        set("portUnification", &accepts_plaintext);
        set("sslQuorum", &(mode >= TlsMode::Used));
        let file = self.records.config_file();
        if let Some(fixed) = seat.members.fixed() {
            text += &roster::lines(&fixed.servers);
        } else {
            text += &self.records.member_lines()?.unwrap_or_default();
            // The server edits this file when the voters change.
            if !std::fs::read(&file).is_ok_and(|before| before == text.as_bytes()) {
                write_private(&file, &text)?;
            }
        }
        let loaded = Config::from_bytes(&file, text.as_bytes(), &Flags::default());
        let mut config = loaded.map_err(Failure::local)?.config;
        config.storage.purge.after_snapshots = true;
        config.quorum.guards_founding = is_unproven;
        // Records that go back without a recovery would start no new generation, so old grants would stay valid.
        config.quorum.waits_for_recovery = true;
        config.sessions.password_mask = Some(self.password_mask.clone());
        Ok(config)
    }
}
