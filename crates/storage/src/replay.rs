//! Replays the transaction log onto a tree, on two threads if the log is long.
//!
//! Each thread reads a batch, prepares it and applies it. The threads take turns with the log and with the tree,
//! so batches are applied in order, and one thread reads and prepares while the other applies.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use zabra_proto::decode_txn;
use zabra_tree::{DigestCheck, NodeHasher, ReplayBatch, Tree, TreeOptions};
use zabra_types::Zxid;

use crate::{Damage, DamageKind, LogReader, ReadError};

/// The payload size at which a batch is full. A batch should fit into a CPU's cache.
const BATCH_LEN: usize = 256 << 10;
/// The number of batches after which the second thread starts.
const SINGLE_THREAD_BATCHES: usize = 4;

/// Applies the rest of the log to `tree`, and calls `applied` with each transaction and its digest check.
pub(crate) fn replay(
    reader: &mut LogReader,
    tree: &mut Tree,
    options: TreeOptions,
    applied: &mut (dyn FnMut(Zxid, &[u8], DigestCheck) + Send),
) -> Result<(), ReadError> {
    let hasher = &NodeHasher::new(options);
    let (mut target, mut batch) = (Target { tree, applied }, Batch::default());
    for _ in 0..SINGLE_THREAD_BATCHES {
        let has_more = batch.read(reader);
        target.apply(&batch, batch.prepare(hasher)?);
        if !has_more? {
            return Ok(());
        }
    }
    thread::scope(|scope| {
        let (pass_reader, readers) = channel();
        let (pass_target, targets) = channel();
        // The receivers exist, so sending cannot fail.
        let _ = (pass_reader.send(reader), pass_target.send(target));
        let mut own = Worker { readers, targets, pass_reader, pass_target };
        let (start, started) = channel::<Worker<'_>>();
        let work = move || started.recv().map_or(Ok(()), |worker| worker.run(hasher));
        let Ok(other) = thread::Builder::new().name("replay".to_owned()).spawn_scoped(scope, work) else {
            return own.run(hasher);
        };
        let _ = start.send(own.add_successor());
        let result = own.run(hasher);
        result.and(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// A thread's place in the ring around which the log reader and the tree are passed.
struct Worker<'a> {
    readers: Receiver<&'a mut LogReader>,
    targets: Receiver<Target<'a>>,
    pass_reader: Sender<&'a mut LogReader>,
    pass_target: Sender<Target<'a>>,
}

impl Worker<'_> {
    fn add_successor(&mut self) -> Self {
        let ((pass_reader, readers), (pass_target, targets)) = (channel(), channel());
        Self {
            readers,
            targets,
            pass_reader: std::mem::replace(&mut self.pass_reader, pass_reader),
            pass_target: std::mem::replace(&mut self.pass_target, pass_target),
        }
    }

    /// Replays batches until the log ends or is damaged. A worker acts on either only while it has the tree, so
    /// the earliest error is the one reported. Returning closes the channels, which ends the other worker.
    fn run(self, hasher: &NodeHasher) -> Result<(), ReadError> {
        let mut batch = Batch::default();
        while let Ok(reader) = self.readers.recv() {
            let has_more = batch.read(reader);
            if matches!(has_more, Ok(true)) {
                let _ = self.pass_reader.send(reader);
            }
            let prepared = batch.prepare(hasher);
            let Ok(mut target) = self.targets.recv() else { break };
            target.apply(&batch, prepared?);
            if !has_more? {
                break;
            }
            let _ = self.pass_target.send(target);
        }
        Ok(())
    }
}

struct Target<'a> {
    tree: &'a mut Tree,
    applied: &'a mut (dyn FnMut(Zxid, &[u8], DigestCheck) + Send),
}

impl Target<'_> {
    fn apply(&mut self, batch: &Batch, prepared: ReplayBatch<'_>) {
        prepared.apply(self.tree, &mut |at, check| {
            let entry = &batch.entries[at];
            (self.applied)(entry.zxid, &batch.payloads[entry.payload.clone()], check);
        });
    }
}

/// Consecutive log entries.
#[derive(Default)]
struct Batch {
    /// The zxid before the first entry.
    after: Zxid,
    payloads: Vec<u8>,
    entries: Vec<Entry>,
    files: Vec<PathBuf>,
}

struct Entry {
    zxid: Zxid,
    payload: Range<usize>,
    /// An index into [`Batch::files`].
    file: usize,
    offset: u64,
}

impl Batch {
    /// Replaces the contents with the next entries, and returns whether more may follow. After an error, the batch
    /// holds the entries that precede it.
    fn read(&mut self, reader: &mut LogReader) -> Result<bool, ReadError> {
        self.after = reader.last();
        self.payloads.clear();
        self.entries.clear();
        self.files.clear();
        while self.payloads.len() < BATCH_LEN {
            let Some(entry) = reader.next()? else { return Ok(false) };
            let (zxid, offset, start) = (entry.zxid, entry.offset, self.payloads.len());
            self.payloads.extend_from_slice(entry.payload);
            let file = reader.file().map_or_default(|file| file.as_os_str());
            if self.files.last().is_none_or(|last| last.as_os_str() != file) {
                self.files.push(file.into());
            }
            self.entries.push(Entry {
                zxid,
                payload: start..self.payloads.len(),
                file: self.files.len() - 1,
                offset,
            });
        }
        Ok(true)
    }

    fn prepare(&self, hasher: &NodeHasher) -> Result<ReplayBatch<'_>, Box<Damage>> {
        let (mut txns, mut last) = (Vec::with_capacity(self.entries.len()), self.after);
        for entry in &self.entries {
            txns.push(decode_txn(&self.payloads[entry.payload.clone()]).map_err(|error| {
                let (file, found) = (self.files[entry.file].clone(), DamageKind::BadRecord(error));
                Box::new(Damage { file, offset: entry.offset, last, torn: false, found })
            })?);
            last = entry.zxid;
        }
        Ok(ReplayBatch::new(txns, hasher))
    }
}
