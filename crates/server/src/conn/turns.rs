//! Fair scheduling: decides when a connection with a deep pipeline must take turns with others.
//!
//! Turns cost system calls, so they are enforced only while there is competition: while a modest client is
//! active, or while several groups of clients write at `globalOutstandingLimit`. A write waits behind all
//! outstanding writes, so that limit is enforced strictly in both cases.
//!
//! Beside a modest client that writes, greedy writes are also paced: they pass through a small window, which
//! bounds the work ahead of that client's next write.
//!
//! Clients that restore many watches take turns too, because thousands of them can reconnect together. They do so
//! even without competition, because a modest client that they have stalled does not look active.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use zabra_proto::{OpClass, OpCode};

use crate::state::Core;
use crate::state::conns::Conn;
use crate::state::scheduling::{PacedTurn, Reservation, Ticket};

/// The number of requests, arriving together, that makes a connection greedy.
const GREEDY_FRAMES: usize = 8;
/// The input length from which two requests are enough, because one read cannot hold many large requests.
const GREEDY_LEN: usize = 32 * 1024;
/// How long a connection stays greedy after that, in milliseconds.
const GREEDY_MS: u64 = 1000;
/// The cost after which a turn ends: 1 for each request and 1 for each KiB of it. The limit on unsent replies
/// bounds what the requests may fetch.
const TURN_COST: usize = 64;
/// The cost of a turn above `globalOutstandingLimit`, which every connection with nothing in flight still gets.
const OVERLOADED_TURN_COST: usize = 4;
/// The cost of one paced turn for every waiting connection. Turns shrink as the queue grows, because a client
/// that gets no reply for seconds disconnects.
const PACED_ROUND_COST: usize = 32 * TURN_COST;
/// The length of input above which a connection keeps taking turns after the competition has ended.
const BACKLOG_LEN: usize = 64 * 1024;
/// The length of a ping, the shortest frame.
const PING_LEN: usize = 12;
/// How often the connection whose turn it is checks for a free place below `globalOutstandingLimit`.
const PLACE_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The length from which a `setWatches` request takes a turn.
const LONG_SET_WATCHES_LEN: usize = 512;

/// Whether a connection that has a ticket can begin its turn.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    Now,
    WhenWoken,
    /// The connection must ask again after this time, or when it is woken.
    AskAfter(Duration),
}

/// A connection's part in fair scheduling.
#[derive(Default)]
pub(super) struct Turns<'a> {
    greedy_until_ms: u64,
    /// The turn that the connection is waiting for.
    pub(super) ticket: Option<Ticket<'a>>,
    /// When the connection took `ticket`.
    queued_ms: u64,
    /// Whether the connection's last writes had to queue for places below `globalOutstandingLimit`.
    pub(super) queues_for_places: bool,
    /// Whether the next turn has writes that are paced.
    is_paced: bool,
    /// Whether the next turn restores many watches.
    pub(super) restores_watches: bool,
    /// The part of the write window that the connection's outstanding writes use.
    reservation: Option<Reservation<'a>>,
}

impl<'a> Turns<'a> {
    /// Returns whether the requests in `input` must wait for a turn. If so, the connection has a ticket.
    #[inline]
    pub(super) fn must_wait(&mut self, core: &'a Core, conn: &Arc<Conn>, input: &[u8], now_ms: u64) -> bool {
        if input.len() >= GREEDY_FRAMES * PING_LEN && is_deep(input) {
            self.greedy_until_ms = now_ms + GREEDY_MS;
        }
        self.restores_watches = input.len() >= LONG_SET_WATCHES_LEN && restores_watches(input);
        if now_ms < self.greedy_until_ms || self.restores_watches {
            return self.queue_if_contended(core, conn, input, now_ms);
        }
        (self.queues_for_places, self.reservation) = (false, None);
        if (PING_LEN + 1..GREEDY_LEN).contains(&input.len()) {
            core.fairness.modest_clients.renew(now_ms);
            if core.fairness.mixed_load.holds(now_ms) && frames(input).any(is_write) {
                core.fairness.modest_writers.renew(now_ms);
            }
        }
        false
    }

    fn queue_if_contended(&mut self, core: &'a Core, conn: &Arc<Conn>, input: &[u8], now_ms: u64) -> bool {
        let fairness = &core.fairness;
        if core.admission.is_overloaded(&core.stats) {
            let group = group_of(conn);
            let has_rival = ![0, group].contains(&fairness.last_group.swap(group, Relaxed));
            if has_rival || fairness.modest_clients.holds(now_ms) {
                fairness.rival_groups.renew(now_ms);
            }
        }
        // The server reads ahead while a connection queues. Handling that backlog at once would far exceed the limit.
        let has_backlog = self.queues_for_places && input.len() > BACKLOG_LEN;
        let needs_pacing = fairness.modest_writers.holds(now_ms) && core.live.paces_writes();
        // Unpaced writes may never drain, so the reservation cannot wait for them.
        self.reservation.take_if(|_| !needs_pacing);
        self.queues_for_places = (has_backlog || needs_pacing || fairness.rival_groups.holds(now_ms))
            && frames(&input[..turn_len(input, TURN_COST)]).any(is_write);
        self.is_paced = needs_pacing && self.queues_for_places;
        let turnstile = if self.queues_for_places {
            &fairness.places
        } else if self.restores_watches
            || fairness.modest_clients.holds(now_ms) && frames(input).next().is_some()
        {
            &fairness.cpus
        } else {
            return false;
        };
        self.ticket = Some(turnstile.enter(group_of(conn), conn));
        self.queued_ms = now_ms;
        true
    }

    /// Returns whether the connection's turn can begin.
    pub(super) fn start(&self, core: &Core, conn: &Arc<Conn>, has_requests_in_flight: bool) -> Start {
        let Some(ticket) = &self.ticket else { return Start::Now };
        if !ticket.is_granted() {
            if self.queues_for_places {
                return Start::WhenWoken;
            }
            // A reconnect storm makes this queue long, and a client that timed out in it would only queue again.
            let deadline_ms = self.queued_ms + patience_ms(conn.timeout_ms());
            return match deadline_ms.saturating_sub(core.clock.now().millis()) {
                0 => Start::Now,
                left_ms => Start::AskAfter(Duration::from_millis(left_ms)),
            };
        }
        if self.is_paced && !core.fairness.write_window.has_room_or_wake(conn) {
            return Start::WhenWoken;
        }
        // A connection with nothing in flight always proceeds, so that other writers cannot starve the queue.
        if has_requests_in_flight && self.lacks_places(core) {
            Start::AskAfter(PLACE_POLL_INTERVAL)
        } else {
            Start::Now
        }
    }

    /// Returns whether the pings of a connection that has a ticket are answered before its other requests.
    /// ZooKeeper answers pings in order and pacing is common, so paced writes keep that order unless the
    /// client is in danger of timing out.
    pub(super) fn lets_pings_overtake(&self, now_ms: u64, timeout_ms: i32) -> bool {
        let patience_ms = if self.is_paced { patience_ms(timeout_ms) } else { 0 };
        self.queues_for_places && now_ms.saturating_sub(self.queued_ms) >= patience_ms
    }

    fn lacks_places(&self, core: &Core) -> bool {
        self.queues_for_places && core.admission.is_overloaded(&core.stats)
    }

    /// Returns the length of the requests at the start of `input` that the connection may handle in its turn.
    pub(super) fn len(&self, core: &Core, input: &[u8]) -> usize {
        let cost = if self.lacks_places(core) {
            OVERLOADED_TURN_COST
        } else if self.is_paced {
            (PACED_ROUND_COST / core.fairness.places.queue_len().max(1))
                .clamp(OVERLOADED_TURN_COST, TURN_COST)
        } else {
            TURN_COST
        };
        turn_len(input, cost)
    }

    /// Ends a turn that began at `now` and has handled the requests in `handled`.
    pub(super) fn end(&mut self, core: &'a Core, handled: &[u8], has_requests_in_flight: bool, now: Instant) {
        if !self.is_paced {
            // Overlapping `sync` requests could otherwise keep the reservation for ever.
            self.reservation = None;
            return;
        }
        let writes = frames(handled).filter(|frame| is_write(frame));
        let (count, cost) = writes.fold((0, 0), |(count, cost), frame| (count + 1, cost + cost_of(frame)));
        // Refused or delayed writes need no room, and say nothing about the commit latency.
        if cost > 0 && has_requests_in_flight {
            let turn = PacedTurn { requests: frames(handled).count(), cost: cost as u32, since: now };
            core.fairness.write_window.reserve(&mut self.reservation, turn);
            core.fairness.paced_count.add(count);
            core.fairness.paced_writes.renew(core.clock.at(now).millis());
        }
    }

    /// Returns whether the connection's task must learn when its writes complete.
    #[inline]
    pub(super) fn has_reservation(&self) -> bool {
        self.reservation.is_some()
    }

    /// Frees the part of the write window that the connection's completed writes used, or all of its part if its
    /// client does not read the replies.
    #[inline]
    pub(super) fn settle(&mut self, unanswered: usize, is_output_full: bool) {
        let Some(reservation) = &mut self.reservation else { return };
        reservation.complete(unanswered, Instant::now());
        if unanswered == 0 || is_output_full {
            self.reservation = None;
        }
    }
}

/// Returns how long a client with this session timeout can wait for a turn without danger.
fn patience_ms(timeout_ms: i32) -> u64 {
    u64::try_from(timeout_ms / 4).unwrap_or(0)
}

/// Lets other work run between two turns: first the threads that wait for this CPU, such as the log thread or
/// a local client, and then the connections whose sockets have become ready.
pub(super) async fn give_way(core: &Core) {
    let now_ms = core.clock.now().millis();
    if core.fairness.modest_clients.holds(now_ms) {
        core.fairness.mixed_load.renew(now_ms);
        core.fairness.cpu_yield.offer();
    }
    tokio::task::yield_now().await;
}

/// Returns whether `input` has a long `setWatches` request. Clients send only their credentials before it.
fn restores_watches(input: &[u8]) -> bool {
    frames(input).find(|frame| op_of(frame) != Some(OpCode::Auth)).is_some_and(|frame| {
        frame.len() >= LONG_SET_WATCHES_LEN
            && matches!(op_of(frame), Some(OpCode::SetWatches | OpCode::SetWatches2))
    })
}

fn is_deep(input: &[u8]) -> bool {
    let needed = if input.len() >= GREEDY_LEN { 2 } else { GREEDY_FRAMES };
    frames(input).nth(needed - 1).is_some()
}

/// Returns the length of the requests at the start of `input` that make up one turn.
fn turn_len(input: &[u8], cost_max: usize) -> usize {
    let (mut len, mut cost) = (0, 0);
    for frame in frames(input) {
        if cost >= cost_max {
            return len;
        }
        len += frame.len();
        cost += cost_of(frame);
    }
    input.len()
}

/// Iterates over the complete frames at the start of `input`, with their length prefixes.
pub(super) fn frames(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let len = usize::try_from(i32::from_be_bytes(*input.first_chunk()?)).ok()?;
        let (frame, rest) = input.split_at_checked(4 + len)?;
        input = rest;
        Some(frame)
    })
}

fn cost_of(frame: &[u8]) -> usize {
    1 + frame.len() / 1024
}

fn op_of(frame: &[u8]) -> Option<OpCode> {
    OpCode::from_code(i32::from_be_bytes(*frame.get(8..)?.first_chunk()?))
}

fn is_write(frame: &[u8]) -> bool {
    op_of(frame).is_some_and(|op| op.class() == OpClass::Write)
}

/// Returns the group whose share a connection uses: its first verified identity, or else its address. A
/// `digest` login does not count, because a client can invent any number of them.
fn group_of(conn: &Conn) -> u64 {
    let (identities, mut hasher) = (conn.identities(), DefaultHasher::new());
    match identities.iter().find(|identity| matches!(identity.scheme.as_str(), "sasl" | "x509")) {
        Some(identity) => identity.id.hash(&mut hasher),
        None => conn.remote().ip().to_canonical().hash(&mut hasher),
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conn::testing::Client;
    use crate::testing::server;

    fn requests(op: OpCode, count: usize) -> Vec<u8> {
        [12, 1, op.code(), 0].map(i32::to_be_bytes).concat().repeat(count)
    }

    /// Offers `count` requests of a new connection at `at_ms`. Returns the connection's state if its turn could
    /// begin at once.
    fn offer(core: &Arc<Core>, at_ms: u64, op: OpCode, count: usize) -> Option<Turns<'_>> {
        let (conn, mut turns) = (Client::open(core).conn, Turns::default());
        let input = requests(op, count);
        if turns.must_wait(core, &conn, &input, at_ms) {
            if turns.start(core, &conn, false) != Start::Now {
                return None;
            }
            assert!(turns.ticket.take().unwrap().is_granted());
            turns.end(core, &input[..turns.len(core, &input)], true, Instant::now());
        }
        Some(turns)
    }

    #[test]
    fn greedy_writes_beside_a_modest_writer_wait_until_the_window_has_room() {
        let core = server(1, |_| {});
        let write = |at_ms| offer(&core, at_ms, OpCode::SetData, 100);
        assert!([0; 3].map(write).iter().all(Option::is_some), "there is no modest client");
        core.fairness.mixed_load.renew(1);
        offer(&core, 1, OpCode::SetData, 1).unwrap();
        let [mut first, mut second] = [2; 2].map(|at_ms| write(at_ms).unwrap());
        let _others = [2; 8].map(write);
        assert!(write(2).is_none() && core.fairness.paced_writes.holds(2));
        assert!(offer(&core, 2, OpCode::GetData, 100).is_some(), "reads are not paced");
        assert!(offer(&core, 2, OpCode::SetData, 1).is_some(), "modest writes are not paced");
        first.settle(1, false);
        assert!(write(2).is_none(), "the writes are still outstanding");
        first.settle(1, true);
        let _third = write(2).expect("a client that reads no replies should not block the window");
        second.settle(0, false);
        let _more = [2; 2].map(write);
        assert!(!second.has_reservation() && write(2).is_none());
        assert!(write(1000).is_some(), "the modest client has paused");
    }

    #[test]
    fn modest_reader_causes_no_pacing() {
        let core = server(1, |_| {});
        core.fairness.mixed_load.renew(1);
        offer(&core, 1, OpCode::GetData, 1).unwrap();
        assert!(!offer(&core, 2, OpCode::SetData, 100).unwrap().has_reservation());
    }

    #[test]
    fn long_set_watches_waits_for_a_turn_but_only_for_a_part_of_the_session_timeout() {
        let core = server(1, |_| {});
        let (conn, mut turns) = (Client::open(&core).conn, Turns::default());
        let header = [1008, -8, OpCode::SetWatches.code()].map(i32::to_be_bytes).concat();
        let input = [requests(OpCode::Auth, 1), header, vec![0; 1000]].concat();
        let tickets = std::iter::repeat_with(|| core.fairness.cpus.enter(1, &conn));
        let _all_cpus: Vec<_> = tickets.take_while(Ticket::is_granted).collect();
        assert!(turns.must_wait(&core, &conn, &input, 0));
        conn.attach(conn.session(), i32::MAX);
        assert!(matches!(turns.start(&core, &conn, false), Start::AskAfter(_)));
        conn.attach(conn.session(), 0);
        assert_eq!(turns.start(&core, &conn, false), Start::Now);
    }

    #[test]
    fn only_writes_in_flight_hold_a_reservation() {
        let (core, writes) = (server(1, |_| {}), requests(OpCode::SetData, 9));
        let mut turns = Turns::default();
        for (is_paced, len, is_in_flight, expected) in [
            (true, 0, true, false),
            (true, 16, false, false),
            (true, 16, true, true),
            (false, 0, true, false),
        ] {
            turns.is_paced = is_paced;
            turns.end(&core, &writes[..len], is_in_flight, Instant::now());
            assert_eq!(turns.has_reservation(), expected);
        }
    }

    #[test]
    fn paced_turns_shrink_while_many_connections_wait() {
        let (core, writes) = (server(1, |_| {}), requests(OpCode::SetData, 100));
        let (conn, turns) = (Client::open(&core).conn, Turns { is_paced: true, ..Turns::default() });
        for (waiting, expected) in [(5000, 4), (128, 16), (32, 64)] {
            let _tickets: Vec<_> = (0..=waiting).map(|_| core.fairness.places.enter(1, &conn)).collect();
            assert_eq!(frames(&writes[..turns.len(&core, &writes)]).count(), expected);
        }
    }

    #[test]
    fn pings_overtake_paced_writes_only_after_a_quarter_of_the_session_timeout() {
        let core = server(1, |_| {});
        core.fairness.mixed_load.renew(1);
        offer(&core, 1, OpCode::SetData, 1).unwrap();
        let turns = offer(&core, 100, OpCode::SetData, 100).unwrap();
        assert_eq!([1099, 1100].map(|now_ms| turns.lets_pings_overtake(now_ms, 4000)), [false, true]);
    }

    #[test]
    fn pacing_can_be_turned_off() {
        let core = server(1, |config| config.requests.pace_greedy_writes = false);
        core.fairness.mixed_load.renew(1);
        offer(&core, 1, OpCode::SetData, 1).unwrap();
        assert!([2; 12].map(|at_ms| offer(&core, at_ms, OpCode::SetData, 100)).iter().all(Option::is_some));
    }

    #[test]
    fn turn_is_bounded_by_requests_and_bytes_but_has_at_least_one_request() {
        for (len, expected) in [(20, TURN_COST), (1024, TURN_COST / 2), (100_000, 1)] {
            let frame = [&u32::to_be_bytes(len)[..], &vec![0; len as usize]].concat();
            assert_eq!(turn_len(&frame.repeat(TURN_COST + 1), TURN_COST), expected * frame.len(), "{len}");
        }
        assert_eq!(turn_len(&[0xff; 9], TURN_COST), 9, "malformed input is left to the request handler");
    }
}
