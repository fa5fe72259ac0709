//! Runs a leader with two followers behind links of limited bandwidth, in simulated time.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zabra_proto::{AckEpochData, LearnerInfo, PROTOCOL_VERSION, PacketKind, QuorumPacket};
use zabra_types::{Epoch, Now, Zxid};

use crate::context::{Context, State};
use crate::leader::Leader;
use crate::role::Verdict;
use crate::testing::{id, members, options};
use crate::{Durable, LinkId, Membership, Options, Output, Ticket};

const MB: usize = 1_000_000;
/// Each follower's share of 100 Mbit/s, in bytes per second.
const SLOW: usize = 6_250_000;
const FAST: usize = 200 * MB;
const EPOCH: Epoch = Epoch::new(1);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[derive(Clone, Copy, Debug)]
struct Load {
    /// The bytes per second on the link to each follower.
    rates: [usize; 2],
    round_trip: Duration,
    fsync: Duration,
    /// The number of clients, each with one write in flight.
    clients: usize,
    write_len: usize,
}

const BULK: Load = Load { rates: [SLOW; 2], round_trip: ms(1), fsync: ms(2), clients: 20, write_len: MB };

enum Event {
    Packet(LinkId, QuorumPacket),
    Flushed(Zxid),
    Stored(Ticket),
    Write,
    Beat,
}

struct Ensemble {
    load: Load,
    now: Now,
    options: Options,
    membership: Membership,
    state: State,
    leader: Leader,
    events: BTreeMap<(Now, u64), Event>,
    scheduled: u64,
    /// The time at which each link has sent all that is queued on it.
    idle_at: [Now; 2],
    payload: Bytes,
    proposed: Zxid,
    commits: usize,
    /// The longest time that a COMMIT or PING has waited on the first follower's link.
    longest_wait: Duration,
}

impl Ensemble {
    fn start(load: Load, options: Options) -> Self {
        let durable =
            Durable { accepted_epoch: Epoch::new(0), current_epoch: Epoch::new(0), last_zxid: Zxid::ZERO };
        let (mut state, mut membership) = (State::new(&durable, Vec::new()), members(1..=3, []).into());
        let (now, mut out) = (Now::default(), Vec::new());
        let mut ctx =
            Context { now, options: &options, membership: &mut membership, state: &mut state, out: &mut out };
        let mut leader = Leader::begin(&mut ctx);
        for link in [LinkId(0), LinkId(1)] {
            leader.handle_accepted(&mut ctx, link);
        }
        let mut ensemble = Self {
            load,
            now,
            options,
            membership,
            state,
            leader,
            events: BTreeMap::new(),
            scheduled: 0,
            idle_at: [now; 2],
            payload: vec![0; load.write_len].into(),
            proposed: Zxid::new(EPOCH, 0),
            commits: 0,
            longest_wait: Duration::ZERO,
        };
        for (link, server) in [(0, 2), (1, 3)] {
            let info = LearnerInfo {
                server: Some(id(server)),
                protocol_version: PROTOCOL_VERSION,
                config_version: 0,
            };
            let packet = QuorumPacket::learner_info(PacketKind::FollowerInfo, Epoch::new(0), &info);
            ensemble.schedule(now, Event::Packet(LinkId(link), packet));
        }
        ensemble.schedule(now, Event::Beat);
        ensemble.run(ms(2000));
        ensemble.add_clients(load.clients);
        ensemble
    }

    fn with_window(load: Load) -> Self {
        Self::start(load, options(id(1)))
    }

    fn without_window(load: Load) -> Self {
        Self::start(load, Options { window_min: usize::MAX, window_max: usize::MAX, ..options(id(1)) })
    }

    fn add_clients(&mut self, clients: usize) {
        (0..clients).for_each(|_| self.schedule(self.now, Event::Write));
    }

    fn schedule(&mut self, at: Now, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    /// Returns the number of commits in this time, and the longest wait of a COMMIT or PING.
    fn run(&mut self, time: Duration) -> (usize, Duration) {
        (self.commits, self.longest_wait) = (0, Duration::ZERO);
        let end = self.now + time;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((now, _), event) = entry.remove_entry();
            self.now = now;
            for output in self.handle(event) {
                self.execute(output);
            }
        }
        self.now = end;
        (self.commits, self.longest_wait)
    }

    fn handle(&mut self, event: Event) -> Vec<Output> {
        if matches!(event, Event::Beat) {
            self.schedule(self.now + self.options.tick / 2, Event::Beat);
        }
        let Self { now, options, membership, state, leader, .. } = self;
        let mut out = Vec::new();
        let ctx = &mut Context { now: *now, options, membership, state, out: &mut out };
        let verdict = match event {
            Event::Packet(link, packet) => leader.handle_packet(ctx, link, packet),
            Event::Flushed(zxid) => {
                ctx.state.note_flushed(zxid);
                leader.handle_flushed(ctx)
            }
            Event::Stored(ticket) => {
                ctx.state.note_stored(ticket);
                leader.handle_stored(ctx, ticket)
            }
            Event::Write => {
                self.proposed = self.proposed.next().unwrap();
                leader.propose(ctx, self.proposed, self.payload.clone())
            }
            Event::Beat => leader.handle_deadline(ctx),
        };
        assert_eq!(verdict, Verdict::Stay);
        self.leader.check(&self.state);
        out
    }

    fn execute(&mut self, output: Output) {
        match output {
            Output::Send { link, packet } => self.send(link, packet),
            Output::Append { zxid, .. } => self.schedule(self.now + self.load.fsync, Event::Flushed(zxid)),
            Output::Store { ticket, .. } => self.schedule(self.now, Event::Stored(ticket)),
            Output::Apply { .. } => {
                self.commits += 1;
                self.add_clients(1);
            }
            Output::Close { why, .. } => panic!("a follower was dropped: {why}"),
            _ => {}
        }
    }

    fn send(&mut self, link: LinkId, packet: QuorumPacket) {
        let follower = usize::try_from(link.0).unwrap();
        let len = packet.data.as_ref().map_or(0, Bytes::len);
        let sending = Duration::from_nanos((len * 1_000_000_000 / self.load.rates[follower]) as u64);
        let sent = self.idle_at[follower].max(self.now) + sending;
        self.idle_at[follower] = sent;
        if follower == 0 && matches!(packet.kind, PacketKind::Commit | PacketKind::Ping) {
            self.longest_wait = self.longest_wait.max(sent.since(self.now));
        }
        let (reply, work) = match packet.kind {
            PacketKind::LeaderInfo => {
                (QuorumPacket::ack_epoch(Zxid::ZERO, AckEpochData(Some(Epoch::new(0)))), ms(0))
            }
            PacketKind::NewLeader => (QuorumPacket::ack_new_leader(EPOCH), ms(0)),
            PacketKind::Proposal => (QuorumPacket::bare(PacketKind::Ack, packet.zxid), self.load.fsync),
            PacketKind::Ping => (packet, ms(0)),
            _ => return,
        };
        self.schedule(sent + self.load.round_trip + work, Event::Packet(link, reply));
    }
}

#[test]
fn bulk_writes_on_slow_links_delay_commits_and_pings_only_briefly() {
    let (_, wait) = Ensemble::without_window(BULK).run(ms(20_000));
    assert!(wait > ms(3000), "{wait:?}");
    for load in [BULK, Load { clients: 400, write_len: 50_000, ..BULK }, Load { fsync: ms(400), ..BULK }] {
        let (_, wait) = Ensemble::with_window(load).run(ms(20_000));
        assert!(wait < ms(400), "{wait:?} with {load:?}");
    }
}

#[test]
fn window_does_not_reduce_throughput() {
    let fast = Load { rates: [FAST; 2], ..BULK };
    let small = Load { clients: 20, write_len: 200_000, ..fast };
    for load in [
        BULK,
        Load { round_trip: ms(100), ..BULK },
        fast,
        Load { round_trip: ms(100), ..fast },
        Load { round_trip: ms(300), clients: 8, ..fast },
        Load { fsync: ms(600), ..fast },
        Load { round_trip: ms(100), ..small },
        Load { fsync: ms(600), ..small },
        Load { round_trip: ms(100), fsync: ms(300), ..small },
    ] {
        let [with, without] = [Ensemble::with_window, Ensemble::without_window].map(|start| {
            let mut ensemble = start(load);
            ensemble.run(ms(1000));
            ensemble.run(ms(10_000)).0
        });
        assert!(with * 100 >= without * 95, "{with} commits instead of {without} with {load:?}");
    }
}

#[test]
fn transaction_larger_than_the_window_is_committed() {
    let load = Load { clients: 2, write_len: 40 * MB, ..BULK };
    assert_eq!(Ensemble::with_window(load).run(ms(14_000)).0, 2);
}

#[test]
fn window_shrinks_when_the_network_becomes_slow() {
    for clients in [7, 20] {
        let mut ensemble = Ensemble::with_window(Load { rates: [FAST; 2], clients, ..BULK });
        ensemble.run(ms(2000));
        ensemble.load.rates = [SLOW; 2];
        ensemble.run(ms(8000));
        let (_, wait) = ensemble.run(ms(5000));
        assert!(wait < ms(400), "{wait:?} with {clients} clients");
    }
}

#[test]
fn unused_window_shrinks() {
    let mut ensemble = Ensemble::with_window(Load { rates: [FAST; 2], ..BULK });
    ensemble.run(ms(2000));
    ensemble.payload = Bytes::new();
    ensemble.load.fsync = ms(50);
    ensemble.run(ms(3000));
    (ensemble.payload, ensemble.load.rates) = (vec![0; MB].into(), [SLOW; 2]);
    let (_, wait) = ensemble.run(ms(5000));
    assert!(wait < ms(400), "{wait:?}");
}

#[test]
fn slower_follower_is_neither_awaited_nor_dropped() {
    let [both, one] = [SLOW, SLOW / 5]
        .map(|rate| Ensemble::with_window(Load { rates: [SLOW, rate], ..BULK }).run(ms(60_000)));
    assert_eq!(one, both);
}
