//! Exports a storage pool's volumes and the template images that other hosts need over NBD, using
//! `qemu-storage-daemon`. The daemon keeps running when Corral exits, as do the VMs that depend on it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use corral_model::{DiskId, Epoch, HostId, TemplateId, WriteGrant};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Mutex;

use crate::error::Error;
use crate::storage::qmp::Qmp;

/// The NBD exports of this host. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Exports(Arc<Mutex<ExportBackend>>);

#[derive(Debug)]
enum ExportBackend {
    /// Tracks which volumes are exported without starting an NBD server, because simulated VMs need no disks.
    Simulated(BTreeSet<(DiskId, WriteGrant)>),
    /// QEMU's storage daemon.
    Daemon(Daemon),
}

#[derive(Debug)]
struct Daemon {
    directory: PathBuf,
    address: SocketAddr,
    qmp: Option<Qmp>,
}

/// Returns the NBD export name of a volume. The name includes the VM's epoch (start number) and the host that
/// may write to the volume, so a stale copy of the VM cannot connect.
pub(crate) fn volume_name(volume: DiskId, grant: WriteGrant) -> String {
    format!("{volume}@{grant}")
}

/// Returns the NBD export name of a template's image.
pub(crate) fn image_name(template: TemplateId) -> String {
    format!("image-{template}")
}

impl Exports {
    /// Creates simulated exports, which serve no data.
    pub fn simulated() -> Self {
        Self(Arc::new(Mutex::new(ExportBackend::Simulated(BTreeSet::new()))))
    }

    /// Creates exports that are served at `address`. The daemon is started on demand and has its control
    /// socket in `directory`.
    pub fn at(address: SocketAddr, directory: &Path) -> Self {
        let daemon = Daemon { directory: directory.into(), address, qmp: None };
        Self(Arc::new(Mutex::new(ExportBackend::Daemon(daemon))))
    }

    /// Returns the address at which other hosts reach these exports, or `None` if they are simulated.
    pub(crate) async fn address(&self) -> Option<SocketAddr> {
        match &*self.0.lock().await {
            ExportBackend::Simulated(_) => None,
            ExportBackend::Daemon(daemon) => Some(daemon.address),
        }
    }

    /// Returns the volumes that are currently exported over NBD, each with the host and VM epoch that may
    /// write to it.
    pub(crate) async fn open_volumes(&self) -> Result<BTreeSet<(DiskId, WriteGrant)>, Error> {
        match &mut *self.0.lock().await {
            ExportBackend::Simulated(open) => Ok(open.clone()),
            ExportBackend::Daemon(daemon) => {
                Ok(daemon.ids().await?.iter().filter_map(|id| parse_export_id(id)).collect())
            }
        }
    }

    /// Exports a volume over NBD, writable only by the host and VM epoch named in `grant`.
    pub(crate) async fn open(&self, volume: DiskId, grant: WriteGrant, disk: &Path) -> Result<(), Error> {
        match &mut *self.0.lock().await {
            ExportBackend::Simulated(open) => {
                open.insert((volume, grant));
                Ok(())
            }
            ExportBackend::Daemon(daemon) => {
                let export =
                    Export { id: id(volume, grant), name: volume_name(volume, grant), is_writable: true };
                daemon.export(&node(volume.as_bytes()), disk, export).await
            }
        }
    }

    /// Removes the volume's NBD export for the host and VM epoch in `grant`, and disconnects its client. On
    /// return, none of that client's requests are in flight.
    pub(crate) async fn close(&self, volume: DiskId, grant: WriteGrant) -> Result<(), Error> {
        match &mut *self.0.lock().await {
            ExportBackend::Simulated(open) => {
                open.remove(&(volume, grant));
                Ok(())
            }
            ExportBackend::Daemon(daemon) => daemon.close(&node(volume.as_bytes()), &id(volume, grant)).await,
        }
    }

    /// Makes `qemu-storage-daemon` close a volume's file. Otherwise the daemon would keep using the old file
    /// after it is replaced. Fails while the volume is exported.
    pub(crate) async fn release(&self, volume: DiskId) -> Result<(), Error> {
        let ExportBackend::Daemon(daemon) = &mut *self.0.lock().await else { return Ok(()) };
        let node = node(volume.as_bytes());
        if daemon.has_node(&node).await? {
            daemon.run("blockdev-del", json!({ "node-name": node })).await?;
        }
        Ok(())
    }

    /// Exports the given template images read-only over NBD, so that other hosts can copy them, and stops
    /// exporting all other images.
    pub(crate) async fn share_images(&self, images: &[(TemplateId, PathBuf)]) -> Result<(), Error> {
        let ExportBackend::Daemon(daemon) = &mut *self.0.lock().await else { return Ok(()) };
        if images.is_empty() && !daemon.is_running().await {
            return Ok(());
        }
        let id = |template: &TemplateId| format!("image-{template}");
        let shared = daemon.ids().await?;
        let wanted: BTreeSet<_> = images.iter().map(|(template, _)| id(template)).collect();
        for gone in shared.iter().filter(|id| id.starts_with("image-") && !wanted.contains(*id)) {
            let template: Option<TemplateId> = gone.strip_prefix("image-").and_then(|id| id.parse().ok());
            let node = template.map(|template| node(template.as_bytes()));
            daemon.close(&node.unwrap_or_default(), gone).await?;
        }
        for (template, file) in images.iter().filter(|(template, _)| !shared.contains(&id(template))) {
            let export = Export { id: id(template), name: image_name(*template), is_writable: false };
            daemon.export(&node(template.as_bytes()), file, export).await?;
        }
        Ok(())
    }
}

struct Export {
    id: String,
    name: String,
    is_writable: bool,
}

impl Daemon {
    fn socket(&self) -> PathBuf {
        self.directory.join("exports.sock")
    }

    /// Whether the daemon is already running.
    async fn is_running(&mut self) -> bool {
        self.qmp.is_some() || tokio::net::UnixStream::connect(self.socket()).await.is_ok()
    }

    /// Runs a QMP command, starting the daemon if necessary.
    async fn run(&mut self, command: &str, arguments: Value) -> Result<Value, Error> {
        let result = self.connected().await?.run(command, arguments).await;
        if result.is_err() {
            // The connection may be broken, so reconnect next time.
            self.qmp = None;
        }
        result
    }

    async fn connected(&mut self) -> Result<&mut Qmp, Error> {
        if self.qmp.is_none() {
            let socket = self.socket();
            let is_refused = match tokio::net::UnixStream::connect(&socket).await {
                Ok(_) => false,
                // Start a daemon only if nothing listens on the socket. An unresponsive daemon still holds
                // its disks.
                Err(error) => {
                    use std::io::ErrorKind::{ConnectionRefused, NotFound};
                    if !matches!(error.kind(), ConnectionRefused | NotFound) {
                        return Err(Error::file("connecting to", socket)(error));
                    }
                    true
                }
            };
            if is_refused {
                self.start().await?;
            }
            self.check_address()?;
            self.qmp = Some(Qmp::connect(&socket).await?);
        }
        Ok(self.qmp.as_mut().expect("the QMP connection should have just been opened"))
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
                    self.directory.join("exports.pid").display()
                ),
            }),
            _ => Ok(()),
        }
    }

    async fn start(&self) -> Result<(), Error> {
        let file = self.address_file();
        std::fs::write(&file, self.address.to_string()).map_err(Error::file("writing", file))?;
        let failed = |reason| Error::Program { program: "qemu-storage-daemon", reason };
        let (host, port) = (self.address.ip(), self.address.port());
        let server = format!("addr.type=inet,addr.host={host},addr.port={port},max-connections=0");
        let socket = self.socket().to_string_lossy().replace(',', ",,");
        let mut daemon = Command::new("qemu-storage-daemon");
        daemon.arg("--daemonize").arg("--pidfile").arg(self.directory.join("exports.pid"));
        daemon.args(["--nbd-server", &server]);
        daemon.args(["--chardev", &format!("socket,id=control,path={socket},server=on,wait=off")]);
        daemon.args(["--monitor", "chardev=control"]).stdin(Stdio::null()).stdout(Stdio::null());
        // Use a separate process group, so that signals that stop Corral do not reach the daemon.
        daemon.process_group(0);
        let output = daemon.output().await.map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        Ok(())
    }

    async fn ids(&mut self) -> Result<BTreeSet<String>, Error> {
        let exports = self.run("query-block-exports", json!({})).await?;
        let ids = exports.as_array().into_iter().flatten().filter_map(|export| export["id"].as_str());
        Ok(ids.map(str::to_owned).collect())
    }

    async fn has_node(&mut self, node: &str) -> Result<bool, Error> {
        let nodes = self.run("query-named-block-nodes", json!({ "flat": true })).await?;
        Ok(nodes.as_array().into_iter().flatten().any(|known| known["node-name"] == node))
    }

    async fn export(&mut self, node: &str, disk: &Path, export: Export) -> Result<(), Error> {
        if !self.has_node(node).await? {
            let file = json!({ "driver": "file", "filename": disk });
            let disk = json!({
                "driver": "qcow2", "node-name": node, "file": file, "discard": "unmap",
                "read-only": !export.is_writable,
            });
            self.run("blockdev-add", disk).await?;
        }
        let export = json!({
            "type": "nbd", "id": export.id, "node-name": node, "name": export.name, "writable": export.is_writable,
        });
        self.run("block-export-add", export).await.map(drop)
    }

    async fn close(&mut self, node: &str, id: &str) -> Result<(), Error> {
        self.run("block-export-del", json!({ "id": id, "mode": "hard" })).await?;
        // The QMP response arrives while client requests may still be running, so wait for the event that is
        // sent after they have finished.
        let closed = self.connected().await?.await_event("BLOCK_EXPORT_DELETED", id).await;
        if closed.is_err() {
            self.qmp = None;
            return closed;
        }
        // This fails harmlessly while another export uses the block node.
        let _ = self.connected().await?.run("blockdev-del", json!({ "node-name": node })).await;
        Ok(())
    }
}

/// Returns the daemon's block node name for a disk. Node names have at most 31 characters.
fn node(id: &[u8; 16]) -> String {
    id[..15].iter().fold("n".into(), |name, byte| format!("{name}{byte:02x}"))
}

/// Returns the id that `qemu-storage-daemon` uses for a volume's export. The id encodes the volume id and the
/// permitted writer (a host and a VM epoch).
fn id(volume: DiskId, grant: WriteGrant) -> String {
    let host = grant.host.map(|host| host.to_string()).unwrap_or_default();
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
        assert_eq!(node(VOLUME.as_bytes()).len(), 31);
    }

    /// Whether `qemu-img` can open the export with this name.
    async fn export_exists(address: SocketAddr, name: &str) -> bool {
        let mut info = Command::new("qemu-img");
        info.args(["info", &format!("nbd://{address}/{name}")]).output().await.unwrap().status.success()
    }

    /// Checks with the real `qemu-storage-daemon` that a volume is exported to only one VM instance (epoch)
    /// at a time.
    #[tokio::test]
    #[ignore = "needs qemu-img and qemu-storage-daemon"]
    async fn volume_is_exported_for_only_one_fencing_epoch_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let disk = directory.path().join("disk.qcow2");
        let mut create = Command::new("qemu-img");
        let create = create.args(["create", "-q", "-f", "qcow2"]).arg(&disk).arg("1M").status().await;
        assert!(create.unwrap().success());
        let address = SocketAddr::from(([127, 0, 0, 1], zabra_testkit::free_port().unwrap()));
        let exports = Exports::at(address, directory.path());
        exports.open(VOLUME, grant(1), &disk).await.unwrap();
        assert!(export_exists(address, &volume_name(VOLUME, grant(1))).await);
        exports.close(VOLUME, grant(1)).await.unwrap();
        exports.open(VOLUME, grant(2), &disk).await.unwrap();
        assert!(!export_exists(address, &volume_name(VOLUME, grant(1))).await);
        assert!(export_exists(address, &volume_name(VOLUME, grant(2))).await);
        // A new process finds the exports that this one left open.
        drop(exports);
        let exports = Exports::at(address, directory.path());
        assert_eq!(exports.open_volumes().await.unwrap(), BTreeSet::from([(VOLUME, grant(2))]));
        let id = std::fs::read_to_string(directory.path().join("exports.pid")).unwrap();
        zabra_testkit::signal(id.trim().parse().unwrap(), "TERM").unwrap();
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
