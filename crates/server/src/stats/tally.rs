//! Accumulates statistics for a batch of requests, to update the shared counters only once.

use zabra_proto::OpCode;
use zabra_types::{Now, SessionId};

use super::{Access, Distribution, Namespace, ServerStats, Summary, namespace_of};

/// A meter that can record the same value many times in one call.
pub(crate) trait Record {
    /// Records `value` `n` times.
    fn record_many(&self, value: u64, n: u64);
}

impl Record for Summary {
    fn record_many(&self, value: u64, n: u64) {
        Self::record_many(self, value, n);
    }
}

impl Record for Distribution {
    fn record_many(&self, value: u64, n: u64) {
        Self::record_many(self, value, n);
    }
}

/// A local buffer that reduces updates to a metric shared by all threads. A run of equal values, which is
/// common for latencies in whole milliseconds, is recorded in one call. The last run is recorded on drop.
#[derive(Debug)]
pub(crate) struct BufferedMeter<'a, M: Record> {
    meter: &'a M,
    value: u64,
    count: u64,
}

impl<'a, M: Record> BufferedMeter<'a, M> {
    /// Creates an empty buffer for `meter`.
    pub(crate) fn new(meter: &'a M) -> Self {
        Self { meter, value: 0, count: 0 }
    }

    /// Records a value.
    pub(crate) fn record(&mut self, value: u64) {
        self.record_many(value, 1);
    }

    /// Records `value` `n` times.
    pub(crate) fn record_many(&mut self, value: u64, n: u64) {
        if value != self.value {
            self.flush();
            self.value = value;
        }
        self.count += n;
    }

    fn flush(&mut self) {
        if self.count > 0 {
            self.meter.record_many(self.value, std::mem::take(&mut self.count));
        }
    }
}

impl<M: Record> Drop for BufferedMeter<'_, M> {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Combines consecutive requests with the same size and the same top-level znode into a single update of that
/// znode's size statistics.
#[derive(Debug, Default)]
struct NamespaceBuffer<'a> {
    namespace: Option<&'a Namespace>,
    bytes: u64,
    count: u64,
}

/// A function that selects either the read sizes or the write sizes from a top-level znode's statistics.
type Side = fn(&Namespace) -> &Distribution;

impl<'a> NamespaceBuffer<'a> {
    fn record(&mut self, stats: &'a ServerStats, path: &[u8], bytes: u64, side: Side) {
        let Some(name) = namespace_of(path) else { return };
        let same = self.namespace.is_some_and(|namespace| namespace.name.as_bytes() == name);
        if !same || self.bytes != bytes {
            self.flush(side);
            self.bytes = bytes;
        }
        if !same {
            self.namespace = stats.namespaces.get(name);
        }
        self.count += 1;
    }

    fn flush(&mut self, side: Side) {
        let count = std::mem::take(&mut self.count);
        if let Some(namespace) = self.namespace {
            side(namespace).record_many(self.bytes, count);
        }
    }
}

const READS: Side = |namespace| &namespace.reads;
const WRITES: Side = |namespace| &namespace.writes;

/// The statistics for one batch of replies, added to the server's totals on drop. Drop this value before
/// sending the replies, so that the totals already include a request when its client gets the reply.
#[derive(Debug)]
pub(crate) struct Tally<'a> {
    stats: &'a ServerStats,
    /// The time at which the batch started.
    pub(crate) now: Now,
    replies: u64,
    /// The latest executed operation, and how often it was executed in a row.
    executed: (OpCode, u64),
    bytes: u64,
    /// The last, smallest and largest reply size.
    sizes: [usize; 3],
    requests: BufferedMeter<'a, Summary>,
    reads: BufferedMeter<'a, Distribution>,
    updates: BufferedMeter<'a, Distribution>,
    read_from: NamespaceBuffer<'a>,
    written_to: NamespaceBuffer<'a>,
    /// Number of requests in this batch that read or wrote a znode.
    znode_requests: u64,
    next_sample: u64,
    /// The session to which sampled paths are attributed.
    pub(crate) session: SessionId,
}

impl<'a> Tally<'a> {
    /// Creates an empty tally.
    pub(crate) fn new(stats: &'a ServerStats, now: Now) -> Self {
        Self {
            stats,
            now,
            replies: 0,
            executed: (OpCode::Ping, 0),
            bytes: 0,
            sizes: [0, usize::MAX, 0],
            requests: BufferedMeter::new(&stats.request_latency),
            reads: BufferedMeter::new(&stats.readlatency),
            updates: BufferedMeter::new(&stats.updatelatency),
            read_from: NamespaceBuffer::default(),
            written_to: NamespaceBuffer::default(),
            znode_requests: 0,
            next_sample: stats.paths.until_next(),
            session: SessionId::NONE,
        }
    }

    /// Records the latency of `count` reads.
    pub(crate) fn reads(&mut self, latency_ms: u64, count: u64) {
        self.requests.record_many(latency_ms, count);
        self.reads.record_many(latency_ms, count);
    }

    /// Counts an executed request.
    #[inline]
    pub(crate) fn executed(&mut self, op: OpCode) {
        if op != self.executed.0 {
            self.flush_executed();
        }
        self.executed = (op, self.executed.1 + 1);
    }

    #[inline]
    fn flush_executed(&mut self) {
        if self.executed.1 > 0 {
            self.stats.operations.add(self.executed.0, std::mem::take(&mut self.executed.1));
        }
    }

    /// Records a write's latency.
    pub(crate) fn update(&mut self, latency_ms: u64) {
        self.requests.record(latency_ms);
        self.updates.record(latency_ms);
    }

    /// Records a read of the znode at `path`. `bytes` covers the path, data and `Stat`.
    pub(crate) fn read_node(&mut self, path: &[u8], bytes: u64) {
        self.sample_path(path, Access::Read);
        self.read_from.record(self.stats, path, bytes, READS);
    }

    /// Records a write to the znode at `path`. `bytes` covers the path and data.
    pub(crate) fn wrote_node(&mut self, path: &str, bytes: u64) {
        self.sample_path(path.as_bytes(), Access::Write);
        self.written_to.record(self.stats, path.as_bytes(), bytes, WRITES);
    }

    fn sample_path(&mut self, path: &[u8], access: Access) {
        self.znode_requests += 1;
        if self.znode_requests >= self.next_sample {
            let path = String::from_utf8_lossy(path);
            self.next_sample = self.stats.paths.sample(self.znode_requests, self.session, &path, access);
        }
    }

    /// Records a reply with a payload of `len` bytes. Pings do not count towards `response_bytes`.
    pub(crate) fn reply(&mut self, len: usize, is_ping: bool) {
        let [_, min, max] = self.sizes;
        self.sizes = [len, min.min(len), max.max(len)];
        self.replies += 1;
        if !is_ping {
            self.bytes += len as u64;
        }
    }
}

impl Drop for Tally<'_> {
    fn drop(&mut self) {
        self.flush_executed();
        self.read_from.flush(READS);
        self.written_to.flush(WRITES);
        self.stats.paths.count(self.znode_requests);
        if self.replies == 0 {
            return;
        }
        self.stats.packets_sent.add(self.replies);
        self.stats.response_bytes.add(self.bytes);
        let [last, min, max] = self.sizes;
        self.stats.reply_sizes.record([min, max, last], self.now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::stats::{Sizes, Span};

    #[test]
    fn request_statistics_are_the_same_whether_recorded_in_a_batch_or_one_at_a_time() {
        let stats = ServerStats::default();
        let mut tally = Tally::new(&stats, Now::new(Duration::ZERO));
        for (latency, len) in [(0, 20), (0, 16), (3, 90), (3, 90), (0, 40)] {
            tally.reads(latency, 1);
            tally.reply(len, false);
        }
        tally.update(7);
        tally.reply(16, true);
        assert_eq!(stats.packets_sent.get(), 0);
        drop(tally);
        assert_eq!((stats.packets_sent.get(), stats.response_bytes.get()), (6, 256));
        let sizes = Sizes::default();
        for len in [20, 16, 90, 90, 40, 16] {
            sizes.record(len);
        }
        assert_eq!(stats.reply_sizes.read(), sizes.read());
        let (all, reads) = (stats.request_latency.read(), stats.readlatency.read(Span::All));
        assert_eq!((all.count, all.sum, all.max), (6, 13, 7));
        assert_eq!((reads.summary.count, reads.summary.sum), (5, 6));
        assert_eq!(reads.percentiles.map(|percentiles| (percentiles.p50, percentiles.p99)), Some((0, 3)));
        assert_eq!(stats.updatelatency.read(Span::All).summary.sum, 7);
    }

    #[test]
    fn bytes_are_counted_by_namespace() {
        let stats = ServerStats::default();
        let mut tally = Tally::new(&stats, Now::new(Duration::ZERO));
        for (path, bytes) in [("/a", 10), ("/a/b", 10), ("/b", 10), ("/a", 30), ("/", 99)] {
            tally.read_node(path.as_bytes(), bytes);
        }
        tally.wrote_node("/b/c", 5);
        drop(tally);
        let read = |side: Side| -> Vec<_> {
            let sums = |namespace: &Namespace| {
                let summary = side(namespace).read(Span::All).summary;
                (namespace.name.to_string(), summary.count, summary.sum)
            };
            stats.namespaces.all().into_iter().map(sums).collect()
        };
        assert_eq!(read(READS), [("a".to_owned(), 3, 50), ("b".to_owned(), 1, 10)]);
        assert_eq!(read(WRITES), [("a".to_owned(), 0, 0), ("b".to_owned(), 1, 5)]);
    }

    #[test]
    fn empty_stats_batch_leaves_server_stats_unchanged() {
        let stats = ServerStats::default();
        drop(Tally::new(&stats, Now::new(Duration::ZERO)));
        assert_eq!(stats.reply_sizes.read().last, -1);
        assert_eq!(stats.readlatency.read(Span::All), Default::default());
    }
}
