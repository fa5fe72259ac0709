//! Watch fan-out: many sessions watch the same znodes, and one session changes them.

use crate::Failure;
use crate::waves::{Once, WAVE_DEPTH, in_waves};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_load::requests::{get, multi_set, set};
use zabra_load::{
    Engine, Handshake, Process, Queue, StopCondition, connect, fill_flat, node, require_connections,
};
use zabra_proto::Request;

/// A session timeout longer than any measurement.
const SESSION_TIMEOUT_MS: i32 = 3_600_000;
/// The maximum number of concurrent handshakes.
const CONCURRENT_HANDSHAKES: usize = 32;
/// The time limit for all watch events to arrive.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(60);

/// A group of sessions that watch the same znodes, each on its own connection, plus one session that changes
/// those znodes.
pub(crate) struct WatcherGroup {
    watchers: Engine,
    count: usize,
    nodes: usize,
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
    /// Connects `count` sessions, each of which will watch `nodes` znodes.
    ///
    /// # Errors
    /// Fails if the open file limit is too low or the server refuses a connection.
    pub(crate) fn connect_all(addr: SocketAddr, count: usize, nodes: usize) -> Result<Self, Failure> {
        require_connections(count)?;
        fill_flat(addr, nodes)?;
        let handshake = Handshake { timeout_ms: SESSION_TIMEOUT_MS, at_once: CONCURRENT_HANDSHAKES };
        let watchers = Engine::over(connect(addr, count, handshake)?, WAVE_DEPTH)?;
        let writer = Engine::over(connect(addr, 1, handshake)?, 1)?;
        Ok(Self { watchers, count, nodes, writer })
    }

    /// Returns the number of events that one write triggers.
    pub(crate) fn events(&self) -> usize {
        self.count * self.nodes
    }

    /// Sets every watch.
    ///
    /// # Errors
    /// Fails if a connection fails.
    pub(crate) fn watch(&mut self) -> Result<(), Failure> {
        let gets = (0..self.nodes).map(|n| get(node(n), true)).collect();
        in_waves(&mut self.watchers, self.count, &mut Once::new(self.count, gets))?;
        Ok(())
    }

    /// Changes all znodes in one write and waits for every watch event.
    ///
    /// # Errors
    /// Fails if the write fails or events are missing.
    pub(crate) fn fire(&mut self, server: Process) -> Result<FanOutCost, Failure> {
        let write = match self.nodes {
            1 => set(node(0), b"new"),
            nodes => Request::Multi((0..nodes).map(|n| multi_set(node(n), b"new")).collect()),
        };
        let cpu = server.cpu_exact()?;
        let begun = Instant::now();
        let mut queue = Queue { requests: std::iter::once(write) };
        let written = self.writer.run(&mut queue, StopCondition::Done, || ())?;
        if written.errors > 0 {
            return Err("the write failed".into());
        }
        self.watchers.wait_events(self.events() as u64, EVENTS_TIMEOUT)?;
        let elapsed = begun.elapsed();
        Ok(FanOutCost { elapsed, cpu: server.cpu_exact()?.saturating_sub(cpu) })
    }
}
