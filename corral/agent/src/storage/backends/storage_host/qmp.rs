//! A client for QMP, QEMU's control protocol: one JSON object per line, with a response to each command and
//! events in between.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use crate::error::Error;

/// The timeout for a response. It is long because closing an export waits for the disk.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The only event that is ever awaited. Other events are discarded.
pub(crate) const EXPORT_DELETED: &str = "BLOCK_EXPORT_DELETED";

/// The block nodes that have names of their own, each with the name of its file.
pub(crate) type Nodes = BTreeMap<String, String>;

/// A QMP connection. QEMU serves only one client at a time.
#[derive(Debug)]
pub(crate) struct Qmp {
    lines: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
    /// The events that arrived while waiting for a response.
    events: Vec<Value>,
    nodes: Option<Nodes>,
}

impl Qmp {
    /// Negotiates capabilities on a new connection.
    pub(crate) async fn negotiate(stream: UnixStream) -> Result<Self, Error> {
        let (from, to) = stream.into_split();
        let mut qmp =
            Self { lines: BufReader::new(from).lines(), writer: to, events: Vec::new(), nodes: None };
        let greeting = qmp.read().await?;
        if greeting.get("QMP").is_none() {
            return Err(failed(format!("unexpected QMP greeting: {greeting}")));
        }
        qmp.run("qmp_capabilities", json!({})).await?;
        Ok(qmp)
    }

    /// Returns the nodes, if this connection has listed them and has seen the result of each command since then. No other
    /// client can change them meanwhile. A new list would cost time for each open disk.
    pub(crate) const fn known_nodes(&self) -> Option<&Nodes> {
        self.nodes.as_ref()
    }

    /// Runs a command and returns its result.
    pub(crate) async fn run(&mut self, command: &str, arguments: Value) -> Result<Value, Error> {
        // The nodes are unknown until the response arrives, and stay so if it does not.
        let before = self.nodes.take();
        let mut response = self.exchange(command, &arguments).await?;
        if let Some(error) = response.get("error") {
            self.nodes = before;
            return Err(failed(format!("{command}: {}", error["desc"].as_str().unwrap_or("unknown error"))));
        }
        self.nodes = nodes_after(before, command, &arguments, &response["return"]);
        Ok(response["return"].take())
    }

    async fn exchange(&mut self, command: &str, arguments: &Value) -> Result<Value, Error> {
        // QEMU sends a slow command's response to the next client, also to one in another process.
        let id = uuid::Uuid::new_v4().to_string();
        let line = format!("{}\n", json!({ "execute": command, "arguments": arguments, "id": id }));
        self.writer.write_all(line.as_bytes()).await.map_err(|error| failed(error.to_string()))?;
        loop {
            let message = self.read().await?;
            if message["id"] == id {
                return Ok(message);
            }
            if message["event"] == EXPORT_DELETED {
                self.events.push(message);
            }
        }
    }

    /// Waits for the event `name` about the object `id`, unless it has already arrived.
    pub(crate) async fn await_event(&mut self, name: &str, id: &str) -> Result<(), Error> {
        let is_match = |event: &Value| event["event"] == name && event["data"]["id"] == id;
        while !self.events.iter().any(is_match) {
            let event = self.read().await?;
            self.events.push(event);
        }
        self.events.clear();
        Ok(())
    }

    async fn read(&mut self) -> Result<Value, Error> {
        let line = timeout(RESPONSE_TIMEOUT, self.lines.next_line()).await;
        let line =
            line.map_err(|_| failed(format!("no QMP response within {} s", RESPONSE_TIMEOUT.as_secs())))?;
        let line = line.map_err(|error| failed(error.to_string()))?;
        let line = line.ok_or_else(|| failed("the QMP connection was closed".into()))?;
        serde_json::from_str(&line).map_err(|error| failed(format!("invalid QMP message {line:?}: {error}")))
    }
}

/// Returns the nodes after a command has succeeded with `result`, if they are known.
fn nodes_after(before: Option<Nodes>, command: &str, arguments: &Value, result: &Value) -> Option<Nodes> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    if command == "query-named-block-nodes" {
        let all =
            result.as_array().into_iter().flatten().map(|it| (text(&it["node-name"]), text(&it["file"])));
        // QEMU begins the names that it makes up with `#`. Those nodes come and go with others, and with jobs.
        return Some(all.filter(|(name, _)| !name.starts_with('#')).collect());
    }
    let mut nodes = before?;
    match command {
        "blockdev-add" => {
            _ = nodes.insert(text(&arguments["node-name"]), text(&arguments["file"]["filename"]))
        }
        "blockdev-del" => _ = nodes.remove(&text(&arguments["node-name"])),
        _ => {}
    }
    Some(nodes)
}

fn failed(reason: String) -> Error {
    Error::Program { program: "qemu-storage-daemon", reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn response_for_an_earlier_client_does_not_shift_the_answers() {
        let (client, server) = UnixStream::pair().unwrap();
        tokio::spawn(async move {
            let (from, mut to) = server.into_split();
            to.write_all(b"{\"QMP\": {}}\n{\"return\": \"stale\"}\n").await.unwrap();
            let mut lines = BufReader::new(from).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let request: Value = serde_json::from_str(&line).unwrap();
                let response = json!({ "return": request["execute"], "id": request["id"] });
                to.write_all(format!("{response}\n").as_bytes()).await.unwrap();
            }
        });
        let mut qmp = Qmp::negotiate(client).await.unwrap();
        assert_eq!(qmp.run("query-jobs", json!({})).await.unwrap(), "query-jobs");
    }

    #[tokio::test]
    async fn known_nodes_follow_answered_commands_only() {
        let (client, server) = UnixStream::pair().unwrap();
        tokio::spawn(async move {
            let (from, mut to) = server.into_split();
            to.write_all(b"{\"QMP\": {}}\n").await.unwrap();
            let mut lines = BufReader::new(from).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let request: Value = serde_json::from_str(&line).unwrap();
                let listed =
                    json!([{ "node-name": "old", "file": "a" }, { "node-name": "#block1", "file": "a" }]);
                let response = match request["arguments"]["node-name"].as_str() {
                    Some("unanswered") => return,
                    Some("refused") => json!({ "error": {}, "id": request["id"] }),
                    _ => json!({ "return": listed, "id": request["id"] }),
                };
                to.write_all(format!("{response}\n").as_bytes()).await.unwrap();
            }
        });
        let mut qmp = Qmp::negotiate(client).await.unwrap();
        let node = |name| json!({ "node-name": name, "file": { "filename": "b" } });
        qmp.run("blockdev-add", node("old")).await.unwrap();
        assert_eq!(qmp.known_nodes(), None);
        qmp.run("query-named-block-nodes", json!({})).await.unwrap();
        qmp.run("blockdev-add", node("new")).await.unwrap();
        qmp.run("blockdev-add", node("refused")).await.unwrap_err();
        qmp.run("blockdev-del", node("old")).await.unwrap();
        assert_eq!(qmp.known_nodes(), Some(&Nodes::from([("new".into(), "b".into())])));
        qmp.run("blockdev-add", node("unanswered")).await.unwrap_err();
        assert_eq!(qmp.known_nodes(), None);
    }
}
