//! Builds the tree on a separate thread while further znodes are being read.

use std::mem;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::{self, JoinHandle};

use zabra_tree::{LoadError, NodeHashes, RecordPage, TreeLoader};
use zabra_types::StatPersisted;

/// The maximum number of znodes in a batch.
const BATCH_NODES: usize = 1024;
/// The size of the paths and data, in bytes, at which a batch is full.
const BATCH_LEN: usize = 256 << 10;
/// The number of batches that may be queued for the thread.
const BATCHES_WAITING: usize = 4;

/// A handle to the thread that inserts znodes into the tree.
#[derive(Debug)]
pub(super) struct Builder {
    batch: Batch,
    /// The amount of tree memory, in bytes, that still has to be preallocated for the znodes read so far.
    room: usize,
    full: SyncSender<Batch>,
    /// Receives batches that the tree-building thread has finished with, so that their buffers can be reused.
    empty: Receiver<Batch>,
    thread: JoinHandle<Result<TreeLoader, LoadError>>,
}

/// A group of consecutive znodes read from a snapshot, sent together to the thread that builds the tree.
#[derive(Debug, Default)]
struct Batch {
    paths: String,
    data: Vec<u8>,
    nodes: Vec<Node>,
    /// Preallocated memory pages, roughly enough to store this batch's znodes. The thread that reads the
    /// snapshot allocates them, because the thread that builds the tree is busier.
    pages: Vec<RecordPage>,
    /// The estimated total number of znodes, once known.
    expected: Option<usize>,
}

#[derive(Debug)]
struct Node {
    path_len: usize,
    data_len: Option<usize>,
    acl: i64,
    stat: StatPersisted,
    sum: NodeHashes,
}

impl Builder {
    /// Starts a thread that inserts the snapshot's remaining znodes into `loader`. Returns the loader as the
    /// error if the thread cannot be spawned.
    pub(super) fn start(loader: TreeLoader) -> Result<Self, Box<TreeLoader>> {
        let (full, batches) = sync_channel(BATCHES_WAITING);
        let (used, empty) = channel();
        let (begin, begun) = channel::<TreeLoader>();
        let work = move || {
            let loader = begun.recv().expect("the loader should be sent right after the thread is spawned");
            build(loader, &batches, &used)
        };
        match thread::Builder::new().name("load".to_owned()).spawn(work) {
            Ok(thread) => match begin.send(loader) {
                Ok(()) => Ok(Self { batch: Batch::default(), room: 0, full, empty, thread }),
                Err(unsent) => Err(Box::new(unsent.0)),
            },
            Err(_) => Err(Box::new(loader)),
        }
    }

    /// Adds a znode. Returns `false` if the thread has found an invalid tree; [`Builder::finish`] then
    /// returns the error.
    pub(super) fn node(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        acl: i64,
        stat: StatPersisted,
        sum: NodeHashes,
    ) -> bool {
        let name_len = path.bytes().rev().take_while(|&byte| byte != b'/').count();
        self.room += RecordPage::space_for_node(name_len, data.map_or(0, <[u8]>::len));
        let batch = &mut self.batch;
        batch.paths.push_str(path);
        batch.data.extend_from_slice(data.unwrap_or_default());
        batch.nodes.push(Node { path_len: path.len(), data_len: data.map(<[u8]>::len), acl, stat, sum });
        let is_full = batch.nodes.len() == BATCH_NODES || batch.paths.len() + batch.data.len() >= BATCH_LEN;
        !is_full || self.send_batch()
    }

    /// Tells the builder thread the estimated total number of znodes, so that it can reserve capacity.
    pub(super) fn expect(&mut self, nodes: usize) {
        self.batch.expected = Some(nodes);
    }

    fn send_batch(&mut self) -> bool {
        self.batch.pages.extend((0..self.room / RecordPage::LEN).map(|_| RecordPage::new()));
        self.room %= RecordPage::LEN;
        let next = self.empty.try_recv().unwrap_or_default();
        self.full.send(mem::replace(&mut self.batch, next)).is_ok()
    }

    /// Waits for the thread to finish and returns the loader.
    ///
    /// # Errors
    /// Fails if the znodes do not form a valid tree.
    pub(super) fn finish(mut self) -> Result<TreeLoader, LoadError> {
        self.send_batch();
        drop(self.full);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn build(
    mut loader: TreeLoader,
    batches: &Receiver<Batch>,
    used: &Sender<Batch>,
) -> Result<TreeLoader, LoadError> {
    while let Ok(mut batch) = batches.recv() {
        if let Some(nodes) = batch.expected.take() {
            loader.reserve(nodes);
        }
        batch.pages.drain(..).for_each(|page| loader.add_spare_page(page));
        let (mut path_at, mut data_at) = (0, 0);
        for Node { path_len, data_len, acl, stat, sum } in batch.nodes.drain(..) {
            let path = &batch.paths[path_at..][..path_len];
            let data = data_len.map(|len| &batch.data[data_at..][..len]);
            loader.hashed_node(path, data, acl, &stat, sum)?;
            path_at += path_len;
            data_at += data_len.unwrap_or(0);
        }
        batch.paths.clear();
        batch.data.clear();
        // The receiver may already be gone at the end.
        let _ = used.send(batch);
    }
    Ok(loader)
}
