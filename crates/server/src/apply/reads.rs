//! Executes read requests. A read normally runs immediately in its connection's task. A read that is queued
//! behind a write runs later, in the thread that applies that write.

use std::ops::DerefMut;

use parking_lot::Mutex;
use tracing::warn;
use zabra_config::SHARED_SETTINGS_PATH;
use zabra_node::{
    ClientRequest, QueuedRead, Reads, Released, WatchAccess, WatchTable, put_announcement, reply,
};
use zabra_proto::{
    KeeperRead, MultiRead, OpCode, Reader, begin_frame, end_frame, put_reply_header, read_multi_read,
};
use zabra_tree::Tree;
use zabra_types::{KeeperError, Xid, Zxid};

use crate::state::Core;
use crate::state::conns::{Conn, Outbox, RESERVED_LEN_MAX};
use crate::state::memory::ClientMemory;
use crate::stats::Tally;

/// Size of a frame's length prefix, which statistics exclude.
const FRAME_LEN_BYTES: usize = 4;

/// The size of the unsent replies above which no further queued read is answered. The queue is limited by
/// estimates, which are far too low if a write ahead of the reads enlarges their znodes.
const RELEASED_LEN_MAX: usize = 16 * RESERVED_LEN_MAX;

/// The watch table, locked only when a request sets or removes a watch.
pub(crate) struct LazyWatchLock<'a>(pub(crate) &'a Mutex<WatchTable>);

impl WatchAccess for LazyWatchLock<'_> {
    fn table(&mut self) -> impl DerefMut<Target = WatchTable> {
        self.0.lock()
    }
}

/// The watch table, whose size is reported to the memory guard whenever a request uses it.
struct GuardedWatches<'a, W>(&'a mut W, &'a ClientMemory);

impl<W: WatchAccess> WatchAccess for GuardedWatches<'_, W> {
    fn table(&mut self) -> impl DerefMut<Target = WatchTable> {
        let table = self.0.table();
        self.1.review(&table);
        table
    }
}

/// The context for writing replies to one client. The caller holds the locks on the tree and on the
/// connection's output buffer.
pub(crate) struct Replies<'a, 't> {
    /// The server's shared state.
    pub(crate) core: &'a Core,
    /// Accumulates statistics for the replies.
    pub(crate) tally: &'a mut Tally<'t>,
    /// The client's connection.
    pub(crate) conn: &'a Conn,
    /// The buffer that replies are appended to.
    pub(crate) outbox: &'a mut Outbox,
    /// The tree that reads are served from.
    pub(crate) tree: &'a Tree,
}

impl Replies<'_, '_> {
    /// Executes a read request and appends its reply. All earlier requests of the session must already have
    /// been answered. The caller records the read's latency. Returns the number of nodes that an
    /// extension's listings visited.
    pub(crate) fn reply_to_read(
        &mut self,
        request: &ClientRequest<'_>,
        watches: &mut impl WatchAccess,
    ) -> usize {
        let ClientRequest { xid, op, body, .. } = *request;
        let core = self.core;
        let watches = &mut GuardedWatches(watches, &core.memory.clients);
        let last_zxid = core.db.reported_zxid(self.tree);
        let start = self.outbox.bytes.len();
        let Outbox { bytes, inserts, admissions, .. } = &mut *self.outbox;
        let reads = Reads {
            tree: self.tree,
            last_zxid,
            schemes: &core.rules.schemes,
            skip_acl: core.rules.options.skip_acl,
            field_limit: core.rules.field_limit(),
            multi_read: &core.rules.multi_read,
            admissions,
        };
        let mut visited = 0;
        if op.is_extension() {
            if is_long_listing(self.tree, op, body) {
                core.listing_buffer.lend_to(bytes);
            }
            let page_len_max = core.rules.limits.frame_len_max;
            visited = reads
                .answer_extension(self.conn.id(), request, page_len_max, watches, bytes, inserts)
                .visited;
        } else if reads.answer_sharing(self.conn.id(), request, watches, bytes, inserts)
            == Some(KeeperError::NoNode)
            && op == OpCode::GetData
        {
            self.announce_extensions(request, start, last_zxid);
        }
        self.tally.session = request.session;
        self.tally.executed(op);
        record_namespace_read(self.tally, op, body, &self.outbox.bytes[start..]);
        self.count_reply(start, op, xid, last_zxid);
        visited
    }

    /// Replaces the `NoNode` reply at offset `start` of the output buffer if the `getData` request asks which
    /// extensions or shared settings this server has.
    #[inline(never)]
    fn announce_extensions(&mut self, request: &ClientRequest<'_>, start: usize, last_zxid: Zxid) {
        let Some(path) = path_of(request.body) else { return };
        let rules = &self.core.rules;
        let has_ttl_nodes = rules.options.owner_rules.extended_types;
        let data = if path == SHARED_SETTINGS_PATH {
            let settings = self.core.config.shared_settings();
            let lines: Vec<_> = settings.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
            Some(lines.concat().into_bytes())
        } else {
            self.conn
                .dialect()
                .and_then(|it| it.announcement(path, has_ttl_nodes, rules.limits.frame_len_max))
        };
        if let Some(data) = data {
            self.outbox.bytes.truncate(start);
            put_announcement(&mut self.outbox.bytes, request.xid, last_zxid, &data);
        }
    }

    /// Replies to a read that was queued behind earlier requests, now that they have completed.
    pub(crate) fn reply_to_queued_read(
        &mut self,
        read: &QueuedRead,
        watches: &mut WatchTable,
        latency_ms: u64,
    ) {
        let QueuedRead { xid, op, ref body, ref identities } = *read;
        let request = ClientRequest { session: self.conn.session(), xid, op, body, identities };
        self.reply_to_read(&request, watches);
        self.tally.reads(latency_ms, 1);
        self.outbox.stats.record_latency(self.tally.now, latency_ms, 1);
    }

    /// Answers the requests that were queued behind a write or `sync`, after that request has completed.
    /// Stops at the next write or `sync` that is still in flight.
    pub(crate) fn run_released(&mut self, watches: &mut WatchTable, latency_ms: u64) {
        while self.outbox.gate.is_waiting() {
            if self.outbox.bytes.len() > RELEASED_LEN_MAX {
                return self.give_up();
            }
            let Some(released) = self.outbox.gate.pop() else { return };
            match released {
                Released::Read(read) => self.reply_to_queued_read(&read, watches, latency_ms),
                Released::Refusal(xid, op, error) => self.refuse(op, xid, error),
                Released::LocalSessionClose(xid) => self.confirm_local_session_close(xid),
                Released::Reply(reply) => self.outbox.bytes.extend_from_slice(&reply),
            }
        }
    }

    /// Aborts the connection. A queued read cannot wait for the client to catch up, because it must not see the
    /// session's later writes. The unanswered requests stay queued, so that no later request overtakes them.
    #[cold]
    fn give_up(&self) {
        warn!(
            client = %self.conn.remote(), session = %self.conn.session(),
            "closing a connection whose pipelined reads need too much memory; its session remains valid"
        );
        self.conn.abort();
    }

    /// Sends an error reply for a request that was rejected without a transaction.
    pub(crate) fn refuse(&mut self, op: OpCode, xid: Xid, error: KeeperError) {
        let (start, last_zxid) = (self.outbox.bytes.len(), self.core.db.reported_zxid(self.tree));
        reply::put_refusal(&mut self.outbox.bytes, xid, error, last_zxid);
        self.record_reply(start, op, xid, last_zxid, 0);
    }

    /// Confirms that the client's local session is closed. The connection closes after this reply.
    pub(crate) fn confirm_local_session_close(&mut self, xid: Xid) {
        let (start, last_zxid) = (self.outbox.bytes.len(), self.core.db.reported_zxid(self.tree));
        let out = &mut self.outbox.bytes;
        let frame = begin_frame(out);
        put_reply_header(out, xid, last_zxid, None);
        end_frame(out, frame);
        self.outbox.closing = true;
        self.record_reply(start, OpCode::CloseSession, xid, last_zxid, 0);
    }

    /// Records statistics for the reply that was just appended at offset `start` of the connection's output
    /// buffer.
    pub(crate) fn record_reply(&mut self, start: usize, op: OpCode, xid: Xid, zxid: Zxid, latency_ms: u64) {
        self.count_reply(start, op, xid, zxid);
        self.outbox.stats.record_latency(self.tally.now, latency_ms, 1);
    }

    fn count_reply(&mut self, start: usize, op: OpCode, xid: Xid, zxid: Zxid) {
        let len = self.outbox.len_from(start).saturating_sub(FRAME_LEN_BYTES);
        self.tally.reply(len, op == OpCode::Ping);
        self.outbox.stats.record_reply(op.tag(), xid.raw(), zxid.raw());
    }
}

/// Estimates the size in bytes of the reply to a read, based on the current tree.
pub(crate) fn expected_len(tree: &Tree, op: OpCode, body: &[u8]) -> usize {
    /// The assumed size in bytes of a `getEphemerals` reply. A fixed estimate is used because computing the
    /// real size would cost as much as building the reply.
    const EPHEMERALS_LEN: usize = 256 * 1024;
    match op {
        OpCode::GetData => path_of(body).map_or(0, |path| data_len(tree, path)),
        OpCode::GetChildren | OpCode::GetChildren2 => path_of(body).map_or(0, |path| names_len(tree, path)),
        OpCode::MultiRead => {
            let parts = read_multi_read(&mut Reader::new(body)).unwrap_or_default();
            let part_len = |part: &MultiRead<'_>| match part {
                MultiRead::GetData(read) => data_len(tree, &read.path),
                MultiRead::GetChildren(read) => names_len(tree, &read.path),
                MultiRead::WithoutPath => 0,
            };
            parts.iter().map(part_len).sum()
        }
        OpCode::GetEphemerals => EPHEMERALS_LEN,
        OpCode::KeeperMultiRead => {
            let parts = KeeperRead::decode_multi(&mut Reader::new(body)).unwrap_or_default();
            parts.iter().map(|part| keeper_read_len(tree, part)).sum()
        }
        _ if op.is_extension() => {
            KeeperRead::decode(op, &mut Reader::new(body)).map_or(0, |read| keeper_read_len(tree, &read))
        }
        _ => 0,
    }
}

fn keeper_read_len(tree: &Tree, read: &KeeperRead<'_>) -> usize {
    match read {
        KeeperRead::GetData(read) => STAT_LEN + data_len(tree, &read.path),
        KeeperRead::GetChildren(read) | KeeperRead::GetChildren2(read) => names_len(tree, &read.path),
        KeeperRead::FilteredList(list) => names_len(tree, &list.parent.path),
        KeeperRead::Page(page) => names_len(tree, &page.parent.path),
        // Their size is unknown without visiting every node. Reserving the maximum makes the connection's
        // next request wait, so that only one such reply is built at a time.
        KeeperRead::ListWithData(_) | KeeperRead::ListRecursive(_) | KeeperRead::Walk(_) => RESERVED_LEN_MAX,
        KeeperRead::Exists(_) | KeeperRead::CheckNotExists(_) | KeeperRead::CheckStat(_) => STAT_LEN,
    }
}

/// Returns whether a request lists so many children with their details that the reply takes about a megabyte
/// or more.
fn is_long_listing(tree: &Tree, op: OpCode, body: &[u8]) -> bool {
    const CHILDREN_MIN: u32 = 8192;
    let parent = || tree.get_by_bytes(path_bytes_of(body)?);
    op == OpCode::ListWithData && parent().is_some_and(|parent| parent.num_children() >= CHILDREN_MIN)
}

fn data_len(tree: &Tree, path: &str) -> usize {
    tree.get(path).and_then(|node| node.data()).map_or(0, <[u8]>::len)
}

/// Estimates the encoded size of a znode's child names.
fn names_len(tree: &Tree, path: &str) -> usize {
    /// The least assumed size of one name, including its length prefix.
    const NAME_LEN: usize = 24;
    let Some(node) = tree.get(path) else { return 0 };
    let first_len = node.child_nodes().next().map_or(0, |child| 4 + child.name().len());
    node.num_children() as usize * first_len.max(NAME_LEN)
}

/// Returns the path at the start of a read request's body.
fn path_of(body: &[u8]) -> Option<&str> {
    str::from_utf8(path_bytes_of(body)?).ok()
}

fn path_bytes_of(body: &[u8]) -> Option<&[u8]> {
    let (len, rest) = body.split_first_chunk()?;
    rest.get(..usize::try_from(i32::from_be_bytes(*len)).ok()?)
}

/// Encoded size of a `Stat`.
const STAT_LEN: usize = 68;
/// Size of a reply's header: length, xid, zxid and error code.
const HEAD_LEN: usize = 20;

/// Records the size of a single-znode read in the `read_per_namespace` metric. As in ZooKeeper, the size is
/// the sum of the path, the data or child names, and a `Stat`. The `Stat` is counted even if the reply has
/// none.
fn record_namespace_read(tally: &mut Tally<'_>, op: OpCode, body: &[u8], reply: &[u8]) {
    let Some((&[_, _, _, _, head @ ..], answer)) = reply.split_first_chunk::<HEAD_LEN>() else { return };
    let failed = !head.ends_with(&[0; 4]);
    // Null data is encoded with length -1.
    let counted =
        |bytes: &[u8]| bytes.first_chunk().map_or(0, |len| i32::from_be_bytes(*len).max(0) as usize);
    let payload_len = match op {
        _ if failed => return,
        OpCode::Exists => 0,
        OpCode::GetData => counted(answer),
        // Leave out the 4-byte child count and each name's 4-byte length prefix.
        OpCode::GetChildren => answer.len().saturating_sub(4 + 4 * counted(answer)),
        OpCode::GetChildren2 => answer.len().saturating_sub(STAT_LEN + 4 + 4 * counted(answer)),
        _ => return,
    };
    if let Some(path) = path_bytes_of(body) {
        tally.read_node(path, (path.len() + payload_len + STAT_LEN) as u64);
    }
}

#[cfg(test)]
mod tests {
    use zabra_node::ConnId;
    use zabra_proto::{FieldLimit, MultiHeader, Put, write_multi_end};
    use zabra_tree::TreeOptions;
    use zabra_types::SessionId;

    use super::*;
    use crate::testing::create_node;

    /// The server uses `expected_len` to reserve memory for the reply to a queued read, so that estimate must
    /// be close to the actual reply size.
    #[test]
    fn estimated_size_of_a_read_reply_is_within_a_factor_of_two_of_its_actual_size() {
        let mut tree = Tree::new(TreeOptions::default());
        create_node(&mut tree, "/long", &[7; 10_000]);
        create_node(&mut tree, "/dir", b"");
        for child in 0..1000 {
            create_node(&mut tree, &format!("/dir/a-child-with-{child:08}"), b"");
        }
        create_node(&mut tree, "/urls", b"");
        for child in 0..100 {
            create_node(&mut tree, &format!("/urls/{child:0500}"), b"");
        }
        let one = |path: &str| {
            let mut body = Vec::new();
            body.put_text(path);
            body.put_bool(false);
            body
        };
        let mut many = Vec::new();
        for _ in 0..100 {
            for (op, path) in [(OpCode::GetData, "/long"), (OpCode::GetChildren, "/dir")] {
                MultiHeader::result(op).encode(&mut many);
                many.extend(one(path));
            }
        }
        write_multi_end(&mut many);
        let reads = Reads {
            tree: &tree,
            last_zxid: tree.last_zxid(),
            schemes: &zabra_auth::Providers::default(),
            skip_acl: true,
            field_limit: FieldLimit::default(),
            multi_read: &zabra_node::MultiReadLimits::UNSET,
            admissions: &zabra_node::Admissions::default(),
        };
        for (op, body) in [
            (OpCode::GetData, one("/long")),
            (OpCode::GetChildren, one("/dir")),
            (OpCode::GetChildren2, one("/urls")),
            (OpCode::MultiRead, many),
        ] {
            let mut reply = Vec::new();
            let mut watches = WatchTable::new(crate::options::hash_key());
            let (session, xid) = (SessionId::NONE, Xid::from_raw(1));
            let request = ClientRequest { session, xid, op, body: &body, identities: &[] };
            reads.answer(ConnId::new(0), &request, &mut watches, &mut reply);
            let expected = expected_len(&tree, op, &body);
            assert!(reply.len() / 2 < expected && expected < reply.len() * 2, "{op:?}: {expected}");
        }
    }
}
