//! Watch fan-out: many sessions watch the same znode, and one session changes it.

use crate::Failure;
use crate::filled::fill_flat;
use crate::limits::require_connections;
use crate::waves::in_waves;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_load::requests::{get, set};
use zabra_load::{Engine, Handshake, Process, Queue, StopCondition, connect, node};

/// A session timeout longer than any measurement.
const SESSION_TIMEOUT_MS: i32 = 3_600_000;
/// The maximum number of concurrent handshakes.
const CONCURRENT_HANDSHAKES: usize = 32;
/// The time limit for all watch events to arrive.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(60);

/// A group of sessions that watch the same znode, each on its own connection, plus one session that changes it.
pub(crate) struct WatcherGroup {
    watchers: Engine,
    count: usize,
    writer: Engine,
}

/// The cost of one write and the watch events that it triggers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FanOutCost {
    /// The time from sending the write to receiving the last event.
    pub(crate) elapsed: Duration,
    /// The server's CPU time for the write and all events.
    pub(crate) cpu: Duration,
}

impl WatcherGroup {
    /// Connects `count` sessions.
    ///
    /// # Errors
    /// Fails if the open file limit is too low or the server refuses a connection.
    pub(crate) fn connect_all(addr: SocketAddr, count: usize) -> Result<Self, Failure> {
        require_connections(count)?;
        fill_flat(addr, 1)?;
        let handshake = Handshake { timeout_ms: SESSION_TIMEOUT_MS, at_once: CONCURRENT_HANDSHAKES };
        let watchers = Engine::over(connect(addr, count, handshake)?, 1)?;
        let writer = Engine::over(connect(addr, 1, handshake)?, 1)?;
        Ok(Self { watchers, count, writer })
    }

    /// Sets every watch.
    ///
    /// # Errors
    /// Fails if a connection fails.
    pub(crate) fn watch(&mut self) -> Result<(), Failure> {
        Ok(in_waves(&mut self.watchers, self.count, &get(node(0), true))?)
    }

    /// Changes the znode and waits for every watch event.
    ///
    /// # Errors
    /// Fails if the write fails or events are missing.
    pub(crate) fn fire(&mut self, server: Process) -> Result<FanOutCost, Failure> {
        let write = set(node(0), b"new");
        let cpu = server.cpu_exact()?;
        let begun = Instant::now();
        let mut queue = Queue { requests: std::iter::once(write) };
        let written = self.writer.run(&mut queue, StopCondition::Done, || ())?;
        if written.errors > 0 {
            return Err("the write failed".into());
        }
        self.watchers.wait_events(self.count as u64, EVENTS_TIMEOUT)?;
        let elapsed = begun.elapsed();
        Ok(FanOutCost { elapsed, cpu: server.cpu_exact()?.saturating_sub(cpu) })
    }
}
