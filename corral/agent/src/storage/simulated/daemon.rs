//! Answers the QMP commands that Corral sends to `qemu-storage-daemon`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::time::Instant;

use super::time;
use crate::error::Error;
use crate::shared::saved;
use crate::storage::backends::storage_host::exports::Exports;
use crate::storage::backends::storage_host::qmp::{EXPORT_DELETED, Qmp};
use crate::storage::simulated_image as image;

impl Exports {
    /// Creates exports that serve no data. They are saved in `directory`, so they outlive Corral as real ones do.
    ///
    /// # Errors
    /// The saved exports cannot be read.
    pub async fn simulated(directory: &Path) -> Result<Self, Error> {
        let stream = start(Some(directory.join("pretended-exports.json")))?;
        Ok(Self::private(Qmp::negotiate(stream).await?))
    }
}

/// Starts a daemon that ends with the returned stream, and that keeps its exports in `file` if there is one.
pub(super) fn start(file: Option<PathBuf>) -> Result<UnixStream, Error> {
    let daemon: Daemon = file.as_deref().map(saved::load).transpose()?.unwrap_or_default();
    let (client, server) = UnixStream::pair().map_err(|error| Error::Storage(error.to_string()))?;
    tokio::spawn(daemon.serve(server, file));
    Ok(client)
}

#[derive(Default, Serialize, Deserialize)]
struct Daemon {
    /// The file of each block node.
    nodes: BTreeMap<String, PathBuf>,
    /// The block node of each export.
    exports: BTreeMap<String, String>,
    #[serde(skip)]
    jobs: BTreeMap<String, Job>,
}

struct Job {
    source: String,
    began: Instant,
    duration: Duration,
    is_cancelled: bool,
}

impl Job {
    fn is_running(&self) -> bool {
        !self.is_cancelled && self.began.elapsed() < self.duration
    }

    fn describe(&self, id: &str) -> Value {
        if self.is_running() {
            let [done, total] = [self.began.elapsed(), self.duration].map(|it| it.as_millis() as u64);
            return json!({ "id": id, "status": "running", "current-progress": done, "total-progress": total });
        }
        json!({ "id": id, "status": "concluded", "error": self.is_cancelled.then_some("Operation canceled") })
    }
}

fn text(arguments: &Value, key: &str) -> String {
    arguments[key].as_str().unwrap_or_default().into()
}

impl Daemon {
    async fn serve(mut self, stream: UnixStream, file: Option<PathBuf>) -> io::Result<()> {
        let (from, mut to) = stream.into_split();
        to.write_all(b"{\"QMP\": {}}\n").await?;
        let mut lines = BufReader::new(from).lines();
        while let Some(line) = lines.next_line().await? {
            let request: Value = serde_json::from_str(&line)?;
            let (command, arguments, id) = (text(&request, "execute"), &request["arguments"], &request["id"]);
            let response = match self.execute(&command, arguments) {
                Ok(value) => json!({ "id": id, "return": value }),
                Err(error) => json!({ "id": id, "error": { "desc": error.to_string() } }),
            };
            if let Some(file) = file.as_ref().filter(|_| command.starts_with("block-export-"))
                && let Err(error) = saved::store(file, &self)
            {
                tracing::warn!(%error, "cannot save the simulated exports");
            }
            to.write_all(format!("{response}\n").as_bytes()).await?;
            if command == "block-export-del" {
                let event = json!({ "event": EXPORT_DELETED, "data": { "id": arguments["id"] } });
                to.write_all(format!("{event}\n").as_bytes()).await?;
            }
        }
        Ok(())
    }

    fn file(&self, node: &str) -> io::Result<&Path> {
        self.nodes.get(node).map(|file| &**file).ok_or_else(|| io::Error::other(format!("no node {node}")))
    }

    fn execute(&mut self, command: &str, arguments: &Value) -> io::Result<Value> {
        let (id, node) = (text(arguments, "id"), text(arguments, "node-name"));
        match command {
            "qmp_capabilities" => {}
            "query-named-block-nodes" => return Ok(self.nodes.iter().map(describe_node).collect()),
            "query-block-exports" => {
                return Ok(self
                    .exports
                    .iter()
                    .map(|(id, node)| json!({ "id": id, "node-name": node }))
                    .collect());
            }
            "query-jobs" => return Ok(self.jobs.iter().map(|(id, job)| job.describe(id)).collect()),
            "blockdev-add" => {
                let file = PathBuf::from(text(&arguments["file"], "filename"));
                if arguments["driver"] == "qcow2" {
                    image::size_mib(&file)?;
                }
                self.nodes.insert(node, file);
            }
            "blockdev-del" => {
                self.file(&node)?;
                let is_copied = self.jobs.values().any(|job| job.source == node && job.is_running());
                if is_copied || self.exports.values().any(|exported| *exported == node) {
                    return Err(io::Error::other(format!("the node {node} is in use")));
                }
                self.nodes.remove(&node);
            }
            "block-export-add" => {
                self.file(&node)?;
                self.exports.insert(id, node);
            }
            "block-export-del" => _ = self.exports.remove(&id),
            "transaction" => {
                for action in arguments["actions"].as_array().into_iter().flatten() {
                    self.execute(&text(action, "type"), &action["data"])?;
                }
            }
            "block-dirty-bitmap-add" | "block-dirty-bitmap-remove" => {
                let file = self.file(&text(arguments, "node"))?;
                image::set_bitmap(file, &text(arguments, "name"), command.ends_with("add"))?;
            }
            "blockdev-backup" => {
                self.file(&text(arguments, "target"))?;
                let (source, duration) =
                    (text(arguments, "device"), time::duration(arguments["sync"] == "bitmap"));
                let job = Job { source, began: Instant::now(), duration, is_cancelled: false };
                self.jobs.insert(text(arguments, "job-id"), job);
            }
            "job-cancel" => _ = self.jobs.entry(id).and_modify(|job| job.is_cancelled = true),
            "job-dismiss" => _ = self.jobs.remove(&id),
            _ => return Err(io::Error::other("the simulation does not have this command")),
        }
        Ok(json!({}))
    }
}

fn describe_node((name, file): (&String, &PathBuf)) -> Value {
    let bitmap = |name| json!({ "name": name, "count": 0, "recording": true, "busy": false });
    let bitmaps = Vec::from_iter(image::bitmaps(file).into_iter().flatten().map(bitmap));
    json!({ "node-name": name, "file": file.to_string_lossy(), "dirty-bitmaps": bitmaps })
}
