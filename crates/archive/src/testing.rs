//! Support for tests: a faulty store, a server in memory, and the fuzzing entry point.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use zabra_proto::{AclList, CreateTxn, Txn, TxnDigest, TxnHeader, TxnType, decode_txn, encode_txn};
use zabra_storage::{SnapshotOptions, stream_snapshot};
use zabra_system::Clock;
use zabra_tree::{Tree, TreeOptions};
use zabra_types::{OwnerRules, SessionId, Xid, Zxid};

use crate::base::SnapshotMeta;
use crate::checkpoint::Checkpoint;
use crate::encryption::Identities;
use crate::entry::{Actor, Entry};
use crate::note::{Signer, Verifier};
use crate::piece::{self, Piece};
use crate::proof::Proof;
pub use crate::store::faults::{Fault, Faults};
use crate::writer::{Lookup, Origin, Position, Role, Sink, Source};

/// A [`Source`] with a tree and a log in memory. It starts as a standalone server with an empty tree.
pub struct MemorySource(Mutex<Memory>);

struct Memory {
    role: Role,
    tree: Tree,
    /// The log has all transactions after this zxid.
    log_start: Zxid,
    log: Vec<Entry>,
    /// The restored data, until the log is purged.
    origin: Option<(Origin, Vec<u8>)>,
    replaced: Option<Zxid>,
}

impl Default for MemorySource {
    fn default() -> Self {
        Self::with_tree(Tree::new(TreeOptions::default()))
    }
}

impl MemorySource {
    /// Creates a source with an empty tree.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a source with this tree and an empty log.
    pub fn with_tree(tree: Tree) -> Self {
        Self(Mutex::new(Memory {
            role: Role::Standalone,
            log_start: tree.last_zxid(),
            tree,
            log: Vec::new(),
            origin: None,
            replaced: None,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies and logs a transaction.
    ///
    /// # Panics
    /// Panics if the payload is not a transaction.
    pub fn commit(&self, payload: impl Into<Bytes>, actor: Option<Arc<Actor>>) {
        let entry = Entry::new(payload, actor).expect("the payload should be a transaction");
        let (header, txn, _) = decode_txn(&entry.payload).expect("the payload should be a transaction");
        let mut memory = self.lock();
        memory.tree.apply(&header, &txn, &mut ());
        memory.log.push(entry.clone());
    }

    /// Creates or changes a child of the root in a transaction with a digest, and returns the transaction.
    pub fn set(&self, zxid: Zxid, path: &str, data: &[u8], actor: Option<Arc<Actor>>) -> Entry {
        let mut memory = self.lock();
        let (path, data, version) = (path.into(), Some(data), zxid.counter() as i32);
        let (kind, txn) = if memory.tree.get(std::borrow::Cow::as_ref(&path)).is_some() {
            (TxnType::SetData, Txn::SetData { path, data, version })
        } else {
            let create = CreateTxn { path, data, acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 };
            (TxnType::Create, Txn::Create(create))
        };
        let session = SessionId::from_raw(1);
        let header =
            TxnHeader { session, cxid: Xid::default(), zxid, time: Clock::wall(), kind: kind.code() };
        memory.tree.apply(&header, &txn, &mut ());
        let mut payload = Vec::new();
        let digest = TxnDigest { version: TxnDigest::VERSION, digest: memory.tree.digest() };
        encode_txn(&mut payload, &header, &txn, Some(digest));
        let entry = Entry { zxid, time: header.time, payload: payload.into(), actor };
        memory.log.push(entry.clone());
        entry
    }

    /// Changes the role.
    pub fn set_role(&self, role: Role) {
        self.lock().role = role;
    }

    /// Discards the log.
    pub fn purge(&self) {
        let mut memory = self.lock();
        memory.log_start = memory.tree.last_zxid();
        memory.log.clear();
        memory.origin = None;
    }

    /// Replaces the tree and discards the log, as a restore does.
    pub fn replace(&self, tree: Tree) {
        let mut memory = self.lock();
        let (mut snapshot, zxid) = (Vec::new(), tree.last_zxid());
        let written = stream_snapshot(&tree, SnapshotOptions::default(), &mut snapshot);
        let origin = written.ok().map(|_| (Origin { zxid, time: Clock::wall() }, snapshot));
        let replaced = Some(memory.tree.last_zxid());
        *memory = Memory { role: memory.role, log_start: zxid, tree, log: Vec::new(), origin, replaced };
    }

    /// Returns the tree's digest.
    pub fn digest(&self) -> u64 {
        self.lock().tree.digest()
    }
}

impl Source for MemorySource {
    fn position(&self) -> Position {
        let memory = self.lock();
        Position { role: memory.role, applied: memory.tree.last_zxid() }
    }

    fn read(&self, after: Zxid, max_bytes: usize, sink: &mut Sink<'_>) -> io::Result<bool> {
        let (memory, mut len) = (self.lock(), 0);
        if after < memory.log_start {
            return Ok(false);
        }
        for entry in &memory.log[memory.log.partition_point(|entry| entry.zxid <= after)..] {
            sink(&entry.payload, entry.actor.as_deref().map(Actor::borrowed));
            len += entry.payload.len();
            if len >= max_bytes {
                break;
            }
        }
        Ok(true)
    }

    fn lookup(&self, zxid: Zxid) -> io::Result<Lookup> {
        let memory = self.lock();
        Ok(match memory.log.iter().find(|entry| entry.zxid == zxid) {
            Some(entry) => Lookup::Found(decode_txn(&entry.payload).map_err(io::Error::other)?.0),
            None if zxid > memory.log_start => Lookup::Absent,
            None => Lookup::Unavailable,
        })
    }

    fn snapshot(&self, out: &mut dyn Write) -> io::Result<SnapshotMeta> {
        let mut bytes = Vec::new();
        let zxid = stream_snapshot(&self.lock().tree, SnapshotOptions::default(), &mut bytes)?;
        out.write_all(&bytes)?;
        Ok(SnapshotMeta { zxid, last_zxid: zxid, members: None, owner_rules: OwnerRules::default() })
    }

    fn origin(&self) -> io::Result<Option<Origin>> {
        Ok(self.lock().origin.as_ref().map(|(origin, _)| *origin))
    }

    fn origin_snapshot(&self, out: &mut dyn Write) -> io::Result<SnapshotMeta> {
        let (Origin { zxid, .. }, bytes) = self.lock().origin.clone().ok_or(io::ErrorKind::NotFound)?;
        out.write_all(&bytes)?;
        Ok(SnapshotMeta { zxid, last_zxid: zxid, members: None, owner_rules: OwnerRules::default() })
    }

    fn replaced(&self) -> Option<Zxid> {
        self.lock().replaced
    }
}

/// Gives `bytes` to every parser of archive data. Must not panic on any input.
pub fn fuzz(bytes: &[u8]) {
    let mut rest = Bytes::copy_from_slice(bytes);
    while let Ok(piece) = Piece::take(&mut rest, "input") {
        let _ = piece.read(&Identities::default(), |_, _| {});
    }
    piece::parse_unsigned(bytes);
    let text = String::from_utf8_lossy(bytes);
    if let Ok(checkpoint) = text.parse::<Checkpoint>() {
        assert_eq!(checkpoint.to_string().parse::<Checkpoint>().ok(), Some(checkpoint));
    }
    if let Ok(proof) = text.parse::<Proof>() {
        let _ = proof.check_hashes();
    }
    let _ = (text.parse::<Verifier>(), text.parse::<Signer>(), Identities::parse(&text));
}
