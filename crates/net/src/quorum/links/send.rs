//! The writing side of a quorum connection between a leader and a learner.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::channel;
use tokio::time::{sleep, timeout};
use zabra_proto::{PacketKind, QuorumPacket};
use zabra_types::Zxid;
use zabra_zab::{Input, LinkId};

use super::backlog::Backlog;
use super::pipe::{CHUNKS, ChunkWriter};
use super::queue::{Item, Queue};
use super::{HistoryStore, Inner, LinkError};
use crate::transport::WriteHalf;

const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Runs the writer task of a quorum connection until the connection ends. The task sends the queued items
/// that could not be written without blocking.
pub(super) async fn run(inner: Arc<Inner>, link: LinkId, queue: Arc<Queue>, stream: Arc<WriteHalf>) {
    loop {
        let sent = match queue.next().await {
            Item::Bytes(bytes) => {
                let sent = write_all(&stream, &bytes, inner.options.stall_max).await;
                queue.sent(bytes.len());
                sent
            }
            Item::Backlog(backlog) => send_backlog(&inner, &queue, &stream, *backlog).await,
            Item::Log { after, before } => {
                let queue = Arc::clone(&queue);
                let work = move |history: &dyn HistoryStore, out: ChunkWriter| {
                    send_log(history, &queue, out, after, before)
                };
                send_history(&inner, link, &stream, work).await
            }
            Item::Snapshot => send_history(&inner, link, &stream, send_snapshot).await,
        };
        if let Err(ended) = sent {
            queue.end(ended);
            // The reader task closes the connection and reports the error.
            return;
        }
    }
}

/// Writes all of `bytes`. Fails if the other side reads nothing for `stall_max`.
async fn write_all(stream: &WriteHalf, mut bytes: &[u8], stall_max: Duration) -> Result<(), LinkError> {
    while !bytes.is_empty() {
        match stream.writer().try_write(bytes) {
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                match timeout(stall_max, stream.writable()).await {
                    Ok(writable) => writable?,
                    Err(_) => return Err(LinkError::Stalled(stall_max)),
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn send_backlog(
    inner: &Inner,
    queue: &Arc<Queue>,
    stream: &WriteHalf,
    backlog: Backlog,
) -> Result<(), LinkError> {
    // A proposal is sent before this server has logged it.
    let last = backlog.last_logged();
    while last.is_some_and(|last| inner.flushed() < last) {
        sleep(FLUSH_POLL_INTERVAL).await;
    }
    let (len, encoder) = (backlog.memory_len(), Arc::clone(queue));
    let work = move |history: &dyn HistoryStore, mut out: ChunkWriter| {
        backlog.write(history, &|packet, bytes| encoder.encode(packet, bytes), &mut out)
    };
    send_output(inner, stream, work).await?;
    queue.sent(len);
    Ok(())
}

/// Sends a snapshot or a range of the transaction log. Only a complete transfer is reported to the Zab state
/// machine.
async fn send_history(
    inner: &Inner,
    link: LinkId,
    stream: &WriteHalf,
    work: impl FnOnce(&dyn HistoryStore, ChunkWriter) -> Result<(), String> + Send + 'static,
) -> Result<(), LinkError> {
    send_output(inner, stream, work).await?;
    inner.handle_input(Input::HistorySent(link));
    Ok(())
}

/// Runs `work` on a blocking thread, and sends its output to the learner.
async fn send_output(
    inner: &Inner,
    stream: &WriteHalf,
    work: impl FnOnce(&dyn HistoryStore, ChunkWriter) -> Result<(), String> + Send + 'static,
) -> Result<(), LinkError> {
    let (sender, mut chunks) = channel(CHUNKS);
    let history = Arc::clone(&inner.history);
    let working = inner.runtime.spawn_blocking(move || work(&*history, ChunkWriter::new(sender)));
    while let Some(chunk) = chunks.recv().await {
        write_all(stream, &chunk, inner.options.stall_max).await?;
    }
    match working.await {
        Ok(result) => result.map_err(LinkError::History),
        Err(error) => Err(LinkError::History(error.to_string())),
    }
}

fn send_snapshot(history: &dyn HistoryStore, mut out: ChunkWriter) -> Result<(), String> {
    history.write_snapshot(&mut out)?;
    out.flush().map_err(|error| error.to_string())
}

fn send_log(
    history: &dyn HistoryStore,
    queue: &Queue,
    mut out: ChunkWriter,
    after: Zxid,
    before: Zxid,
) -> Result<(), String> {
    let mut pair = Vec::new();
    history.read_log(after, before, &mut |zxid, payload| {
        pair.clear();
        let payload = queue.translate(payload).map_or_else(|| Bytes::copy_from_slice(payload), Bytes::from);
        QuorumPacket::with_data(PacketKind::Proposal, zxid, payload).encode(&mut pair);
        QuorumPacket::bare(PacketKind::Commit, zxid).encode(&mut pair);
        out.write_all(&pair)
    })?;
    out.flush().map_err(|error| error.to_string())
}
