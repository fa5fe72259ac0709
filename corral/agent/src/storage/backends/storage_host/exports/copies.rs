//! The work that `qemu-storage-daemon` does for storage tasks: read-only exports, and backups of disks that
//! are in use.
//!
//! The name of each block node, export and job encodes the id of its task or disk. The daemon outlives Corral,
//! so the next process can tell from these names what has been left behind.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corral_model::{DiskId, SharedExport, TaskId};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};

use super::{Daemon, Exports, SECRET_FILE, decode_id, encode_id};
use crate::error::Error;
use crate::storage::sandbox::{self, Access, Program, Sandbox};

/// How long a cancelled backup job may take to end.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);

/// The prefix in the names of a backup's job and target node.
const BACKUP: &str = "b";

/// The agent that a task belongs to. A host and a storage host in one process share the daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Host,
    Pool,
}

impl Owner {
    const fn prefix(self) -> &'static str {
        match self {
            Self::Host => "th",
            Self::Pool => "tp",
        }
    }

    /// Returns the name of a task's block node, which is also the id of its export.
    fn node(self, task: TaskId) -> String {
        encode_id(self.prefix(), task.as_bytes())
    }
}

/// The bytes that an export of a qcow2 file serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offer {
    /// The disk's contents, as a guest sees them.
    Contents,
    /// The qcow2 file itself.
    File,
}

/// The copy of a disk whose target has been prepared.
#[derive(Debug)]
pub(crate) struct BackupJob {
    pub(crate) disk: DiskId,
    pub(crate) file: PathBuf,
    /// The dirty bitmap whose clusters are copied, or `None` to copy the whole disk.
    pub(crate) since: Option<String>,
}

/// The state of a backup job that has not failed. Amounts are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BackupState {
    Running { done: u64, total: u64 },
    Completed { total: u64 },
}

impl Exports {
    /// Exports a qcow2 file read-only for a task, unless it is exported.
    pub(crate) async fn offer(
        &self,
        owner: Owner,
        task: TaskId,
        file: &Path,
        offer: Offer,
    ) -> Result<SharedExport, Error> {
        let node = owner.node(task);
        let driver = if offer == Offer::File { "raw" } else { "qcow2" };
        let mut options =
            json!({ "driver": driver, "file": { "driver": "file", "filename": file.to_string_lossy() } });
        let mut sandbox = Sandbox::default();
        options = sandbox.image(&options, Access::Read)?;
        self.with_daemon(move |daemon| {
            Box::pin(async move {
                let is_exported = daemon.ids().await?.contains(&node);
                let name = daemon.task_export_name(task)?;
                if !is_exported {
                    if !daemon.has_node(&node).await? {
                        // A VM's QEMU has written the qcow2 metadata of a host's disk, but never that of a storage host's.
                        if (owner, offer) == (Owner::Host, Offer::Contents) {
                            daemon.add_confined(&node, &sandbox, &options).await?;
                        } else {
                            daemon.add_read_only(&node, options).await?;
                        }
                    }
                    let export = json!({ "type": "nbd", "id": node, "node-name": node, "name": name });
                    daemon.run("block-export-add", export).await?;
                }
                Ok(SharedExport { address: daemon.address.to_string(), name })
            })
        })
        .await
    }

    /// Ends a task's export, if it has one, and closes the file.
    pub(crate) async fn withdraw(&self, owner: Owner, task: TaskId) -> Result<(), Error> {
        self.with_daemon(move |daemon| Box::pin(daemon.withdraw(owner.node(task)))).await
    }

    /// Opens a disk, and the empty qcow2 file of the same size that will receive its copy.
    pub(crate) async fn prepare_backup(&self, disk: DiskId, file: &Path, target: &Path) -> Result<(), Error> {
        let (job, file) = (backup_name(disk), file.to_owned());
        // A sync of the whole copy would block the daemon, and with it all VMs. The task syncs the file instead.
        let target = json!({
            "driver": "qcow2", "node-name": job, "backing": null, "cache": { "no-flush": true },
            "file": { "driver": "file", "filename": target.to_string_lossy() },
        });
        self.with_daemon(move |daemon| {
            Box::pin(async move {
                daemon.end_backup(disk).await?;
                // The target is added first and removed last, so that it marks every unfinished backup.
                daemon.run("blockdev-add", target).await?;
                daemon.open_node(disk.as_bytes(), &file, true).await.map(drop)
            })
        })
        .await
    }

    /// Starts copying disks as they are at one moment. The new bitmap `bitmap` of each disk records all later changes.
    pub(crate) async fn start_backups(
        &self,
        jobs: Vec<BackupJob>,
        bitmap: Option<String>,
    ) -> Result<(), Error> {
        self.with_daemon(move |daemon| {
            Box::pin(async move {
                let mut actions = Vec::new();
                for BackupJob { disk, file, since } in jobs {
                    // The disk's VM may have stopped since the preparation, which closes the file.
                    let (source, job) = (daemon.open_node(disk.as_bytes(), &file, true).await?, backup_name(disk));
                    if let Some(name) = &bitmap {
                        let bitmap = json!({ "node": source, "name": name, "persistent": true });
                        actions.push(json!({ "type": "block-dirty-bitmap-add", "data": bitmap }));
                    }
                    let mut backup =
                        json!({ "job-id": job, "device": source, "target": job, "sync": "full", "auto-dismiss": false });
                    if let Some(since) = since {
                        // The bitmap is never cleared, because the copy may never reach the repository.
                        for (key, value) in [("sync", "bitmap"), ("bitmap", &since), ("bitmap-mode", "never")] {
                            backup[key] = value.into();
                        }
                    }
                    actions.push(json!({ "type": "blockdev-backup", "data": backup }));
                }
                daemon.run("transaction", json!({ "actions": actions })).await.map(drop)
            })
        })
        .await
    }

    /// Returns the state of a disk's backup. If the backup has succeeded, closes its files. The backup cannot be polled
    /// again after that.
    pub(crate) async fn poll_backup(&self, disk: DiskId) -> Result<BackupState, Error> {
        self.with_daemon(move |daemon| Box::pin(daemon.poll_backup(disk))).await
    }

    /// Cancels a disk's backup unless it has ended, and closes its files.
    pub(crate) async fn end_backup(&self, disk: DiskId) -> Result<(), Error> {
        self.with_daemon(move |daemon| Box::pin(daemon.end_backup(disk))).await
    }

    /// Ends all backups and exports of an agent's tasks, except the exports of the tasks in `kept`.
    pub(crate) async fn end_leftovers(&self, owner: Owner, kept: Vec<TaskId>) -> Result<(), Error> {
        self.with_daemon(move |daemon| {
            Box::pin(async move {
                if !daemon.is_running().await {
                    return Ok(());
                }
                for node in daemon.nodes().await?.clone().into_keys() {
                    if let Some(disk) = decode_id(BACKUP, &node).filter(|_| owner == Owner::Pool) {
                        daemon.end_backup(DiskId::from_bytes(disk)).await?;
                    } else if decode_id(owner.prefix(), &node)
                        .is_some_and(|it| !kept.contains(&TaskId::from_bytes(it)))
                    {
                        daemon.withdraw(node).await?;
                    }
                }
                Ok(())
            })
        })
        .await
    }
}

impl Daemon {
    /// Returns the name of a task's export. Its token stays the same after a restart, because other records hold the name.
    fn task_export_name(&self, task: TaskId) -> Result<String, Error> {
        let (file, name) = (self.directory.join(SECRET_FILE), format!("task-{task}"));
        let secret = match std::fs::read(&file) {
            // The file system was full when the daemon started.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(name),
            secret => secret.map_err(Error::file("reading", file))?,
        };
        let digest = Sha256::digest([&secret[..], task.as_bytes()].concat());
        Ok(format!("{name}.{}", URL_SAFE_NO_PAD.encode(&digest[..18])))
    }

    async fn add_read_only(&mut self, node: &str, mut options: Value) -> Result<(), Error> {
        (options["node-name"], options["read-only"]) = (node.into(), true.into());
        self.run("blockdev-add", options).await.map(drop)
    }

    /// Adds a node that reads an image through a `qemu-nbd` in the sandbox. That program exits when the node is closed.
    async fn add_confined(&mut self, node: &str, sandbox: &Sandbox, image: &Value) -> Result<(), Error> {
        let mut command = sandbox.command(Program::Nbd).await;
        command.args(["--read-only", &format!("json:{image}")]).stdout(Stdio::null()).stderr(Stdio::null());
        // Like the daemon, the program outlives Corral.
        command.kill_on_drop(false).process_group(0);
        let socket = self.directory.join("share.nbd");
        let listen = || {
            let _ = std::fs::remove_file(&socket);
            let listener = UnixListener::bind(&socket)?;
            listener.set_nonblocking(true)?;
            // Unlike tokio's listener, its stream can wait for a connection without accepting it.
            Ok((UnixStream::from_std(OwnedFd::from(listener).into())?, std::path::absolute(&socket)?))
        };
        let (listener, path) = listen().map_err(Error::file("listening on", &socket))?;
        let options =
            json!({ "driver": "nbd", "server": { "type": "unix", "path": path.to_string_lossy() } });
        let mut add = pin!(self.add_read_only(node, options));
        // The program starts only once the daemon has connected. Otherwise it could wait for a client forever.
        let failure = tokio::select! {
            added = &mut add => Some(added),
            _ = listener.readable() => None,
        };
        let _ = std::fs::remove_file(&socket);
        if let Some(failure) = failure {
            return failure;
        }
        let child = listener.into_std().and_then(|listener| command.stdin(OwnedFd::from(listener)).spawn());
        drop(command);
        let added = add.await;
        let mut child = child.map_err(sandbox::spawn_failure)?;
        added.inspect_err(|_| crate::shared::process::kill(&mut child))
    }

    async fn withdraw(&mut self, node: String) -> Result<(), Error> {
        if self.ids().await?.contains(&node) {
            self.close(&node).await
        } else {
            self.delete_node(&node).await
        }
    }

    async fn backup_job(&mut self, disk: DiskId) -> Result<Option<Value>, Error> {
        let (jobs, name) = (self.run("query-jobs", json!({})).await?, backup_name(disk));
        Ok(jobs.as_array().into_iter().flatten().find(|job| job["id"] == name).cloned())
    }

    async fn poll_backup(&mut self, disk: DiskId) -> Result<BackupState, Error> {
        let failed = |reason: &str| Error::Storage(format!("copying the disk failed: {reason}"));
        let job = self.backup_job(disk).await?.ok_or_else(|| failed("qemu-storage-daemon was restarted"))?;
        let number = |key: &str| job[key].as_u64().unwrap_or(0);
        let total = number("total-progress");
        match job["error"].as_str() {
            Some("Operation canceled") => {
                Err(failed("the VM was restarted or moved during the copy; try again"))
            }
            Some(reason) => Err(failed(reason)),
            None if job["status"] == "concluded" => {
                self.run("job-dismiss", json!({ "id": job["id"] })).await?;
                self.close_backup_files(disk).await.map(|()| BackupState::Completed { total })
            }
            None => Ok(BackupState::Running { done: number("current-progress"), total }),
        }
    }

    /// Cancels a disk's backup if one is running, and waits until it has ended. Returns whether a job exists.
    pub(super) async fn cancel_backup(&mut self, disk: DiskId) -> Result<bool, Error> {
        let deadline = Instant::now() + CANCEL_TIMEOUT;
        while let Some(job) = self.backup_job(disk).await? {
            if job["status"] == "concluded" {
                return Ok(true);
            }
            if Instant::now() > deadline {
                return Err(Error::Storage("qemu-storage-daemon does not stop copying the disk".into()));
            }
            // This fails harmlessly if the job is already ending.
            let _ = self.run("job-cancel", json!({ "id": job["id"] })).await;
            sleep(Duration::from_millis(10)).await;
        }
        Ok(false)
    }

    async fn end_backup(&mut self, disk: DiskId) -> Result<(), Error> {
        let name = backup_name(disk);
        if self.cancel_backup(disk).await? {
            self.run("job-dismiss", json!({ "id": name })).await?;
        }
        if self.has_node(&name).await? {
            self.close_backup_files(disk).await?;
        }
        Ok(())
    }

    /// Fails if the target is not open, as in a restarted daemon. QEMU caches the target's qcow2 tables until it closes
    /// the file, so a crash can leave a valid image that lacks the copied data.
    async fn close_backup_files(&mut self, disk: DiskId) -> Result<(), Error> {
        let source = self.node(disk.as_bytes()).await?.0;
        // This fails harmlessly while the disk is exported.
        let _ = self.delete_node(&source).await;
        self.run("blockdev-del", json!({ "node-name": backup_name(disk) })).await.map(drop)
    }
}

fn backup_name(disk: DiskId) -> String {
    encode_id(BACKUP, disk.as_bytes())
}
