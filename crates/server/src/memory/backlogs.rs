//! Closes the connections whose unread replies and waiting requests would exhaust the memory limit.
//!
//! Each connection's buffers are bounded, but the number of connections is not. A closed connection keeps its session.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::warn;
use zabra_system::cgroup::SocketMemory;
use zabra_system::proc_files;
use zabra_types::Now;

use super::shares::{HIGH_PERCENT, MEASURE_DIVISOR, PRESSURE_PERCENT, socket_reserve};
use super::{CHECK_INTERVAL, LIMIT_INTERVAL, measure_process};
use crate::state::Core;
use crate::state::conns::Conn;
use crate::state::memory::LARGE_TRANSFER_LEN;

/// The time after which a client that has neither read nor sent anything counts as stalled.
const STALL_TIME: Duration = Duration::from_secs(5);
/// How often the server looks for stalled clients while memory is short.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// All backlogs together may always take this fraction of the limit. Below it, they are not the cause of a shortage.
const ALLOWANCE_DIVISOR: u64 = 32;
const CREDIT_MIN: u64 = 1 << 20;

/// The unread replies and pending requests of one connection. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    /// The time since the client last read or sent something.
    idle: Duration,
    /// The memory that closing the connection is sure to free.
    memory: u64,
    /// The output that the client has not read. Large znode values in it take memory only once they are overwritten.
    unread: u64,
    is_closing: bool,
}

impl Backlog {
    fn of(conn: &Conn, now: Now, socket: Queues) -> Self {
        let outbox = conn.outbox();
        let progress_ms = outbox.sent_at_ms.max(conn.last_activity_ms());
        Self {
            idle: Duration::from_millis(now.millis().saturating_sub(progress_ms)),
            memory: (outbox.stuck_len + outbox.bytes.len()) as u64 + socket.send + socket.receive,
            unread: outbox.unsent_len() as u64 + socket.send,
            is_closing: conn.is_aborted(),
        }
    }

    fn is_stalled(self) -> bool {
        self.idle >= STALL_TIME && self.unread > 0
    }
}

/// The bytes in a socket's buffers.
#[derive(Clone, Copy, Debug, Default)]
struct Queues {
    send: u64,
    receive: u64,
}

/// The tables in `/proc` show IPv4 clients of a dual-stack port with IPv6 addresses, and have no scope ids.
fn peer_key(address: SocketAddr) -> (IpAddr, u16) {
    (address.ip().to_canonical(), address.port())
}

fn socket_queues() -> HashMap<(IpAddr, u16), Queues> {
    let mut peers = HashMap::<_, Queues>::new();
    for socket in proc_files::all_tcp_sockets() {
        let queues = peers.entry(peer_key(socket.remote_address)).or_default();
        queues.send += u64::from(socket.tx_queue);
        queues.receive += u64::from(socket.rx_queue);
    }
    peers
}

/// Returns the connections to close, given the memory that the process and its sockets use.
///
/// Stalled clients go until the use is down to [`HIGH_PERCENT`]. Others go only above [`PRESSURE_PERCENT`], where
/// there is no time to find out whether they will read. The client that has been idle longest goes first.
fn select<T>(limit: u64, mut used: u64, mut backlogs: Vec<(T, Backlog)>) -> Vec<T> {
    let allowance = limit / ALLOWANCE_DIVISOR;
    for (_, closing) in backlogs.extract_if(.., |(_, backlog)| backlog.is_closing) {
        used = used.saturating_sub(closing.memory);
    }
    backlogs.retain(|(_, backlog)| backlog.memory.max(backlog.unread) >= LARGE_TRANSFER_LEN as u64);
    backlogs.sort_by_key(|(_, backlog)| (!backlog.is_stalled(), Reverse(backlog.idle)));
    let mut held: u64 = backlogs.iter().map(|(_, backlog)| backlog.memory).sum();
    let mut unread: u64 = backlogs.iter().filter(|(_, it)| it.is_stalled()).map(|(_, it)| it.unread).sum();
    let [high, pressure] = [HIGH_PERCENT, PRESSURE_PERCENT].map(|percent| limit / 100 * percent);
    // The margin keeps the next few replies from causing another round.
    let target = if used > pressure { pressure - allowance } else { u64::MAX };
    let is_closed = |(_, backlog): &(T, Backlog)| {
        let is_closed = if backlog.is_stalled() {
            used > high && held.max(unread) > allowance
        } else {
            used > target && held > allowance
        };
        used = used.saturating_sub(backlog.memory);
        held -= backlog.memory;
        unread = unread.saturating_sub(backlog.unread);
        is_closed
    };
    backlogs.into_iter().take_while(is_closed).map(|(conn, _)| conn).collect()
}

/// `sockets` is the part of `used` that is in socket buffers.
async fn shed(core: &Core, limit: u64, used: u64, sockets: u64) {
    // Reading the kernel's table takes milliseconds.
    let queues = if sockets > limit / ALLOWANCE_DIVISOR {
        spawn_blocking(socket_queues).await.unwrap_or_default()
    } else {
        HashMap::new()
    };
    let now = core.clock.now();
    let with_backlog = |conn: Arc<Conn>| {
        let backlog =
            Backlog::of(&conn, now, queues.get(&peer_key(conn.remote())).copied().unwrap_or_default());
        (conn, backlog)
    };
    let closed = select(limit, used, core.conns.all().into_iter().map(with_backlog).collect());
    for conn in &closed {
        conn.outbox().is_shed = true;
        conn.abort();
    }
    if let Some(first) = closed.first() {
        warn!(
            connections = closed.len(), client = %first.remote(),
            "closing connections to free their unread replies and waiting requests: this server and its sockets use {} MiB \
             of the memory limit of {} MiB. The sessions stay valid. Check why these clients do not read, or raise the limit",
            used >> 20,
            limit >> 20
        );
    }
}

/// Returns how much more the sockets may take before all of them get their limit on unsent bytes, or `None` if they
/// have reached that size. Half of the free memory is kept for the sockets of further clients.
fn socket_room(limit: u64, used: u64, sockets: u64) -> Option<u64> {
    let free = (limit / 100 * PRESSURE_PERCENT).saturating_sub(used - sockets);
    (free / 2).min(socket_reserve(limit)).checked_sub(sockets).filter(|room| *room >= limit / MEASURE_DIVISOR)
}

/// Lets the connections finish when the measurements end.
struct UnlimitedOnDrop<'a>(&'a Core);

impl Drop for UnlimitedOnDrop<'_> {
    fn drop(&mut self) {
        self.0.memory.credit.grant(self.0.memory.credit.mark(), None);
    }
}

/// Measures memory periodically and whenever the clients have used up half of their credit. Clients may be waiting for
/// it, so it never takes the serving lock or that of the tree.
pub(crate) async fn run(core: Arc<Core>) {
    let (_on_stop, memory) = (UnlimitedOnDrop(&core), &core.memory);
    let (mut cgroup, mut found_at, mut scanned_at) = (None, None::<Instant>, Instant::now());
    loop {
        let (mark, mut credit, mut has_socket_room) = (memory.credit.mark(), None, true);
        if let Some(limit) = memory.limit() {
            if core.config.owns_process && found_at.is_none_or(|at| at.elapsed() >= LIMIT_INTERVAL) {
                (cgroup, found_at) = (SocketMemory::find(), Some(Instant::now()));
            }
            let sockets = cgroup.as_ref().map_or(0, SocketMemory::bytes);
            memory.socket_bytes.store(sockets, Relaxed);
            let [high, pressure] = [HIGH_PERCENT, PRESSURE_PERCENT].map(|percent| limit / 100 * percent);
            let mut used = sockets + zabra_system::process::anonymous_memory().unwrap_or(0);
            if used > pressure || used > high && scanned_at.elapsed() >= SCAN_INTERVAL {
                used = sockets + measure_process(limit);
                shed(&core, limit, used, sockets).await;
                scanned_at = Instant::now();
            }
            let room = cgroup.as_ref().map_or(Some(u64::MAX), |_| socket_room(limit, used, sockets));
            has_socket_room = room.is_some();
            let free = pressure.saturating_sub(used).min(room.unwrap_or(u64::MAX));
            credit = Some(free.max(limit / MEASURE_DIVISOR).max(CREDIT_MIN));
        }
        memory.has_socket_room.store(has_socket_room, Relaxed);
        memory.credit.grant(mark, credit);
        // A timeout is the periodic check.
        let _ = timeout(core.clock.until_next(CHECK_INTERVAL), memory.credit.low()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn backlog(idle_ms: u64, mib: u64) -> Backlog {
        Backlog {
            idle: Duration::from_millis(idle_ms),
            memory: mib * MIB,
            unread: mib * MIB,
            is_closing: false,
        }
    }

    /// Returns the indices of the closed connections, under a limit of 1,000 MiB.
    fn closed(used_mib: u64, backlogs: &[Backlog]) -> Vec<usize> {
        select(1000 * MIB, used_mib * MIB, backlogs.iter().copied().enumerate().collect())
    }

    #[test]
    fn only_as_many_stalled_clients_are_closed_as_needed_and_the_oldest_first() {
        let backlogs = [backlog(6000, 40), backlog(4000, 40), backlog(9000, 40), backlog(60_000, 0)];
        assert_eq!(
            [800, 830, 860, 900].map(|used| closed(used, &backlogs)),
            [&[][..], &[2], &[2, 0], &[2, 0]]
        );
    }

    #[test]
    fn clients_that_read_are_closed_only_near_the_limit() {
        let backlogs = [backlog(10, 40), backlog(900, 40), backlog(300, 40)];
        assert_eq!([900, 901, 940].map(|used| closed(used, &backlogs)), [&[][..], &[1], &[1, 2]]);
    }

    #[test]
    fn throttled_client_does_not_count_as_stalled() {
        let backlogs = [Backlog { unread: 0, ..backlog(9000, 40) }, backlog(6000, 40)];
        assert_eq!([890, 950].map(|used| closed(used, &backlogs)), [&[1][..], &[1, 0]]);
    }

    #[test]
    fn small_backlogs_stay_if_other_memory_exceeds_the_limit() {
        let shared = Backlog { memory: 0, ..backlog(10, 500) };
        assert!(closed(2000, &[backlog(9000, 15), backlog(10, 15), shared]).is_empty());
    }

    #[test]
    fn stalled_clients_are_closed_if_they_may_keep_overwritten_values() {
        assert_eq!(closed(850, &[Backlog { memory: 0, ..backlog(9000, 20) }; 3]), [0, 1]);
    }

    #[test]
    fn bulk_readers_get_an_eighth_of_the_limit_or_half_of_the_free_memory() {
        let room = |(process, sockets)| socket_room(1000, process + sockets, sockets);
        assert_eq!([(100, 25), (100, 120), (800, 10), (950, 0)].map(room), [Some(100), None, Some(40), None]);
    }

    #[test]
    fn connections_that_are_closing_count_as_freed() {
        assert!(closed(940, &[Backlog { is_closing: true, ..backlog(10, 60) }, backlog(900, 60)]).is_empty());
    }
}
