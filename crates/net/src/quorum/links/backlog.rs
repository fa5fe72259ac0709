//! The packets for a learner that is far behind, stored without their transactions.
//!
//! The leader follows the fastest quorum, so a slower learner can fall behind by any amount. Its backlog records only
//! ranges of zxids, and the transactions are read from the log when their turn comes. The learner receives the same
//! packets in the same order, except that a COMMIT may overtake later PROPOSALs.

use std::io::{self, Write};
use std::ops::Range;

use bytes::Bytes;
use zabra_proto::{PacketKind, QuorumPacket};
use zabra_types::Zxid;

use super::HistoryStore;
use crate::Suspension;

/// Encodes a packet in the form that the learner understands.
pub(super) type Encode<'a> = &'a dyn Fn(&QuorumPacket, &mut Vec<u8>);

#[derive(Debug)]
pub(super) struct Backlog {
    /// The last zxid that was flushed when purging was suspended. Later transactions are certain to stay in the log.
    /// Earlier ones may have been purged or have arrived in a snapshot, and are kept in memory.
    logged_after: Zxid,
    steps: Vec<Step>,
    /// The memory in use, in bytes.
    len: usize,
    _purge_suspension: Option<Suspension>,
}

/// Consecutive transactions and consecutive COMMITs, as raw zxids, and the other packets that follow them.
#[derive(Debug)]
struct Step {
    /// PROPOSAL or INFORM.
    kind: PacketKind,
    transactions: Range<i64>,
    commits: Range<i64>,
    encoded: Vec<u8>,
}

impl Backlog {
    pub(super) fn new(logged_after: Zxid, purge_suspension: Option<Suspension>) -> Self {
        Self { logged_after, steps: Vec::new(), len: 0, _purge_suspension: purge_suspension }
    }

    pub(super) fn memory_len(&self) -> usize {
        self.len
    }

    /// Returns the last transaction that is read from the log.
    pub(super) fn last_logged(&self) -> Option<Zxid> {
        let last = self.steps.iter().rfind(|step| !step.transactions.is_empty())?;
        Some(Zxid::from_raw(last.transactions.end - 1))
    }

    pub(super) fn push(&mut self, packet: &QuorumPacket, encode: Encode<'_>) {
        let (kind, zxid) = (packet.kind, packet.zxid.raw());
        let continues = |range: &Range<i64>| range.is_empty() || range.end == zxid;
        let extend = |range: &mut Range<i64>| {
            *range = if range.is_empty() { zxid } else { range.start }..zxid + 1;
        };
        match kind {
            PacketKind::Proposal | PacketKind::Inform if packet.zxid > self.logged_after => {
                let step = self.step(|last| {
                    last.encoded.is_empty()
                        && continues(&last.transactions)
                        && (last.kind == kind || last.transactions.is_empty())
                });
                step.kind = kind;
                extend(&mut step.transactions);
            }
            PacketKind::Commit => {
                extend(&mut self.step(|last| last.encoded.is_empty() && continues(&last.commits)).commits);
            }
            _ => {
                let encoded = &mut self.step(|_| true).encoded;
                let before = encoded.len();
                encode(packet, encoded);
                self.len += encoded.len() - before;
            }
        }
    }

    /// Returns the last step if it `fits`, and otherwise a new one.
    fn step(&mut self, fits: impl Fn(&Step) -> bool) -> &mut Step {
        if !self.steps.last().is_some_and(fits) {
            let (kind, encoded) = (PacketKind::Proposal, Vec::new());
            self.steps.push(Step { kind, transactions: 0..0, commits: 0..0, encoded });
            self.len += size_of::<Step>();
        }
        let last = self.steps.len() - 1;
        &mut self.steps[last]
    }

    /// Writes the packets to `out`. The log must be flushed up to [`Self::last_logged`].
    pub(super) fn write(
        mut self,
        history: &dyn HistoryStore,
        encode: Encode<'_>,
        out: &mut dyn Write,
    ) -> Result<(), String> {
        let first = self.steps.iter().find(|step| !step.transactions.is_empty());
        let range = first.map(|step| step.transactions.start).zip(self.last_logged());
        let mut steps = self.steps.iter_mut().peekable();
        let mut bytes = Vec::new();
        if let Some((first, last)) = range {
            // One pass serves all steps, because finding a transaction means reading its file from the start.
            let (after, before) = (Zxid::from_raw(first - 1), Zxid::from_raw(last.raw() + 1));
            history.read_log(after, before, &mut |zxid, payload| {
                if history.is_disk_low() {
                    return Err(io::Error::other(DISK_LOW));
                }
                while let Some(step) = steps.next_if(|step| step.transactions.is_empty()) {
                    step.finish(&mut bytes, out)?;
                }
                // A transaction between two steps, such as a reconfiguration, is among the encoded packets.
                let Some(step) = steps.peek_mut().filter(|step| step.transactions.start == zxid.raw()) else {
                    return Ok(());
                };
                step.transactions.start += 1;
                step.write_commits_before(zxid.raw(), &mut bytes, out)?;
                bytes.clear();
                encode(
                    &QuorumPacket::with_data(step.kind, zxid, Bytes::copy_from_slice(payload)),
                    &mut bytes,
                );
                out.write_all(&bytes)
            })?;
        }
        for step in steps {
            if !step.transactions.is_empty() {
                return Err(format!("the log lacks transaction {}", Zxid::from_raw(step.transactions.start)));
            }
            step.finish(&mut bytes, out).map_err(|error| error.to_string())?;
        }
        out.flush().map_err(|error| error.to_string())
    }
}

/// The reason for giving up a backlog, which keeps old logs from being purged.
pub(super) const DISK_LOW: &str =
    "the learner is far behind, and this server's disk is too full to keep the log for it; check its network";

impl Step {
    fn write_commits_before(&mut self, end: i64, bytes: &mut Vec<u8>, out: &mut dyn Write) -> io::Result<()> {
        while self.commits.start < end
            && let Some(zxid) = self.commits.next()
        {
            bytes.clear();
            QuorumPacket::bare(PacketKind::Commit, Zxid::from_raw(zxid)).encode(bytes);
            out.write_all(bytes)?;
        }
        Ok(())
    }

    /// Writes the packets that follow the step's transactions.
    fn finish(&mut self, bytes: &mut Vec<u8>, out: &mut dyn Write) -> io::Result<()> {
        self.write_commits_before(i64::MAX, bytes, out)?;
        out.write_all(&self.encoded)
    }
}
