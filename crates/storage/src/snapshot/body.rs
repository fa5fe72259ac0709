//! Parses the sessions, ACLs and znodes that are common to snapshot files and snapshots sent between servers.

use zabra_proto::{AclList, DecodeError, Reader, TxnDigest, get_persisted};
use zabra_tree::{LoadError, NodeHasher, Tree, TreeLoader, TreeOptions};
use zabra_types::{SessionId, StatPersisted, Zxid};

use super::END_PATH;
use super::build::Builder;
use super::filter::{Keep, SnapshotFilter};

/// The number of znodes read from a snapshot after which the loader moves tree building to a separate thread.
const BUILDER_THREAD_NODES_MIN: u64 = 4096;

/// Controls when the loader estimates a snapshot's total number of znodes: after reading 1/`ESTIMATE_AFTER`
/// of the snapshot. An earlier estimate could be skewed, because the first records may be mostly parent
/// znodes.
const ESTIMATE_AFTER: u64 = 8;

/// Reads the body of a snapshot, record by record.
#[derive(Debug)]
pub(super) struct Body {
    options: TreeOptions,
    sums: NodeHasher,
    /// The tree being loaded, until it is handed to the builder thread.
    loader: TreeLoader,
    builder: Option<Builder>,
    next: NextRecord,
    nodes: u64,
    /// The total size in bytes of the znodes read so far.
    nodes_len: u64,
    /// The approximate size in bytes of all znodes in the snapshot, used to estimate how many there are. Set
    /// to `None` once that estimate has been made.
    len: Option<u64>,
    /// Whether records are added to the tree. If not, they are only parsed.
    builds: bool,
}

/// The kind of snapshot record that the parser expects next.
#[derive(Clone, Copy, Debug)]
enum NextRecord {
    SessionCount,
    Session { left: usize },
    AclCount,
    Acl { left: usize },
    Node,
    Nothing,
}

impl Body {
    /// Creates a parser. `len` is the approximate size of the body in bytes, if known.
    pub(super) fn new(options: TreeOptions, len: Option<u64>) -> Self {
        Self {
            options,
            sums: NodeHasher::new(options),
            loader: TreeLoader::new(options),
            builder: None,
            next: NextRecord::SessionCount,
            nodes: 0,
            nodes_len: 0,
            len,
            builds: true,
        }
    }

    /// Creates a parser that discards the records.
    pub(super) fn discarding() -> Self {
        Self { builds: false, ..Self::new(TreeOptions::default(), None) }
    }

    /// Parses one snapshot record (a count, session, ACL or znode) and returns whether it was the last. If
    /// the input holds only part of the record, nothing changes and the call can be retried with more data.
    /// An invalid tree structure may be reported a few znodes late.
    pub(super) fn next(&mut self, reader: &mut Reader<'_>) -> Result<Result<bool, LoadError>, DecodeError> {
        self.next_filtered(reader, &mut ())
    }

    /// Like [`Body::next`], but loads only what `filter` keeps.
    pub(super) fn next_filtered(
        &mut self,
        reader: &mut Reader<'_>,
        filter: &mut (impl SnapshotFilter + ?Sized),
    ) -> Result<Result<bool, LoadError>, DecodeError> {
        self.next = match self.next {
            NextRecord::SessionCount => sessions(count(reader, "sessions")?),
            NextRecord::Session { left } => {
                let (id, timeout_ms) = (reader.i64("session id")?, reader.i32("timeout")?);
                if self.builds {
                    self.loader.session(SessionId::from_raw(id), timeout_ms);
                }
                sessions(left)
            }
            NextRecord::AclCount => acls(count(reader, "acls")?),
            NextRecord::Acl { left } => {
                let id = reader.i64("acl id")?;
                let before = reader.rest().len();
                let list = AclList::decode(reader)?;
                filter.acl(id, before - reader.rest().len());
                if self.builds {
                    self.loader.acl(id, list);
                }
                acls(left)
            }
            NextRecord::Node => {
                let before = reader.rest().len();
                let path = reader.required_text("path")?;
                if path == END_PATH {
                    NextRecord::Nothing
                } else {
                    let data = reader.buffer("data")?;
                    let acl = reader.i64("acl")?;
                    let stat = get_persisted(reader)?;
                    self.nodes_len += (before - reader.rest().len()) as u64;
                    filter.stat(&stat);
                    let keep = filter.node(&path, acl, data.map_or(0, <[u8]>::len));
                    if self.builds
                        && keep != Keep::Nothing
                        && let Err(error) = self.node(&path, data.filter(|_| keep == Keep::All), acl, stat)
                    {
                        return Ok(Err(error));
                    }
                    NextRecord::Node
                }
            }
            NextRecord::Nothing => NextRecord::Nothing,
        };
        Ok(Ok(matches!(self.next, NextRecord::Nothing)))
    }

    fn node(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        acl: i64,
        stat: StatPersisted,
    ) -> Result<(), LoadError> {
        self.nodes += 1;
        if self.nodes == BUILDER_THREAD_NODES_MIN {
            let loader = std::mem::replace(&mut self.loader, TreeLoader::new(self.options));
            match Builder::start(loader) {
                Ok(builder) => self.builder = Some(builder),
                Err(loader) => self.loader = *loader,
            }
        }
        let Some(builder) = &mut self.builder else {
            return self.loader.node(path, data, acl, &stat);
        };
        if let Some(len) = self.len.filter(|len| self.nodes_len >= len / ESTIMATE_AFTER) {
            let each = (self.nodes_len / self.nodes).max(1);
            builder.expect(usize::try_from(len / each).unwrap_or(usize::MAX));
            self.len = None;
        }
        let sum = self.sums.of(path, data, &stat);
        if builder.node(path, data, acl, stat, sum) {
            return Ok(());
        }
        match self.builder.take() {
            Some(builder) => builder.finish().map(|loader| self.loader = loader),
            None => Ok(()),
        }
    }

    /// Returns the number of znodes read.
    pub(super) fn nodes(&self) -> u64 {
        self.nodes
    }

    /// Returns the finished tree; see [`TreeLoader::finish`].
    ///
    /// # Errors
    /// Fails if the znodes do not form a valid tree.
    pub(super) fn finish(self, zxid: Zxid, digest: Option<(Zxid, TxnDigest)>) -> Result<Tree, LoadError> {
        let loader = match self.builder {
            Some(builder) => builder.finish()?,
            None => self.loader,
        };
        loader.finish(zxid, digest)
    }
}

/// Reads a count. As in ZooKeeper, a null or negative count means zero.
fn count(reader: &mut Reader<'_>, field: &'static str) -> Result<usize, DecodeError> {
    Ok(reader.count(field)?.unwrap_or(0))
}

/// Returns the kind of record to expect when `left` sessions remain to be read: another session, or the ACL
/// count.
fn sessions(left: usize) -> NextRecord {
    left.checked_sub(1).map_or(NextRecord::AclCount, |left| NextRecord::Session { left })
}

fn acls(left: usize) -> NextRecord {
    left.checked_sub(1).map_or(NextRecord::Node, |left| NextRecord::Acl { left })
}
