//! A model of one test writer's znodes and sessions, computed only from the requests that it sent.
//!
//! A session's requests take effect in order, and each writer (a "slot") uses one session at a time and has a
//! private subtree. The state after a crash must therefore be the result of some prefix of the writer's
//! requests.

use crate::action::{Action, Create, Data, ENTRY_PREFIX, Op, RequestKind, SessionKey};
use crate::ledger::{Cause, Ledger, TxnStamp};
use std::collections::{BTreeMap, BTreeSet};
use zabra_types::{KeeperError, Stat};

/// A modelled znode in a test writer's private subtree.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) data: Data,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
    /// Number of children created so far, which is also the next sequence number.
    pub(crate) creations: i32,
    /// The number that identifies the znode's ACL.
    pub(crate) acl: u32,
    pub(crate) owner: Option<SessionKey>,
    pub(crate) created: Cause,
    pub(crate) modified: Cause,
    pub(crate) children_changed: Cause,
}

/// A copy of a znode at one point in time, with its child count.
#[derive(Clone, Debug)]
pub(crate) struct NodeState {
    pub(crate) node: Node,
    pub(crate) children: i32,
}

/// A sequential znode in the queue that all writers share. Its path is unknown until the server reports it.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) owner: Option<SessionKey>,
    pub(crate) created: Cause,
    pub(crate) path: Option<String>,
}

/// Counts of the changes that one test client has made since the last server restart. They must be tracked
/// explicitly, because they cannot be derived from the client's znodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// Number of transactions that the writer's requests added to the transaction log.
    pub(crate) logged: i64,
    /// Sessions opened minus sessions closed.
    pub(crate) sessions: i64,
    /// Number of writes to the shared counter znode.
    pub(crate) counted: i32,
    /// Number of queue entries created.
    pub(crate) enqueued: i32,
}

/// The expected state of one test writer's znodes and sessions.
#[derive(Clone, Debug)]
pub(crate) struct SlotModel {
    home: String,
    nodes: BTreeMap<String, Node>,
    entries: BTreeMap<Data, Entry>,
    sessions: BTreeSet<SessionKey>,
    pub(crate) tally: Tally,
}

/// The expected response to a request.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// A session was created or resumed.
    Session,
    /// The session was closed.
    Closed,
    /// The request failed with this error.
    Refused(KeeperError),
    /// A write succeeded.
    Done(WriteResult),
    /// A multi succeeded, with one result per operation.
    Multi(Vec<WriteResult>),
    /// A multi of `len` operations failed at index `at`.
    MultiRefused { at: usize, error: KeeperError, len: usize },
    /// A read returned this znode.
    Read(Box<NodeState>),
    /// The response to a read of the shared counter znode. The model cannot predict the value, because all
    /// test clients update that znode.
    Counter,
}

/// The expected response to a successful write.
#[derive(Clone, Debug)]
pub(crate) enum WriteResult {
    /// The created path, and the znode's state if the request asked for the `Stat`.
    Created(String, Option<Box<NodeState>>),
    /// The znode's new state.
    Changed(Box<NodeState>),
    /// A response without a body, as for a delete or a version check.
    Empty,
    /// A sequential znode was created in the queue that all writers share. Its sequence number depends on the
    /// other writers.
    Enqueued { data: Data, owner: Option<SessionKey> },
    /// The `Stat` of the shared counter znode after the write.
    Counted { data: Data },
}

impl SlotModel {
    /// Creates a model of an empty private subtree from its root's data and `Stat`.
    pub(crate) fn new(home: String, data: Data, stat: &Stat) -> Self {
        let moment = |zxid, time| Cause::Settled(TxnStamp { zxid: Some(zxid), time });
        let node = Node {
            data,
            version: stat.version,
            aversion: stat.aversion,
            creations: 0,
            acl: 0,
            owner: None,
            created: moment(stat.czxid, Some(stat.ctime)),
            modified: moment(stat.mzxid, Some(stat.mtime)),
            children_changed: moment(stat.pzxid, None),
        };
        Self {
            nodes: BTreeMap::from([(home.clone(), node)]),
            home,
            entries: BTreeMap::new(),
            sessions: BTreeSet::new(),
            tally: Tally::default(),
        }
    }

    pub(crate) fn home(&self) -> &str {
        &self.home
    }

    /// Returns the paths of all znodes in the writer's private subtree, including its root.
    pub(crate) fn paths(&self) -> impl ExactSizeIterator<Item = &str> {
        self.nodes.keys().map(String::as_str)
    }

    /// Returns the modelled znode at `path` in this writer's private subtree.
    pub(crate) fn node(&self, path: &str) -> Option<&Node> {
        self.nodes.get(path)
    }

    /// Returns a copy of the znode at `path`, with its child count.
    pub(crate) fn node_state(&self, path: &str) -> Option<NodeState> {
        let node = self.nodes.get(path)?.clone();
        Some(NodeState { node, children: self.children(path) })
    }

    /// Returns the queue entries that this writer created, keyed by their data.
    pub(crate) const fn entries(&self) -> &BTreeMap<Data, Entry> {
        &self.entries
    }

    /// Returns the live sessions.
    pub(crate) const fn sessions(&self) -> &BTreeSet<SessionKey> {
        &self.sessions
    }

    /// Records the path that the server assigned to a queue entry.
    pub(crate) fn name_entry(&mut self, data: &Data, path: &str) {
        if let Some(entry) = self.entries.get_mut(data) {
            entry.path = Some(path.to_owned());
        }
    }

    fn children(&self, path: &str) -> i32 {
        let prefix = format!("{path}/");
        let below = self.nodes.range(prefix.clone()..).take_while(|(path, _)| path.starts_with(&prefix));
        below.filter(|(path, _)| !path[prefix.len()..].contains('/')).count() as i32
    }

    /// Applies a request to the model and returns the expected response. `at` is the request's index among
    /// those that this writer sent since the last server restart.
    pub(crate) fn apply(&mut self, at: usize, what: &RequestKind) -> Outcome {
        let (session, action) = match what {
            RequestKind::Open(session) => {
                self.sessions.insert(*session);
                self.tally.logged += 1;
                self.tally.sessions += 1;
                return Outcome::Session;
            }
            RequestKind::Renew(_) => return Outcome::Session,
            RequestKind::Act(session, action) => (*session, action),
        };
        self.tally.logged += i64::from(action.is_logged());
        let by = ChangeOrigin { cause: Cause::Request(at), session };
        match action {
            Action::Write(op) => self.write(op, by).map_or_else(Outcome::Refused, Outcome::Done),
            Action::Multi(ops) => self.multi(ops, by),
            Action::Read(path) => match self.node_state(path) {
                Some(look) => Outcome::Read(Box::new(look)),
                None => Outcome::Refused(KeeperError::NoNode),
            },
            Action::ReadCounter => Outcome::Counter,
            Action::Close => {
                self.close(by);
                Outcome::Closed
            }
        }
    }

    fn multi(&mut self, ops: &[Op], by: ChangeOrigin) -> Outcome {
        let before = self.clone();
        let mut done = Vec::with_capacity(ops.len());
        for (at, op) in ops.iter().enumerate() {
            match self.write(op, by) {
                Ok(one) => done.push(one),
                Err(error) => {
                    *self = before;
                    return Outcome::MultiRefused { at, error, len: ops.len() };
                }
            }
        }
        Outcome::Multi(done)
    }

    fn write(&mut self, op: &Op, by: ChangeOrigin) -> Result<WriteResult, KeeperError> {
        match op {
            Op::Create(create) => self.create(create, by),
            Op::Set { path, data, version } => {
                let node = self.node_at(path, *version, |node| node.version)?;
                node.data = data.clone();
                node.version += 1;
                node.modified = by.cause;
                Ok(self.changed(path))
            }
            Op::SetAcl { path, acl, version } => {
                let node = self.node_at(path, *version, |node| node.aversion)?;
                node.acl = *acl;
                node.aversion += 1;
                Ok(self.changed(path))
            }
            Op::Delete { path, version } => {
                self.node_at(path, *version, |node| node.version)?;
                if self.children(path) > 0 {
                    return Err(KeeperError::NotEmpty);
                }
                self.remove(path, by.cause);
                Ok(WriteResult::Empty)
            }
            Op::Check { path, version } => {
                self.node_at(path, *version, |node| node.version)?;
                Ok(WriteResult::Empty)
            }
            Op::Enqueue { data, ephemeral } => {
                let owner = ephemeral.then_some(by.session);
                self.entries.insert(data.clone(), Entry { owner, created: by.cause, path: None });
                self.tally.enqueued += 1;
                Ok(WriteResult::Enqueued { data: data.clone(), owner })
            }
            Op::Dequeue { data, .. } => {
                self.entries.remove(data).ok_or(KeeperError::NoNode)?;
                Ok(WriteResult::Empty)
            }
            Op::Count { data } => {
                self.tally.counted += 1;
                Ok(WriteResult::Counted { data: data.clone() })
            }
        }
    }

    fn create(&mut self, create: &Create, by: ChangeOrigin) -> Result<WriteResult, KeeperError> {
        let parent_path = create.path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let parent = self.nodes.get(parent_path).ok_or(KeeperError::NoNode)?;
        let mut path = create.path.clone();
        if create.sequential {
            path.push_str(&format!("{:010}", parent.creations));
        }
        if self.nodes.contains_key(&path) {
            return Err(KeeperError::NodeExists);
        }
        if parent.owner.is_some() {
            return Err(KeeperError::NoChildrenForEphemerals);
        }
        if let Some(parent) = self.nodes.get_mut(parent_path) {
            parent.creations += 1;
            parent.children_changed = by.cause;
        }
        let node = Node {
            data: create.data.clone(),
            version: 0,
            aversion: 0,
            creations: 0,
            acl: 0,
            owner: create.ephemeral.then_some(by.session),
            created: by.cause,
            modified: by.cause,
            children_changed: by.cause,
        };
        let look = create.with_stat.then(|| Box::new(NodeState { node: node.clone(), children: 0 }));
        self.nodes.insert(path.clone(), node);
        Ok(WriteResult::Created(path, look))
    }

    fn node_at(
        &mut self,
        path: &str,
        wanted: i32,
        version: fn(&Node) -> i32,
    ) -> Result<&mut Node, KeeperError> {
        let node = self.nodes.get_mut(path).ok_or(KeeperError::NoNode)?;
        if wanted == -1 || wanted == version(node) { Ok(node) } else { Err(KeeperError::BadVersion) }
    }

    fn changed(&self, path: &str) -> WriteResult {
        WriteResult::Changed(Box::new(
            self.node_state(path).expect("the node exists because it was just modified"),
        ))
    }

    fn remove(&mut self, path: &str, cause: Cause) {
        self.nodes.remove(path);
        let parent = path.rsplit_once('/').and_then(|(parent, _)| self.nodes.get_mut(parent));
        if let Some(parent) = parent {
            parent.children_changed = cause;
        }
    }

    fn close(&mut self, by: ChangeOrigin) {
        if self.sessions.remove(&by.session) {
            self.tally.sessions -= 1;
        }
        let own = Some(by.session);
        let ends = self.nodes.iter().filter(|(_, node)| node.owner == own).map(|(path, _)| path.clone());
        for path in ends.collect::<Vec<_>>() {
            self.remove(&path, by.cause);
        }
        self.entries.retain(|_, entry| entry.owner != own);
    }

    /// Prepares the model for the next kill-and-restart round. During a round, each modelled znode refers to
    /// the requests that changed it by their index. This method replaces each index with that request's zxid
    /// and time, and resets the change counts.
    pub(crate) fn settle(&mut self, ledger: &Ledger) {
        for node in self.nodes.values_mut() {
            for cause in [&mut node.created, &mut node.modified, &mut node.children_changed] {
                *cause = Cause::Settled(ledger.stamp(*cause));
            }
        }
        for entry in self.entries.values_mut() {
            entry.created = Cause::Settled(ledger.stamp(entry.created));
        }
        self.tally = Tally::default();
    }
}

/// The request that causes a change to a znode, and the session that sent it.
#[derive(Clone, Copy, Debug)]
struct ChangeOrigin {
    cause: Cause,
    session: SessionKey,
}

/// Parses the sequence number from the path of a queue entry.
pub(crate) fn entry_number(path: &str) -> Option<u32> {
    let digits = path.strip_prefix(ENTRY_PREFIX)?;
    if digits.len() != 10 {
        return None;
    }
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::home;

    fn data(text: &str) -> Data {
        text.as_bytes().into()
    }

    fn create(path: &str, ephemeral: bool, sequential: bool) -> Op {
        let path = format!("{}{path}", home(0));
        Op::Create(Create { path, data: data("d"), ephemeral, sequential, with_stat: false })
    }

    fn set(path: &str, version: i32) -> Op {
        Op::Set { path: format!("{}{path}", home(0)), data: data("e"), version }
    }

    fn delete(path: &str) -> Op {
        Op::Delete { path: format!("{}{path}", home(0)), version: -1 }
    }

    fn describe_outcome(outcome: Outcome) -> String {
        match outcome {
            Outcome::Refused(error) => error.name().to_owned(),
            Outcome::Done(WriteResult::Created(path, _)) => path[home(0).len()..].to_owned(),
            Outcome::Done(WriteResult::Changed(look)) => format!("version {}", look.node.version),
            Outcome::Multi(done) => format!("{} done", done.len()),
            Outcome::MultiRefused { at, error, len } => format!("{} at {at} of {len}", error.name()),
            Outcome::Done(_) => "done".to_owned(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn reference_model_returns_the_expected_result_for_each_znode_write() {
        let mut world = SlotModel::new(home(0), data(""), &Stat::default());
        world.apply(0, &RequestKind::Open(0));
        let write = |op| Action::Write(op);
        let cases = [
            (write(create("/a", false, false)), "/a"),
            (write(create("/a", false, false)), "NodeExists"),
            (write(create("/b/c", false, false)), "NoNode"),
            (write(create("/e", true, false)), "/e"),
            (write(create("/e/c", false, false)), "NoChildrenForEphemerals"),
            (write(create("/s-", false, true)), "/s-0000000002"),
            (write(delete("/s-0000000002")), "done"),
            (write(create("/s-", false, true)), "/s-0000000003"),
            (write(set("/a", 0)), "version 1"),
            (write(set("/a", 0)), "BadVersion"),
            (Action::Multi(vec![create("/m-", false, true), set("/a", 7)]), "BadVersion at 1 of 2"),
            (Action::Multi(vec![create("/m-", false, true), create("/a/b", false, false)]), "2 done"),
            (write(delete("/a")), "NotEmpty"),
            (write(delete("/m-0000000004")), "done"),
        ];
        for (at, (action, expected)) in cases.into_iter().enumerate() {
            assert_eq!(
                describe_outcome(world.apply(at + 1, &RequestKind::Act(0, action.clone()))),
                expected,
                "{action:?}"
            );
        }
        let root = world.node_state(&home(0)).unwrap();
        assert_eq!((root.node.creations, root.children), (5, 3));
        assert_eq!(root.node.children_changed, Cause::Request(14));
        world.apply(15, &RequestKind::Act(0, Action::Close));
        assert_eq!(
            world.paths().map(|path| &path[home(0).len()..]).collect::<Vec<_>>(),
            ["", "/a", "/a/b", "/s-0000000003"]
        );
        assert_eq!(world.node(&home(0)).unwrap().children_changed, Cause::Request(15));
        assert_eq!((world.tally.logged, world.tally.sessions), (16, 0));
    }

    #[test]
    fn entry_number_is_parsed_only_from_paths_of_queue_entries() {
        assert_eq!(entry_number("/crash/queue/e-0000000012"), Some(12));
        assert_eq!(entry_number("/crash/queue/e-12"), None);
        assert_eq!(entry_number("/crash/other"), None);
    }
}
