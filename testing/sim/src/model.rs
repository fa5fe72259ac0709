//! A simple reference model that applies the committed transactions to a map of znodes, independently of the
//! server's code. The simulator checks responses to clients against this model.

use std::collections::{BTreeMap, BTreeSet};

use zabra_proto::{CreateTxn, Txn, TxnHeader, decode_txn};
use zabra_types::{KeeperError, SessionId, Xid, Zxid};

use crate::messages::{NodeView, OpResult};

/// The state produced by the committed history.
#[derive(Debug, Default)]
pub(crate) struct Model {
    /// Every version of each znode, with the zxid that produced it. `None` marks a deletion.
    nodes: BTreeMap<String, Vec<(Zxid, Option<NodeView>)>>,
    /// Every session, with the zxid that closed it, if any.
    sessions: BTreeMap<SessionId, Option<Zxid>>,
    /// For each transaction, by zxid: the session and xid of the request that caused it, and the response
    /// that the client should get.
    responses: BTreeMap<Zxid, (SessionId, Xid, OpResult)>,
}

impl Model {
    pub(crate) fn new() -> Self {
        let mut model = Self::default();
        for path in ["/", "/zookeeper"] {
            let node = NodeView {
                data: String::new(),
                version: 0,
                czxid: Zxid::ZERO,
                mzxid: Zxid::ZERO,
                owner: None,
            };
            model.record_version(path, Zxid::ZERO, Some(node));
        }
        model
    }

    /// Applies the next transaction. Fails if the transaction is invalid in the current state.
    pub(crate) fn apply(&mut self, payload: &[u8]) -> Result<(), String> {
        let (header, txn, _) = decode_txn(payload).map_err(|error| error.to_string())?;
        let answer = self.apply_txn(&header, &txn)?;
        self.responses.insert(header.zxid, (header.session, header.cxid, answer));
        Ok(())
    }

    fn apply_txn(&mut self, header: &TxnHeader, txn: &Txn<'_>) -> Result<OpResult, String> {
        let zxid = header.zxid;
        Ok(match txn {
            Txn::CreateSession { .. } => {
                if self.sessions.insert(header.session, None).is_some() {
                    return Err(format!("session {} is created twice", header.session));
                }
                OpResult::Done
            }
            Txn::CloseSession { paths } => {
                self.close_session(header, paths.iter().flatten().map(|path| &**path).collect())?;
                OpResult::Done
            }
            Txn::Error { code } => OpResult::Error(*code),
            Txn::Create(create) => self.create(header, create)?,
            Txn::Delete { path } => {
                let owner = self
                    .node(path, zxid)
                    .ok_or_else(|| format!("{path} is deleted but does not exist"))?
                    .owner;
                let _ = owner;
                self.record_version(path, zxid, None);
                OpResult::Done
            }
            // A membership change. No simulated client reads this znode.
            Txn::SetData { path, version: -1, .. } if path == "/zookeeper/config" => OpResult::Done,
            Txn::SetData { path, data, version } => {
                let mut node = self
                    .node(path, zxid)
                    .cloned()
                    .ok_or_else(|| format!("{path} is written but does not exist"))?;
                if node.version + 1 != *version {
                    return Err(format!("{path} goes from version {} to {version}", node.version));
                }
                node.data = String::from_utf8_lossy(data.unwrap_or_default()).into_owned();
                node.version = *version;
                node.mzxid = zxid;
                self.record_version(path, zxid, Some(node));
                OpResult::Set(*version)
            }
            Txn::Multi(subs) => {
                if subs.iter().any(|sub| matches!(sub.txn, Txn::Error { .. })) {
                    let codes = subs.iter().map(|sub| match sub.txn {
                        Txn::Error { code } => OpResult::Error(code),
                        _ => OpResult::Error(0),
                    });
                    return Ok(OpResult::Multi(codes.collect()));
                }
                let parts = subs.iter().map(|sub| self.apply_txn(header, &sub.txn));
                OpResult::Multi(parts.collect::<Result<_, _>>()?)
            }
            other => return Err(format!("no client requested {other:?}")),
        })
    }

    fn create(&mut self, header: &TxnHeader, create: &CreateTxn<'_>) -> Result<OpResult, String> {
        let path = &*create.path;
        if self.node(path, header.zxid).is_some() {
            return Err(format!("{path} is created but already exists"));
        }
        if create.ephemeral && self.sessions.get(&header.session) != Some(&None) {
            return Err(format!("{path} is created for session {}, which is not open", header.session));
        }
        let node = NodeView {
            data: String::from_utf8_lossy(create.data.unwrap_or_default()).into_owned(),
            version: 0,
            czxid: header.zxid,
            mzxid: header.zxid,
            owner: create.ephemeral.then_some(header.session),
        };
        self.record_version(path, header.zxid, Some(node));
        Ok(OpResult::Created(path.to_owned()))
    }

    fn close_session(&mut self, header: &TxnHeader, listed: BTreeSet<&str>) -> Result<(), String> {
        let owned: BTreeSet<String> = self
            .nodes
            .iter()
            .filter(|(_, versions)| {
                let now = versions.last().and_then(|(_, node)| node.as_ref());
                now.is_some_and(|node| node.owner == Some(header.session))
            })
            .map(|(path, _)| path.clone())
            .collect();
        if owned.iter().map(String::as_str).collect::<BTreeSet<_>>() != listed {
            return Err(format!(
                "closing session {} deletes {listed:?}, but it owns {owned:?}",
                header.session
            ));
        }
        for path in owned {
            self.record_version(&path, header.zxid, None);
        }
        // A session may be closed twice: by its client, and by a leader that has not yet seen the client's
        // request.
        if let Some(ended @ None) = self.sessions.get_mut(&header.session) {
            *ended = Some(header.zxid);
        }
        Ok(())
    }

    fn record_version(&mut self, path: &str, zxid: Zxid, node: Option<NodeView>) {
        self.nodes.entry(path.to_owned()).or_default().push((zxid, node));
    }

    /// Returns the znode as it was right after transaction `at`.
    pub(crate) fn node(&self, path: &str, at: Zxid) -> Option<&NodeView> {
        let versions = self.nodes.get(path)?;
        let upto = versions.partition_point(|&(zxid, _)| zxid <= at);
        versions[..upto].last()?.1.as_ref()
    }

    /// Returns the expected `getData` response right after transaction `at`.
    pub(crate) fn get(&self, path: &str, at: Zxid) -> OpResult {
        self.node(path, at).cloned().map_or(OpResult::Error(KeeperError::NoNode.code()), OpResult::Data)
    }

    /// Returns the expected `getChildren` response right after transaction `at`.
    pub(crate) fn children(&self, path: &str, at: Zxid) -> OpResult {
        if self.node(path, at).is_none() {
            return OpResult::Error(KeeperError::NoNode.code());
        }
        let prefix = format!("{}/", path.trim_end_matches('/'));
        let names = self
            .nodes
            .keys()
            .filter_map(|path| path.strip_prefix(&prefix))
            .filter(|name| !name.is_empty() && !name.contains('/'))
            .filter(|name| self.node(&format!("{prefix}{name}"), at).is_some());
        OpResult::Names(names.map(str::to_owned).collect())
    }

    /// Returns the session and xid of the request that caused transaction `zxid`, and the response that the
    /// client should get.
    pub(crate) fn expected_response(&self, zxid: Zxid) -> Option<&(SessionId, Xid, OpResult)> {
        self.responses.get(&zxid)
    }

    /// Looks up a session. Returns `None` if it is unknown, `Some(None)` if it is open, and
    /// `Some(Some(zxid))` if transaction `zxid` closed it.
    pub(crate) fn session(&self, session: SessionId) -> Option<Option<Zxid>> {
        self.sessions.get(&session).copied()
    }

    /// Returns the current ephemeral znodes with their owners.
    pub(crate) fn ephemerals(&self) -> impl Iterator<Item = (&str, SessionId)> {
        self.nodes.iter().filter_map(|(path, versions)| {
            let node = versions.last()?.1.as_ref()?;
            Some((path.as_str(), node.owner?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::borrow::Cow;
    use zabra_proto::{AclList, encode_txn};
    use zabra_types::WallTime;

    fn txn(zxid: i64, txn: &Txn<'_>, kind: i32) -> Vec<u8> {
        let header = TxnHeader {
            session: SessionId::from_raw(7),
            cxid: Xid::from_raw(zxid as i32),
            zxid: Zxid::from_raw(zxid),
            time: WallTime::from_millis(0),
            kind,
        };
        let mut bytes = Vec::new();
        encode_txn(&mut bytes, &header, txn, None);
        bytes
    }

    fn create(path: &'static str, ephemeral: bool) -> Txn<'static> {
        let acl = AclList::OPEN;
        let (path, data) = (Cow::Borrowed(path), Some(&b"x"[..]));
        Txn::Create(CreateTxn { path, data, acl, ephemeral, parent_cversion: 1 })
    }

    #[test]
    fn model_returns_the_state_as_it_was_at_the_requested_zxid() {
        let mut model = Model::new();
        let set = Txn::SetData { path: "/a".into(), data: Some(b"y"), version: 1 };
        let close = Txn::CloseSession { paths: Some(vec!["/a/e".into()]) };
        for (zxid, record, kind) in [
            (1, Txn::CreateSession { timeout_ms: 1 }, -10),
            (2, create("/a", false), 1),
            (3, create("/a/e", true), 1),
            (4, set.clone(), 5),
            (5, close, -11),
        ] {
            model.apply(&txn(zxid, &record, kind)).unwrap();
        }
        let at = Zxid::from_raw;
        let names = |names: &[&str]| OpResult::Names(names.iter().map(|&name| name.to_owned()).collect());
        assert_eq!(model.children("/", at(1)), names(&["zookeeper"]));
        assert_eq!(model.children("/a", at(4)), names(&["e"]));
        assert_eq!(model.children("/a", at(5)), names(&[]));
        let data = |at| model.node("/a", at).map(|node| (node.data.clone(), node.version));
        assert_eq!(data(at(3)), Some(("x".to_owned(), 0)));
        assert_eq!(data(at(9)), Some(("y".to_owned(), 1)));
        assert_eq!(model.ephemerals().count(), 0);
        assert!(model.apply(&txn(6, &create("/a", false), 1)).is_err(), "the znode already exists");
        assert!(model.apply(&txn(6, &create("/b", true), 1)).is_err(), "the session is closed");
        assert!(model.apply(&txn(6, &set, 5)).is_err(), "the znode is already at version 1");
    }
}
