//! Exports a storage pool's volumes and the template images that other hosts need over NBD, using
//! `qemu-storage-daemon`. The daemon keeps running when Corral exits, as do the VMs that depend on it.

mod bitmaps;
mod copies;
mod gate;
mod stray;
mod watchdog;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corral_model::{DiskId, Epoch, HostId, TemplateId, WriteGrant, hex};
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) use self::copies::{BackupJob, BackupState, Offer, Owner};
use self::watchdog::Watchdog;
use crate::error::Error;
use crate::shared::process;
use crate::storage::backends::export_names::{image_name, volume_name, with_token};
use crate::storage::backends::storage_host::qmp::{EXPORT_DELETED, Nodes, Qmp};

/// How long to wait for room in the backlog of the daemon's control socket.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the daemon to close its files and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Linux's number for the type of a tmpfs file system.
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// The names of the daemon's control socket and of the file with its process ID.
const SOCKET_FILE: &str = "exports.sock";
const PID_FILE: &str = "exports.pid";

/// The file with the random value from which the tokens of the tasks' exports follow.
const SECRET_FILE: &str = "exports.secret";

/// The moment at which the daemon makes a guest's writes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CacheMode {
    /// Before it acknowledges each write. The guest can continue after a crash of the daemon or of this host.
    WriteThrough,
    /// When the guest flushes. The guest cannot tell that a crash has lost cached writes, so the caller must never
    /// open the export again for the same grant.
    WriteBack,
}

/// The NBD exports of this host. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Exports {
    daemon: Arc<Mutex<Daemon>>,
    /// A copy of the address, so that reading it never waits for a hung daemon.
    address: Option<SocketAddr>,
}

#[derive(Debug)]
struct Daemon {
    directory: PathBuf,
    address: SocketAddr,
    qmp: Option<Qmp>,
    /// Whether `qmp` is the only way to reach the daemon.
    is_private: bool,
    /// Whether a new daemon gets a gate.
    wants_gate: bool,
    watchdog: Watchdog,
}

impl Exports {
    /// Creates exports that are served at `address`. The daemon is started on demand and has its control
    /// socket in `directory`. The executable must call [`run_nbd_proxy`](crate::run_nbd_proxy).
    pub fn behind_gate(address: SocketAddr, directory: &Path) -> Self {
        Self::of(Daemon { wants_gate: true, ..Daemon::new(address, directory) })
    }

    /// Like [`behind_gate`](Self::behind_gate), for a test executable, which cannot run a gate.
    #[cfg(test)]
    pub(crate) fn at(address: SocketAddr, directory: &Path) -> Self {
        Self::of(Daemon::new(address, directory))
    }

    /// Takes over the connection to a daemon that has neither a control socket nor an NBD server.
    pub(in crate::storage) fn private(qmp: Qmp) -> Self {
        Self::of(Daemon {
            qmp: Some(qmp),
            is_private: true,
            ..Daemon::new(([0; 4], 0).into(), Path::new(""))
        })
    }

    fn of(daemon: Daemon) -> Self {
        Self { address: (!daemon.is_private).then_some(daemon.address), daemon: Arc::new(Mutex::new(daemon)) }
    }

    /// Stops the daemon of the data directory `directory`, if it runs. No VM may be using its disks, and Corral
    /// must have stopped.
    ///
    /// # Errors
    /// The daemon does not respond or does not exit.
    pub async fn stop_daemon(directory: &Path) -> Result<(), Error> {
        let (socket, pid_file) = (directory.join(SOCKET_FILE), directory.join(PID_FILE));
        let stream = match UnixStream::connect(&socket).await {
            Err(error) if is_absent(&error) || !pid_file.exists() => return Ok(()),
            stream => stream.map_err(Error::file("connecting to", &socket))?,
        };
        // The daemon may close the connection before it has responded.
        let mut qmp = Qmp::negotiate(stream).await?;
        let _ = qmp.run("quit", json!({})).await;
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while pid_file.exists() {
            if Instant::now() > deadline {
                let reason = format!("the process whose id is in {} did not exit", pid_file.display());
                return Err(Error::Program { program: "qemu-storage-daemon", reason });
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Returns the address at which other hosts reach these exports, or `None` if the daemon is private.
    pub(crate) const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Returns the volumes that are currently exported over NBD, each with the host and VM epoch that may
    /// write to it.
    pub(crate) async fn open_volumes(&self) -> Result<BTreeSet<(DiskId, WriteGrant)>, Error> {
        Ok(self.daemon.lock().await.ids().await?.iter().filter_map(|id| parse_export_id(id)).collect())
    }

    /// Exports a volume over NBD, writable only by the host and VM epoch named in `grant`, and only with `token`.
    pub(crate) async fn open(
        &self,
        volume: DiskId,
        (grant, token): (WriteGrant, Option<&str>),
        disk: &Path,
        mode: CacheMode,
    ) -> Result<(), Error> {
        let mut daemon = self.daemon.lock().await;
        let name = with_token(&volume_name(volume, grant), token);
        let export = Export { id: id(volume, grant), name, writes: Some(mode) };
        // A backup admits no new writer, and a VM's start must not wait for a snapshot.
        daemon.cancel_backup(volume).await?;
        daemon.export(volume.as_bytes(), disk, export).await
    }

    /// Removes the volume's NBD export for the host and VM epoch in `grant`, and disconnects its client. On
    /// return, none of that client's requests are in flight.
    pub(crate) async fn close(&self, volume: DiskId, grant: WriteGrant) -> Result<(), Error> {
        self.daemon.lock().await.close(&id(volume, grant)).await
    }

    /// Makes `qemu-storage-daemon` close a volume's file. Otherwise the daemon would keep using the old file
    /// after it is replaced. Fails while the volume is exported.
    pub(crate) async fn release(&self, volume: DiskId) -> Result<(), Error> {
        self.with_daemon(move |daemon| {
            Box::pin(async move {
                let node = daemon.node(volume.as_bytes()).await?.0;
                daemon.delete_node(&node).await
            })
        })
        .await
    }

    /// Exports the given template images read-only over NBD, so that other hosts can copy them, and stops
    /// exporting all other images.
    pub(crate) async fn share_images(&self, images: &[(TemplateId, PathBuf)]) -> Result<(), Error> {
        let images = images.to_vec();
        self.with_daemon(move |daemon| Box::pin(daemon.share_images(images))).await
    }

    /// Runs `operation` on the daemon. An operation
    /// that has begun is completed even if this future is dropped. Otherwise the next command would read the
    /// response to an abandoned one.
    async fn with_daemon<T: Send + 'static>(
        &self,
        operation: impl for<'a> FnOnce(&'a mut Daemon) -> ExportFuture<'a, T> + Send + 'static,
    ) -> Result<T, Error> {
        let mut daemon = self.daemon.clone().lock_owned().await;
        let operation = tokio::spawn(async move { operation(&mut daemon).await });
        operation
            .await
            .map_err(|error| Error::Program { program: "qemu-storage-daemon", reason: error.to_string() })?
    }
}

type ExportFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

struct Export {
    id: String,
    name: String,
    /// `None` for a read-only export.
    writes: Option<CacheMode>,
}

impl Daemon {
    fn new(address: SocketAddr, directory: &Path) -> Self {
        let (qmp, is_private, wants_gate, watchdog) = Default::default();
        Self { directory: directory.into(), address, qmp, is_private, wants_gate, watchdog }
    }

    fn socket(&self) -> PathBuf {
        self.directory.join(SOCKET_FILE)
    }

    /// Whether the daemon is already running.
    async fn is_running(&mut self) -> bool {
        self.qmp.is_some() || !self.dial().await.is_err_and(|error| is_absent(&error))
    }

    /// Connects to the control socket. Its backlog is so short that a busy daemon refuses connections.
    async fn dial(&self) -> io::Result<UnixStream> {
        let deadline = Instant::now() + BACKLOG_TIMEOUT;
        loop {
            match UnixStream::connect(self.socket()).await {
                Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < deadline => {
                    sleep(Duration::from_millis(10)).await;
                }
                stream => return stream,
            }
        }
    }

    /// Runs a QMP command, starting the daemon if necessary.
    async fn run(&mut self, command: &str, arguments: Value) -> Result<Value, Error> {
        self.connected().await?;
        let request = self.begin_request();
        let result = self.connected().await?.run(command, arguments).await;
        self.end_request(request, result.is_ok()).await;
        if result.is_err() && !self.is_private {
            // The connection may be broken, so reconnect next time.
            self.qmp = None;
        }
        result
    }

    async fn connected(&mut self) -> Result<&mut Qmp, Error> {
        if self.qmp.is_none() {
            self.check_exited()?;
            let request = self.begin_request();
            let connected = self.connect().await;
            self.end_request(request, self.qmp.is_some()).await;
            connected?;
        }
        Ok(self.qmp.as_mut().expect("the QMP connection should have just been opened"))
    }

    async fn connect(&mut self) -> Result<(), Error> {
        let stream = match self.dial().await {
            // Start a daemon only if nothing listens on the socket. An unresponsive daemon still holds
            // its disks.
            Err(error) if is_absent(&error) => {
                match self.start().await {
                    Err(_) if stray::end(&self.directory.join(PID_FILE)).await? => self.start().await?,
                    started => started?,
                }
                self.dial().await
            }
            stream => stream,
        };
        let stream = stream.map_err(Error::file("connecting to", self.socket()))?;
        self.check_address()?;
        self.qmp = Some(Qmp::negotiate(stream).await?);
        self.keep_gate()
    }

    /// Returns the file that records the daemon's listen address across restarts of Corral.
    fn address_file(&self) -> PathBuf {
        self.directory.join("exports.address")
    }

    /// Fails if the running daemon listens on a different address than the one advertised to other hosts.
    fn check_address(&self) -> Result<(), Error> {
        match std::fs::read_to_string(self.address_file()) {
            Ok(listens) if listens != self.address.to_string() => Err(Error::Program {
                program: "qemu-storage-daemon",
                reason: format!(
                    "the daemon listens on {listens}, not on {}. Start Corral with its previous address, or stop the VMs whose \
                     disks are on this host and kill the process whose id is in {}",
                    self.address,
                    self.directory.join(PID_FILE).display()
                ),
            }),
            _ => Ok(()),
        }
    }

    async fn start(&self) -> Result<(), Error> {
        let file = self.address_file();
        std::fs::write(&file, self.address.to_string()).map_err(Error::file("writing", file))?;
        let secret = self.directory.join(SECRET_FILE);
        if !secret.exists() {
            // A full file system must not keep the daemon from serving its disks.
            if let Err(error) =
                crate::storage::backends::local::disks::replace(&secret, &uuid::Uuid::new_v4().as_bytes()[..])
            {
                tracing::warn!(%error, "cannot write {}, so shared disks get no tokens", secret.display());
            }
        }
        let failed = |reason| Error::Program { program: "qemu-storage-daemon", reason };
        let escaped = |path: PathBuf| path.to_string_lossy().replace(',', ",,");
        let listener = if self.wants_gate {
            self.await_port().await?;
            format!("unix,addr.path={}", escaped(self.nbd_socket()))
        } else {
            format!("inet,addr.host={},addr.port={}", self.address.ip(), self.address.port())
        };
        let (server, socket) = (format!("addr.type={listener},max-connections=0"), escaped(self.socket()));
        let mut daemon = process::command("qemu-storage-daemon");
        daemon.arg("--daemonize").arg("--pidfile").arg(self.directory.join(PID_FILE));
        daemon.args(["--nbd-server", &server]);
        daemon.args(["--chardev", &format!("socket,id=control,path={socket},server=on,wait=off")]);
        daemon.args(["--monitor", "chardev=control"]).kill_on_drop(false);
        // Use a separate process group, so that signals that stop Corral do not reach the daemon.
        daemon.process_group(0);
        let output =
            process::output(&mut daemon, Duration::MAX).await.map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        Ok(())
    }

    async fn ids(&mut self) -> Result<BTreeSet<String>, Error> {
        let exports = self.run("query-block-exports", json!({})).await?;
        self.keep_gate()?;
        let ids = exports.as_array().into_iter().flatten().filter_map(|export| export["id"].as_str());
        Ok(ids.map(str::to_owned).collect())
    }

    async fn share_images(&mut self, images: Vec<(TemplateId, PathBuf)>) -> Result<(), Error> {
        if images.is_empty() && !self.is_running().await {
            return Ok(());
        }
        let ids = self.ids().await?;
        let shared: BTreeSet<TemplateId> =
            ids.iter().filter_map(|id| id.strip_prefix("image-")?.parse().ok()).collect();
        for gone in shared.iter().filter(|shared| images.iter().all(|(template, _)| template != *shared)) {
            self.close(&image_name(*gone)).await?;
        }
        for (template, file) in images.iter().filter(|(template, _)| !shared.contains(template)) {
            let export = Export { id: image_name(*template), name: image_name(*template), writes: None };
            self.export(template.as_bytes(), file, export).await?;
        }
        Ok(())
    }

    async fn nodes(&mut self) -> Result<&Nodes, Error> {
        if self.qmp.as_ref().and_then(Qmp::known_nodes).is_none() {
            self.run("query-named-block-nodes", json!({ "flat": true })).await?;
        }
        let nodes = self.qmp.as_ref().and_then(Qmp::known_nodes);
        nodes.ok_or_else(|| Error::Storage("the connection to qemu-storage-daemon was lost".into()))
    }

    async fn has_node(&mut self, node: &str) -> Result<bool, Error> {
        Ok(self.nodes().await?.contains_key(node))
    }

    /// Returns the name of the block node for a disk or image, and whether the node exists.
    async fn node(&mut self, id: &[u8; 16]) -> Result<(String, bool), Error> {
        Ok(choose_node(self.nodes().await?, id))
    }

    /// Opens the file of a disk or image unless it is open, and returns the name of its block node.
    async fn open_node(&mut self, id: &[u8; 16], file: &Path, is_writable: bool) -> Result<String, Error> {
        self.open_node_with(id, file, is_writable, json!({})).await
    }

    /// Like [`open_node`](Self::open_node), with `options` for QEMU's `file` driver. They do not apply to a backing
    /// file, so the disks of one template share its pages in memory.
    async fn open_node_with(
        &mut self,
        id: &[u8; 16],
        file: &Path,
        is_writable: bool,
        mut options: Value,
    ) -> Result<String, Error> {
        let (node, exists) = self.node(id).await?;
        if !exists {
            let format = crate::storage::backends::local::disks::stored_format(file);
            (options["driver"], options["filename"]) = (json!("file"), json!(file));
            let mut disk = json!({
                "driver": format, "node-name": node, "file": options, "discard": "unmap", "read-only": !is_writable,
            });
            if format == "qcow2" {
                disk["backing"] = crate::confinement::qcow2_header::backing_option(file)?;
            }
            self.run("blockdev-add", disk).await?;
        }
        Ok(node)
    }

    /// Opens a disk whose writes are synced one by one. The page cache would only slow them down.
    async fn open_uncached(&mut self, id: &[u8; 16], file: &Path) -> Result<String, Error> {
        // The kernel may forbid io_uring, and the file system may lack direct I/O.
        // On tmpfs, QEMU 7.2 can hang when it opens a disk with io_uring.
        let is_in_memory = rustix::fs::statfs(file).is_ok_and(|about| about.f_type == TMPFS_MAGIC);
        for aio in ["io_uring", "threads"].into_iter().skip(is_in_memory.into()) {
            match self
                .open_node_with(id, file, true, json!({ "cache": { "direct": true }, "aio": aio }))
                .await
            {
                // A daemon that does not respond would only time out again.
                Err(error) if error.to_string().contains("blockdev-add: ") => {
                    tracing::debug!(%error, aio, file = %file.display(), "cannot open a disk for direct I/O");
                }
                result => return result,
            }
        }
        self.open_node(id, file, true).await
    }

    /// Closes a block node if it exists. Fails while an export or job uses the node.
    async fn delete_node(&mut self, node: &str) -> Result<(), Error> {
        if self.has_node(node).await? {
            self.run("blockdev-del", json!({ "node-name": node })).await?;
        }
        Ok(())
    }

    async fn export(&mut self, id: &[u8; 16], file: &Path, export: Export) -> Result<(), Error> {
        let node = match export.writes {
            Some(CacheMode::WriteThrough) => self.open_uncached(id, file).await?,
            writes => self.open_node(id, file, writes.is_some()).await?,
        };
        let export = json!({
            "type": "nbd", "id": export.id, "node-name": node, "name": export.name, "writable": export.writes.is_some(),
            "writethrough": export.writes != Some(CacheMode::WriteBack),
        });
        self.run("block-export-add", export).await.map(drop)
    }

    async fn close(&mut self, id: &str) -> Result<(), Error> {
        // QEMU cannot list its nodes while one of them has a corrupt image, and only closing that one ends this.
        let exports = self.run("query-block-exports", json!({})).await?;
        let export = exports.as_array().into_iter().flatten().find(|export| export["id"] == id);
        let node = export.map_or_default(|export| export["node-name"].clone());
        self.run("block-export-del", json!({ "id": id, "mode": "hard" })).await?;
        // The QMP response arrives while client requests may still be running, so wait for the event that is
        // sent after they have finished.
        let closed = self.connected().await?.await_event(EXPORT_DELETED, id).await;
        if closed.is_err() {
            self.qmp = None;
            return closed;
        }
        // This fails harmlessly while another export uses the block node.
        let _ = self.connected().await?.run("blockdev-del", json!({ "node-name": node })).await;
        Ok(())
    }
}

/// Returns whether a connection failed because no daemon is running.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound)
}

/// Returns the name of the block node for a disk or image, and whether it is among `nodes`.
///
/// Node names have at most 31 characters. The usual name, which earlier releases use too, therefore leaves out
/// the last byte of the id. If that name belongs to another file, the whole id is encoded instead.
fn choose_node(nodes: &Nodes, id: &[u8; 16]) -> (String, bool) {
    let usual = format!("n{}", hex(&id[..15]));
    let (whole, own_file) = (encode_id("w", id), format!("{}.", DiskId::from_bytes(*id)));
    let is_taken = nodes.get(&usual).is_some_and(|file| !file.contains(&own_file));
    let name = if is_taken || nodes.contains_key(&whole) { whole } else { usual };
    let exists = nodes.contains_key(&name);
    (name, exists)
}

/// Returns a name for a block node that consists of `prefix` and a whole id.
fn encode_id(prefix: &str, id: &[u8; 16]) -> String {
    format!("{prefix}{}", URL_SAFE_NO_PAD.encode(id))
}

fn decode_id(prefix: &str, name: &str) -> Option<[u8; 16]> {
    URL_SAFE_NO_PAD.decode(name.strip_prefix(prefix)?).ok()?.try_into().ok()
}

/// Returns the id that `qemu-storage-daemon` uses for a volume's export. The id encodes the volume id and the
/// permitted writer (a host and a VM epoch).
fn id(volume: DiskId, grant: WriteGrant) -> String {
    let host = grant.host.map_or_default(|host| host.to_string());
    format!("v{volume}.{}.{host}", grant.epoch)
}

fn parse_export_id(id: &str) -> Option<(DiskId, WriteGrant)> {
    let mut parts = id.strip_prefix('v')?.split('.');
    let (volume, epoch, host) = (parts.next()?, parts.next()?, parts.next()?);
    let host: HostId = host.parse().ok()?;
    Some((volume.parse().ok()?, WriteGrant { epoch: Epoch(epoch.parse().ok()?), host: Some(host) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOLUME: DiskId = DiskId::from_bytes([0xab; 16]);

    fn grant(epoch: u64) -> WriteGrant {
        WriteGrant { epoch: Epoch(epoch), host: Some(HostId::from_bytes([3; 16])) }
    }

    #[test]
    fn volume_export_id_round_trips() {
        assert_eq!(parse_export_id(&id(VOLUME, grant(7))), Some((VOLUME, grant(7))));
        assert_eq!(parse_export_id("image-x"), None);
    }

    #[test]
    fn disks_whose_ids_differ_only_in_the_last_byte_get_different_block_nodes() {
        let (first, mut second) = (*VOLUME.as_bytes(), *VOLUME.as_bytes());
        second[15] ^= 1;
        let mut nodes = Nodes::new();
        let names = [first, second].map(|id| {
            let (name, exists) = choose_node(&nodes, &id);
            assert!(!exists && name.len() <= 31);
            nodes.insert(name.clone(), format!("/volumes/{}.qcow2", DiskId::from_bytes(id)));
            name
        });
        assert_eq!(choose_node(&nodes, &first), (names[0].clone(), true));
        nodes.remove(&names[0]);
        assert_eq!(choose_node(&nodes, &second), (names[1].clone(), true));
        assert_eq!(decode_id("w", &names[1]), Some(second));
    }

    #[test]
    fn node_of_an_iso_is_found() {
        let name = choose_node(&Nodes::new(), VOLUME.as_bytes()).0;
        let nodes = Nodes::from([(name.clone(), format!("/images/{VOLUME}.iso"))]);
        assert_eq!(choose_node(&nodes, VOLUME.as_bytes()), (name, true));
    }

    #[tokio::test]
    #[ignore = "needs qemu-img and qemu-storage-daemon"]
    async fn corrupt_volume_can_be_closed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = directory.path().join(format!("{VOLUME}.qcow2"));
        let mut create = process::command("qemu-img");
        let create = create.args(["create", "-q", "-f", "qcow2"]).arg(&disk).arg("1M").status().await;
        assert!(create.unwrap().success());
        // The first entry of the L1 table gets an unaligned offset.
        let mut image = std::fs::read(&disk).unwrap();
        let table = u64::from_be_bytes(image[40..48].try_into().unwrap()) as usize;
        image[table..table + 8].copy_from_slice(&0x8000_0000_0005_0200_u64.to_be_bytes());
        std::fs::write(&disk, image).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], zabra_testkit::free_port().unwrap()));
        let exports = Exports::at(address, directory.path());
        exports.open(VOLUME, (grant(1), None), &disk, CacheMode::WriteBack).await.unwrap();
        let mut read = process::command("qemu-img");
        read.args(["convert", "-f", "raw", &format!("nbd://{address}/{}", volume_name(VOLUME, grant(1)))]);
        assert!(!read.arg(directory.path().join("copy")).output().await.unwrap().status.success());

        drop(exports);
        let exports = Exports::at(address, directory.path());
        let closed = exports.close(VOLUME, grant(1)).await;
        let nodes = exports.daemon.lock().await.nodes().await.map(Nodes::len);
        drop(exports);
        Exports::stop_daemon(directory.path()).await.unwrap();
        assert_eq!((closed.unwrap(), nodes.unwrap()), ((), 0));
    }

    /// Whether `qemu-img` can open the export with this name.
    async fn export_exists(address: SocketAddr, name: &str) -> bool {
        let mut info = process::command("qemu-img");
        info.args(["info", &format!("nbd://{address}/{name}")]).output().await.unwrap().status.success()
    }

    /// Checks with the real `qemu-storage-daemon` that a volume is exported to only one VM instance (epoch)
    /// at a time.
    #[tokio::test]
    #[ignore = "needs qemu-img and qemu-storage-daemon"]
    async fn volume_is_exported_for_only_one_fencing_epoch_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let disk = directory.path().join(format!("{VOLUME}.qcow2"));
        let mut create = process::command("qemu-img");
        let create = create.args(["create", "-q", "-f", "qcow2"]).arg(&disk).arg("1M").status().await;
        assert!(create.unwrap().success());
        let address = SocketAddr::from(([127, 0, 0, 1], zabra_testkit::free_port().unwrap()));
        let exports = Exports::at(address, directory.path());
        exports.open(VOLUME, (grant(1), None), &disk, CacheMode::WriteThrough).await.unwrap();
        assert!(export_exists(address, &volume_name(VOLUME, grant(1))).await);
        exports.close(VOLUME, grant(1)).await.unwrap();
        exports.open(VOLUME, (grant(2), None), &disk, CacheMode::WriteBack).await.unwrap();
        assert!(!export_exists(address, &volume_name(VOLUME, grant(1))).await);
        assert!(export_exists(address, &volume_name(VOLUME, grant(2))).await);
        let followed = exports.daemon.lock().await.nodes().await.unwrap().clone();
        // A new process finds the exports that this one left open.
        drop(exports);
        let exports = Exports::at(address, directory.path());
        assert_eq!((followed.len(), exports.daemon.lock().await.nodes().await.unwrap()), (1, &followed));
        assert_eq!(exports.open_volumes().await.unwrap(), BTreeSet::from([(VOLUME, grant(2))]));
        drop(exports);
        Exports::stop_daemon(directory.path()).await.unwrap();
        assert!(!export_exists(address, &volume_name(VOLUME, grant(2))).await);
        Exports::stop_daemon(directory.path()).await.unwrap();
    }

    #[tokio::test]
    async fn storage_daemon_listening_on_an_outdated_address_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let _daemon = std::os::unix::net::UnixListener::bind(directory.path().join("exports.sock")).unwrap();
        std::fs::write(directory.path().join("exports.address"), "127.0.0.2:8094").unwrap();
        let exports = Exports::at("127.0.0.1:8094".parse().unwrap(), directory.path());
        let refusal = exports.open_volumes().await.unwrap_err().to_string();
        assert!(
            refusal.contains("listens on 127.0.0.2:8094") && refusal.contains("exports.pid"),
            "{refusal}"
        );
    }
}
