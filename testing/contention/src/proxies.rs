//! TCP proxies in front of the servers that can cut connections and that count watch events.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use zabra_testkit::{Direction, Proxy, Rng, Verdict};

/// A set of proxies, one per server.
#[derive(Debug)]
pub(crate) struct Proxies {
    proxies: Vec<Proxy>,
    /// Number of watch events sent to clients.
    events: Arc<AtomicU64>,
}

impl Proxies {
    /// Starts the proxies.
    pub(crate) fn open(servers: &[SocketAddr]) -> io::Result<Self> {
        let events = Arc::new(AtomicU64::new(0));
        let start = |&server| {
            let events = Arc::clone(&events);
            Proxy::to(server).hook(move || count_events(Arc::clone(&events))).start()
        };
        let proxies = servers.iter().map(start).collect::<io::Result<_>>()?;
        Ok(Self { proxies, events })
    }

    /// Returns the connect string for clients.
    pub(crate) fn hosts(&self) -> String {
        self.proxies.iter().map(|proxy| proxy.addr().to_string()).collect::<Vec<_>>().join(",")
    }

    /// Cuts a random connection. Returns `false` if there is none.
    pub(crate) fn cut_one(&self, rng: &mut Rng) -> bool {
        let open: Vec<_> = self.proxies.iter().flat_map(Proxy::connections).collect();
        if open.is_empty() {
            return false;
        }
        rng.pick(&open).cut();
        true
    }

    /// Returns the number of watch events sent to clients.
    pub(crate) fn events(&self) -> u64 {
        self.events.load(Relaxed)
    }
}

/// Returns a proxy hook that adds the watch events of one connection to `events`.
fn count_events(events: Arc<AtomicU64>) -> impl FnMut(Direction, &[u8]) -> Verdict {
    let mut frames = WatchEventScanner::default();
    move |direction, chunk| {
        if direction == Direction::ToClient {
            events.fetch_add(frames.events_in(chunk), Relaxed);
        }
        Verdict::Forward
    }
}

/// Counts the watch events in the bytes that a server sends to a client. A watch event is a frame with xid
/// -1. The first frame is skipped, because it is the handshake response.
#[derive(Debug, Default)]
struct WatchEventScanner {
    /// The part of the frame header (length and xid) received so far.
    head: Vec<u8>,
    /// Bytes of the frame that remain after its header.
    rest: usize,
    handshake_seen: bool,
}

impl WatchEventScanner {
    const HEAD_LEN: usize = 8;

    fn events_in(&mut self, mut bytes: &[u8]) -> u64 {
        let mut events = 0;
        while !bytes.is_empty() {
            let skipped = self.rest.min(bytes.len());
            self.rest -= skipped;
            bytes = &bytes[skipped..];
            let wanted = (Self::HEAD_LEN - self.head.len()).min(bytes.len());
            self.head.extend_from_slice(&bytes[..wanted]);
            bytes = &bytes[wanted..];
            if let &[a, b, c, d, ref xid @ ..] = &self.head[..]
                && xid.len() == 4
            {
                // The length includes the 4-byte xid, which has already been read.
                self.rest = (u32::from_be_bytes([a, b, c, d]) as usize).saturating_sub(4);
                events += u64::from(self.handshake_seen && xid == [0xff; 4]);
                self.handshake_seen = true;
                self.head.clear();
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_events_are_counted_for_any_chunk_size() {
        let mut bytes = Vec::new();
        for (xid, len) in [(-1_i32, 36_u32), (1, 4), (-1, 30), (-2, 16), (-1, 4), (7, 100)] {
            bytes.extend(len.to_be_bytes());
            bytes.extend(xid.to_be_bytes());
            bytes.extend(vec![0xff; len as usize - 4]);
        }
        for step in [1, 3, 7, 8, 1000] {
            let mut frames = WatchEventScanner::default();
            let events: u64 = bytes.chunks(step).map(|chunk| frames.events_in(chunk)).sum();
            assert_eq!(events, 2, "in steps of {step}");
        }
    }
}
