//! Turns transactions into the changes of selected znodes, each with the state before and after.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};

use zabra_proto::{CreateTxn, Txn, TxnHeader, TxnType};
use zabra_storage::LoadedSnapshot;
use zabra_tree::NodeAcl;
use zabra_types::{Acl, EphemeralOwner, Perms, SessionId, WallTime, Zxid};

use super::replayer::{fuzzy_end, walk};
use super::source::{ReplayError, Source, Step, scan};
use crate::Actor;

/// The znodes and the period to report on.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    /// The path of a znode, which need not exist.
    pub path: &'a str,
    /// Whether to include the descendants of the znode.
    pub recursive: bool,
    /// The start of the period. Earlier transactions are left out.
    pub since: Option<WallTime>,
}

impl Selection<'_> {
    fn contains(&self, path: &str) -> bool {
        let below =
            || path.strip_prefix(self.path.trim_end_matches('/')).is_some_and(|rest| rest.starts_with('/'));
        path == self.path || self.recursive && below()
    }
}

/// The known state of a znode. A field is `None` if the value was set before the available history starts and
/// is missing from the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeState {
    /// The data, which is `Some(None)` if it is null.
    pub data: Option<Option<Vec<u8>>>,
    /// The data version.
    pub version: Option<i32>,
    /// The ACL.
    pub acl: Option<Vec<Acl>>,
    /// The znode's type.
    pub owner: Option<EphemeralOwner>,
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// A client created the znode.
    Create,
    /// A client set the data.
    SetData,
    /// A client set the ACL.
    SetAcl,
    /// A client deleted the znode.
    Delete,
    /// The ephemeral znode was deleted because its session was closed or expired.
    SessionEnded,
    /// The server deleted an empty container or an expired TTL znode.
    Reaped,
}

/// One change of one znode.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The header of the transaction.
    pub header: &'a TxnHeader,
    /// The client that made the transaction, if it is known.
    pub actor: Option<&'a Actor>,
    /// For a part of a multi, its position (from 1) and the number of parts.
    pub part: Option<(usize, usize)>,
    /// The kind of change that was made to the znode.
    pub kind: ChangeKind,
    /// The path of the znode.
    pub path: &'a str,
    /// The state before, or `None` if the znode was created.
    pub before: Option<&'a NodeState>,
    /// The state afterwards, or `None` if the znode was deleted.
    pub after: Option<&'a NodeState>,
}

/// One item of a history.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The history starts after this zxid.
    Start(Zxid),
    /// A znode changed.
    Change(Change<'a>),
    /// The history is interrupted by a restore or by missing transactions.
    Gap {
        /// The last transaction before the gap.
        after: Zxid,
        /// The zxid of the snapshot at which the history continues.
        resumes: Zxid,
    },
}

/// Passes the changes of the selected znodes to `report`, oldest first. Only the state of these znodes is kept
/// in memory while the transactions are read.
///
/// # Errors
/// Fails if the source cannot be read.
pub fn changes(
    source: &dyn Source,
    selection: Selection<'_>,
    report: &mut dyn FnMut(Event<'_>) -> ControlFlow<()>,
) -> Result<(), ReplayError> {
    let start = selection
        .since
        .map_or(0, |since| source.base_before(WallTime::from_millis(since.millis().saturating_sub(1))));
    let mut tracker = Tracker {
        selection,
        nodes: BTreeMap::new(),
        ephemerals: BTreeMap::new(),
        report,
        flow: Continue(()),
    };
    scan(source, start, |step| {
        match step {
            Step::Base { index, missing_after } => {
                let resumes = source.bases()[index].zxid;
                let event =
                    missing_after.map_or(Event::Start(resumes), |after| Event::Gap { after, resumes });
                if (tracker.report)(event).is_break() {
                    return Ok(Break(()));
                }
                tracker.reset(&source.load(index)?);
            }
            Step::Txn(entry) => {
                let (header, txn, _) = entry.decode()?;
                tracker.apply(Context { header: &header, actor: entry.actor, part: None }, header.kind, &txn);
            }
        }
        Ok(tracker.flow)
    })
}

#[derive(Clone, Copy)]
struct Context<'a> {
    header: &'a TxnHeader,
    actor: Option<&'a Actor>,
    part: Option<(usize, usize)>,
}

struct Tracker<'a> {
    selection: Selection<'a>,
    nodes: BTreeMap<String, NodeState>,
    /// The selected ephemeral znodes, grouped by owning session. Needed because some `closeSession`
    /// transactions do not list the znodes that they delete.
    ephemerals: BTreeMap<SessionId, BTreeSet<String>>,
    report: &'a mut dyn FnMut(Event<'_>) -> ControlFlow<()>,
    flow: ControlFlow<()>,
}

impl Tracker<'_> {
    /// Initializes the state of the selected znodes from a fuzzy snapshot. Values that were written after the
    /// snapshot's zxid are left out.
    fn reset(&mut self, snapshot: &LoadedSnapshot) {
        self.nodes.clear();
        self.ephemerals.clear();
        // A zxid beyond the end of the snapshot belongs to restored data, which was there from the start.
        let (base, end) = (snapshot.tree.last_zxid().raw(), fuzzy_end(snapshot).map_or(i64::MAX, Zxid::raw));
        let is_settled = |zxid| zxid <= base || zxid > end;
        walk(&snapshot.tree, self.selection.path, |path, node| {
            let stat = node.persisted();
            if is_settled(stat.czxid) {
                let is_current = is_settled(stat.mzxid);
                let acl = match node.acl() {
                    NodeAcl::Open => Some(vec![Acl::world(Perms::ALL)]),
                    NodeAcl::List(list) => Some(list.to_acls()),
                    NodeAcl::Dangling => None,
                };
                let data = is_current.then(|| node.data().map(<[u8]>::to_vec));
                let version = is_current.then_some(stat.version);
                self.insert(path, NodeState { data, version, acl, owner: Some(node.owner()) });
            }
            self.selection.recursive
        });
    }

    fn apply(&mut self, context: Context<'_>, kind: i32, txn: &Txn<'_>) {
        let session = context.header.session;
        match txn {
            Txn::Create(create) if create.ephemeral => {
                self.create(context, create, EphemeralOwner::Session(session));
            }
            Txn::Create(create) => self.create(context, create, EphemeralOwner::Persistent),
            Txn::CreateContainer(create) => self.create(context, create, EphemeralOwner::Container),
            Txn::CreateTtl(create, ttl_ms) => self.create(context, create, EphemeralOwner::Ttl(*ttl_ms)),
            Txn::Delete { path } if kind == TxnType::DeleteContainer.code() => {
                self.delete(context, ChangeKind::Reaped, path);
            }
            Txn::Delete { path } => self.delete(context, ChangeKind::Delete, path),
            Txn::SetData { path, data, version } => self.update(context, ChangeKind::SetData, path, |node| {
                (node.data, node.version) = (Some(data.map(<[u8]>::to_vec)), Some(*version));
            }),
            Txn::SetAcl { path, acl, .. } => {
                self.update(context, ChangeKind::SetAcl, path, |node| node.acl = Some(acl.to_acls()));
            }
            Txn::CloseSession { paths } => {
                let mut owned = self.ephemerals.remove(&session).unwrap_or_default();
                owned.extend(paths.iter().flatten().map(ToString::to_string));
                owned.iter().for_each(|path| self.delete(context, ChangeKind::SessionEnded, path));
            }
            // A multi with an error changes nothing.
            Txn::Multi(subs) if !subs.iter().any(|sub| matches!(sub.txn, Txn::Error { .. })) => {
                for (position, sub) in (1..).zip(subs) {
                    self.apply(Context { part: Some((position, subs.len())), ..context }, sub.kind, &sub.txn);
                }
            }
            Txn::Multi(_) | Txn::CreateSession { .. } | Txn::Error { .. } | Txn::Check { .. } => {}
        }
    }

    fn create(&mut self, context: Context<'_>, create: &CreateTxn<'_>, owner: EphemeralOwner) {
        if self.selection.contains(&create.path) {
            let node = NodeState {
                data: Some(create.data.map(<[u8]>::to_vec)),
                version: Some(0),
                acl: Some(create.acl.to_acls()),
                owner: Some(owner),
            };
            self.emit(context, ChangeKind::Create, &create.path, None, Some(&node));
            self.insert(&create.path, node);
        }
    }

    fn update(
        &mut self,
        context: Context<'_>,
        kind: ChangeKind,
        path: &str,
        edit: impl FnOnce(&mut NodeState),
    ) {
        if self.selection.contains(path) {
            let before = self.nodes.remove(path).unwrap_or_default();
            let mut after = before.clone();
            edit(&mut after);
            self.emit(context, kind, path, Some(&before), Some(&after));
            self.nodes.insert(path.to_owned(), after);
        }
    }

    fn delete(&mut self, context: Context<'_>, kind: ChangeKind, path: &str) {
        if self.selection.contains(path) {
            let before = self.nodes.remove(path).unwrap_or_default();
            if let Some(EphemeralOwner::Session(session)) = before.owner
                && let Some(owned) = self.ephemerals.get_mut(&session)
            {
                owned.remove(path);
            }
            self.emit(context, kind, path, Some(&before), None);
        }
    }

    fn insert(&mut self, path: &str, node: NodeState) {
        if let Some(EphemeralOwner::Session(session)) = node.owner {
            self.ephemerals.entry(session).or_default().insert(path.to_owned());
        }
        self.nodes.insert(path.to_owned(), node);
    }

    fn emit(
        &mut self,
        Context { header, actor, part }: Context<'_>,
        kind: ChangeKind,
        path: &str,
        before: Option<&NodeState>,
        after: Option<&NodeState>,
    ) {
        if self.flow.is_continue() && self.selection.since.is_none_or(|since| header.time >= since) {
            self.flow =
                (self.report)(Event::Change(Change { header, actor, part, kind, path, before, after }));
        }
    }
}
