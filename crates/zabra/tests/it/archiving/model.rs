//! Test clients that record which of their writes took effect at which zxid, and a model that computes the
//! expected tree from those writes. The model shares no code with the server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use zabra_proto::OpCode;
use zabra_testkit::{Body, MultiBuilder, RawClient, RawRequest, Received, Reply, Rng, Shape};
use zabra_types::{KeeperError, Stat};

use super::TIMEOUT;

/// How long a client waits for a reply before it tries another server.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two writes of a client.
const WRITE_PAUSE: Duration = Duration::from_millis(5);

/// The data, version and `mzxid` of each znode.
pub(super) type Nodes = BTreeMap<String, (Vec<u8>, i32, i64)>;

/// A successfully applied change to one znode.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) zxid: i64,
    pub(super) user: String,
    pub(super) operation: &'static str,
    pub(super) path: String,
    pub(super) data: Vec<u8>,
    /// The version after the change, or the last version of a deleted znode.
    pub(super) version: i32,
}

/// Returns the znodes after all `changes` up to `zxid`. The changes must be in zxid order.
pub(super) fn nodes_at(changes: &[Change], zxid: i64) -> Nodes {
    let mut nodes = Nodes::new();
    for change in changes.iter().take_while(|change| change.zxid <= zxid) {
        if change.operation == "delete" {
            nodes.remove(&change.path);
        } else {
            nodes.insert(change.path.clone(), (change.data.clone(), change.version, change.zxid));
        }
    }
    nodes
}

/// Reads the znodes that the test clients wrote from a running server.
pub(super) fn nodes_of(server: SocketAddr) -> Nodes {
    let (mut client, _) = RawClient::connect(server, 30_000).unwrap();
    let (mut nodes, mut pending) = (Nodes::new(), vec![String::new()]);
    while let Some(parent) = pending.pop() {
        let listed = if parent.is_empty() { "/" } else { &parent };
        let reply = client.call(&RawRequest::read(OpCode::GetChildren, listed, false)).unwrap();
        let Body::Names(Some(names)) = reply.body else { panic!("{reply:?}") };
        let paths =
            names.into_iter().map(|name| format!("{parent}/{}", String::from_utf8(name.0.unwrap()).unwrap()));
        for path in paths.filter(|path| path != "/zookeeper") {
            let reply = client.call(&RawRequest::read(OpCode::GetData, path.as_str(), false)).unwrap();
            let Body::DataStat(data, stat) = reply.body else { panic!("{reply:?}") };
            nodes.insert(path.clone(), (data.0.unwrap_or_default(), stat.version, stat.mzxid));
            pending.push(path);
        }
    }
    nodes
}

/// A client that writes below its own top-level znode.
///
/// Each write is a multi that also sets that znode, on the condition of its version. Repeating the multi after
/// a connection loss therefore applies it exactly once, and the znode's `mzxid` reveals when.
pub(super) struct Writer<'a> {
    user: String,
    servers: &'a [SocketAddr],
    client: Option<RawClient>,
    rng: Rng,
}

impl<'a> Writer<'a> {
    pub(super) fn new(number: u64, servers: &'a [SocketAddr]) -> Self {
        Self { user: format!("writer{number}"), servers, client: None, rng: Rng::new(number) }
    }

    /// Writes until `stop` is set, counting the writes in `written`. Returns the changes in zxid order.
    pub(super) fn run(mut self, stop: &AtomicBool, written: &AtomicUsize) -> Vec<Change> {
        let (root, user) = (format!("/{}", self.user), self.user.clone());
        let change = |zxid, operation, path: &str, data: &[u8], version| Change {
            zxid,
            user: user.clone(),
            operation,
            path: path.to_owned(),
            data: data.to_vec(),
            version,
        };
        let created =
            self.apply_once(&root, &RawRequest::create(root.as_str(), b"", 0), KeeperError::NodeExists);
        let mut changes = vec![change(created, "create", &root, b"", 0)];
        let mut versions = BTreeMap::<String, i32>::new();
        for round in (0..).take_while(|_| !stop.load(Relaxed)) {
            let path = format!("{root}/n{}", self.rng.below(30));
            let len = self.rng.below(200);
            let data = self.rng.bytes(len);
            let (operation, version, request) = match versions.remove(&path) {
                None => ("create", 0, RawRequest::create(path.as_str(), &data, 0)),
                Some(version) if self.rng.one_in(3) => {
                    ("delete", version, RawRequest::delete(path.as_str(), -1))
                }
                Some(version) => ("set", version + 1, RawRequest::set_data(path.as_str(), Some(&data), -1)),
            };
            if operation != "delete" {
                versions.insert(path.clone(), version);
            }
            let guard = RawRequest::set_data(root.as_str(), Some(b""), round);
            let multi = MultiBuilder::new().push(&guard).push(&request).finish(OpCode::Multi);
            let zxid = self.apply_once(&root, &multi, KeeperError::BadVersion);
            changes.push(change(zxid, "set", &root, b"", round + 1));
            changes.push(change(zxid, operation, &path, &data, version));
            written.fetch_add(1, Relaxed);
            std::thread::sleep(WRITE_PAUSE);
        }
        changes
    }

    /// Retries a write that changes the znode `root` until it succeeds, or until it fails with `if_repeated`,
    /// the error which shows that an earlier attempt was applied. Returns the write's zxid.
    fn apply_once(&mut self, root: &str, request: &RawRequest, if_repeated: KeeperError) -> i64 {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            assert!(Instant::now() < deadline, "{} cannot write", self.user);
            match self.attempt(root, request, if_repeated) {
                Some(stat) => return stat.mzxid,
                None => self.client = None,
            }
            std::thread::sleep(WRITE_PAUSE);
        }
    }

    fn attempt(&mut self, root: &str, request: &RawRequest, if_repeated: KeeperError) -> Option<Stat> {
        if self.client.is_none() {
            let (mut client, _) = RawClient::connect(*self.rng.pick(self.servers), 4000).ok()?;
            let login = format!("{}:password", self.user);
            client.call(&RawRequest::auth("digest", Some(login.as_bytes()))).ok()?;
            self.client = Some(client);
        }
        let client = self.client.as_mut()?;
        client.send(request).ok()?;
        let Received::Frame(frame) = client.receive(REPLY_TIMEOUT).ok()? else { return None };
        let reply = Reply::decode(&frame, Shape::of(request.op)).unwrap();
        let error = match &reply.body {
            Body::Results(results) => results[0].err,
            _ => reply.err,
        };
        if error != 0 && error != if_repeated.code() {
            return None;
        }
        match client.call(&RawRequest::read(OpCode::Exists, root, false)).ok()?.body {
            Body::Stat(stat) => Some(stat),
            _ => None,
        }
    }
}
