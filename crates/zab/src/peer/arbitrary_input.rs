//! Property test: no sequence of messages from other servers makes a peer panic or violate its invariants.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use proptest::collection;
use proptest::prelude::*;
use proptest::sample::select;
use zabra_proto::{
    AckEpochData, LearnerInfo, Notification, PROTOCOL_VERSION, PacketKind, PacketRun, QuorumPacket,
    ServerState,
};
use zabra_types::{Epoch, Now, Zxid};

use super::Peer;
use crate::testing::disk::{Disk, Tree};
use crate::testing::{id, members, options};
use crate::{Input, LinkId, Options, Output, Role};

#[derive(Clone, Debug)]
enum PeerEvent {
    Notify(i64, Notification),
    PeerUp(i64),
    PeerDown(i64),
    Accept,
    Connected,
    NotConnected,
    /// Closes one of the open quorum connections. The number selects which one.
    Close(usize),
    Packet(usize, QuorumPacket),
    Packets(usize, PacketRun),
    Database(usize),
    Sent(usize),
    Disk,
    /// Simulates a well-behaved leader that the peer under test follows, for this many protocol steps.
    Lead(usize),
    /// Simulates a well-behaved follower of the peer under test, for this many protocol steps.
    Follow(usize),
    Propose,
    Send(usize, QuorumPacket),
    PassTime,
    DiskFails,
}

fn zxids() -> impl Strategy<Value = Zxid> {
    let raws = [i64::MIN, -2, -1, 0, 1, 2, (1 << 32) - 1, 1 << 32, i64::MAX];
    let near = (0u32..4, 0u32..6).prop_map(|(epoch, counter)| Zxid::new(Epoch::new(epoch), counter));
    prop_oneof![6 => near, 1 => select(Vec::from(raws)).prop_map(Zxid::from_raw)]
}

fn packets() -> impl Strategy<Value = QuorumPacket> {
    let data = prop_oneof![
        1 => Just(None),
        1 => collection::vec(any::<u8>(), 0..24).prop_map(|bytes| Some(Bytes::from(bytes))),
        // Valid as a designated leader id followed by an empty transaction, or as a protocol version.
        2 => Just(Some(Bytes::from_static(&[0, 1, 0, 0, 0, 0, 0, 0]))),
    ];
    (select(PacketKind::ALL), zxids(), data).prop_map(|(kind, zxid, data)| QuorumPacket {
        kind,
        zxid,
        data,
        identities: None,
    })
}

fn run_of(kind: PacketKind, epoch: Epoch, counters: Range<u32>) -> PacketRun {
    let mut bytes = Vec::new();
    counters.for_each(|counter| QuorumPacket::bare(kind, Zxid::new(epoch, counter)).encode(&mut bytes));
    PacketRun::split(&bytes).unwrap().0
}

fn runs() -> impl Strategy<Value = PacketRun> {
    let kinds = select(vec![PacketKind::Ack, PacketKind::Commit]);
    (kinds, 0u32..4, 1u32..4, 2u32..5)
        .prop_map(|(kind, epoch, first, count)| run_of(kind, Epoch::new(epoch), first..first + count))
}

fn notifications() -> impl Strategy<Value = Notification> {
    let states = [ServerState::Looking, ServerState::Following, ServerState::Leading, ServerState::Observing];
    let numbers = || prop_oneof![5 => 0..5i64, 1 => any::<i64>()];
    (select(Vec::from(states)), numbers(), zxids(), numbers(), numbers(), 0..3).prop_map(
        |(state, leader, zxid, election_epoch, peer_epoch, version)| Notification {
            state,
            leader: id(leader),
            zxid,
            election_epoch,
            peer_epoch,
            version,
            config: None,
            history: None,
        },
    )
}

fn steps() -> impl Strategy<Value = PeerEvent> {
    let link = any::<usize>;
    prop_oneof![
        4 => (0..6i64, notifications()).prop_map(|(from, notification)| PeerEvent::Notify(from, notification)),
        1 => (0..6i64).prop_map(PeerEvent::PeerUp),
        1 => (0..6i64).prop_map(PeerEvent::PeerDown),
        2 => Just(PeerEvent::Accept),
        2 => Just(PeerEvent::Connected),
        1 => Just(PeerEvent::NotConnected),
        1 => link().prop_map(PeerEvent::Close),
        8 => (link(), packets()).prop_map(|(link, packet)| PeerEvent::Packet(link, packet)),
        2 => (link(), runs()).prop_map(|(link, run)| PeerEvent::Packets(link, run)),
        1 => link().prop_map(PeerEvent::Database),
        1 => link().prop_map(PeerEvent::Sent),
        4 => Just(PeerEvent::Disk),
        4 => (0..10usize).prop_map(PeerEvent::Lead),
        4 => (0..10usize).prop_map(PeerEvent::Follow),
        2 => Just(PeerEvent::Propose),
        1 => (link(), packets()).prop_map(|(link, packet)| PeerEvent::Send(link, packet)),
        1 => Just(PeerEvent::PassTime),
        1 => Just(PeerEvent::DiskFails),
    ]
}

/// The peer under test, server 2 of three, with an accurate model of its disk and links.
struct PeerHarness {
    now: Now,
    peer: Peer,
    disk: Disk,
    tree: Tree,
    /// The id of the outgoing quorum connection that the peer has requested and that is not yet established.
    connecting: Option<LinkId>,
    links: Vec<LinkId>,
    accepted: u64,
    proposed: Zxid,
}

impl PeerHarness {
    /// Starts the peer with `len` logged transactions. If `len` is 0, `is_missing` simulates a lost data
    /// directory.
    fn start(epoch: u32, len: u32, is_missing: bool) -> Self {
        let mut disk = Disk::default();
        disk.is_missing = is_missing && len == 0;
        disk.log = (1..=len).map(|counter| (Zxid::new(Epoch::new(1), counter), Bytes::new())).collect();
        disk.current_epoch = Epoch::new(epoch);
        disk.accepted_epoch = Epoch::new(epoch);
        let (durable, recent, tree) = disk.start();
        // Without a window, each proposal waits until a quorum has received the previous one.
        let window = if len % 2 == 1 { 0 } else { 1 << 20 };
        let options = Options { window_min: window, window_max: window, ..options(id(2)) };
        let peer = Peer::new(options, members(1..=3, [4]).into(), durable, recent, 1);
        let mut target = Self {
            now: Now::default(),
            peer,
            disk,
            tree,
            connecting: None,
            links: Vec::new(),
            accepted: 1 << 63,
            proposed: Zxid::NONE,
        };
        target.call(Peer::start);
        target
    }

    fn call(&mut self, call: impl FnOnce(&mut Peer, Now, &mut Vec<Output>)) {
        let mut out = Vec::new();
        call(&mut self.peer, self.now, &mut out);
        self.peer.check();
        for output in out {
            match output {
                Output::Connect { link, .. } => self.connecting = Some(link),
                Output::Close { link, .. } => {
                    self.connecting.take_if(|asked| *asked == link);
                    self.links.retain(|open| *open != link);
                }
                Output::AdoptSnapshot { zxid, .. } => self.tree = [(zxid, Bytes::new())].into(),
                Output::Apply { zxid, payload } => {
                    assert!(
                        self.tree.last().is_none_or(|(last, _)| *last < zxid),
                        "transaction {zxid} is applied out of order"
                    );
                    self.tree.push((zxid, payload));
                }
                Output::Became(Role::Leading(epoch)) => self.proposed = Zxid::new(epoch, 0),
                output => self.disk.enqueue(output, &self.tree),
            }
        }
    }

    fn input(&mut self, input: Input) {
        self.call(|peer, now, out| peer.handle(now, input, out));
    }

    fn link(&self, number: usize) -> Option<LinkId> {
        self.links.get(number % self.links.len().max(1)).copied()
    }

    fn receive(&mut self, link: Option<LinkId>, kind: PacketKind, zxid: Zxid) {
        if let Some(link) = link {
            self.input(Input::Packet { link, packet: QuorumPacket::bare(kind, zxid) });
        }
    }

    fn connect(&mut self) {
        if let Some(link) = self.connecting.take() {
            self.links.push(link);
            self.input(Input::Connected(link));
        }
    }

    fn accept(&mut self) -> LinkId {
        self.accepted += 1;
        let link = LinkId(self.accepted);
        self.links.push(link);
        self.input(Input::Accepted(link));
        link
    }

    fn run_disk(&mut self) {
        while let Some(input) = self.disk.run_next(&mut self.tree) {
            self.input(input);
        }
    }

    fn notify(&mut self, from: i64, state: ServerState, leader: i64) {
        let mut notification = Notification {
            state,
            leader: id(leader),
            zxid: self.peer.last_zxid(),
            election_epoch: self.peer.vote().election_epoch,
            peer_epoch: self.peer.vote().peer_epoch,
            version: Notification::VERSION,
            config: None,
            history: None,
        };
        if state == ServerState::Looking {
            notification.zxid = self.peer.vote().zxid;
        }
        self.input(Input::Notified { from: id(from), notification });
    }

    /// Simulates server 3 becoming the leader of the peer under test and taking it to the broadcast phase.
    /// Stops after `steps` protocol steps.
    fn lead(&mut self, steps: usize) {
        let epoch = Epoch::new(self.peer.accepted_epoch().get() + 1);
        let beginning = Zxid::new(epoch, 0);
        for step in 0..steps {
            let link = self.links.last().copied();
            match step {
                0 => self.notify(1, ServerState::Following, 3),
                1 => self.notify(3, ServerState::Leading, 3),
                2 => self.connect(),
                3 => {
                    if let Some(link) = link {
                        self.input(Input::Packet { link, packet: QuorumPacket::leader_info(epoch) });
                    }
                }
                4 | 7 => self.run_disk(),
                5 => self.receive(link, PacketKind::Diff, self.peer.last_zxid()),
                6 => self.receive(link, PacketKind::NewLeader, beginning),
                8 => self.receive(link, PacketKind::UpToDate, Zxid::NONE),
                _ => {}
            }
        }
    }

    /// Simulates server 1 voting for the peer under test and then following it. Stops after `steps` protocol
    /// steps.
    fn follow(&mut self, steps: usize) {
        let link = self.links.last().copied();
        for step in 0..steps {
            match step {
                0 => self.notify(1, ServerState::Looking, 2),
                1 => self.input(Input::PeerDown(id(3))),
                2 => {
                    let link = self.accept();
                    let info = LearnerInfo {
                        server: Some(id(1)),
                        protocol_version: PROTOCOL_VERSION,
                        config_version: 0,
                    };
                    let packet =
                        QuorumPacket::learner_info(PacketKind::FollowerInfo, Epoch::default(), &info);
                    self.input(Input::Packet { link, packet });
                }
                3 | 5 | 7 => self.run_disk(),
                4 => {
                    if let Some(link) = self.links.last().copied() {
                        let data = AckEpochData(Some(Epoch::default()));
                        let packet = QuorumPacket::ack_epoch(Zxid::ZERO, data);
                        self.input(Input::Packet { link, packet });
                    }
                }
                6 => {
                    if let Some(link) = self.links.last().copied() {
                        self.input(Input::HistorySent(link));
                        self.receive(Some(link), PacketKind::Ack, Zxid::new(self.peer.accepted_epoch(), 0));
                    }
                }
                _ => self.receive(link, PacketKind::Ack, self.proposed),
            }
        }
    }

    fn apply(&mut self, step: PeerEvent) {
        match step {
            PeerEvent::Notify(from, notification) => {
                self.input(Input::Notified { from: id(from), notification })
            }
            PeerEvent::PeerUp(server) => self.input(Input::PeerUp(id(server))),
            PeerEvent::PeerDown(server) => self.input(Input::PeerDown(id(server))),
            PeerEvent::Accept => {
                self.accept();
            }
            PeerEvent::Connected => self.connect(),
            PeerEvent::NotConnected => {
                if let Some(link) = self.connecting.take() {
                    self.input(Input::NotConnected(link));
                }
            }
            PeerEvent::Close(number) => {
                if let Some(link) = self.link(number) {
                    self.links.retain(|open| *open != link);
                    self.input(Input::Closed(link));
                }
            }
            PeerEvent::Packet(number, packet) => {
                if let Some(link) = self.link(number) {
                    self.input(Input::Packet { link, packet });
                }
            }
            PeerEvent::Packets(number, run) => {
                if let Some(link) = self.link(number) {
                    self.input(Input::Packets { link, run });
                }
            }
            PeerEvent::Database(number) => {
                if let Some(link) = self.link(number) {
                    self.input(Input::SnapshotReceived(link));
                }
            }
            PeerEvent::Sent(number) => {
                if let Some(link) = self.link(number) {
                    self.input(Input::HistorySent(link));
                }
            }
            PeerEvent::Disk => {
                if let Some(input) = self.disk.run_next(&mut self.tree) {
                    self.input(input);
                }
            }
            PeerEvent::Lead(steps) => self.lead(steps),
            PeerEvent::Follow(steps) => self.follow(steps),
            PeerEvent::Propose => {
                if let (Role::Leading(_), Some(zxid)) = (self.peer.role(), self.proposed.next()) {
                    self.proposed = zxid;
                    self.input(Input::Propose { zxid, payload: Bytes::new() });
                }
            }
            PeerEvent::Send(number, packet) => {
                if let Some(link) = self.link(number) {
                    self.input(Input::Send { link, packet });
                }
            }
            PeerEvent::PassTime => {
                if let Some(deadline) = self.peer.next_deadline() {
                    self.now = self.now.max(deadline);
                    self.call(Peer::handle_deadline);
                }
            }
            PeerEvent::DiskFails => self.input(Input::StepDown),
        }
    }
}

#[test]
fn proposals_that_wait_for_the_window_are_sent_before_a_hand_over() {
    let mut target = PeerHarness::start(1, 1, false);
    target.follow(8);
    let [first, second] = [1, 2].map(|counter| Zxid::new(target.peer.current_epoch(), counter));
    for zxid in [first, second] {
        target.input(Input::Propose { zxid, payload: Bytes::new() });
    }
    assert_eq!(target.peer.last_zxid(), first);
    target.input(Input::WritesHeld);
    assert_eq!(target.peer.last_zxid(), second);
}

#[test]
fn run_of_packets_has_the_same_effect_as_its_packets() {
    // Four transactions are outstanding, so some runs leave a gap and some go too far.
    for kind in [PacketKind::Ack, PacketKind::Commit] {
        for (counters, applied) in [(1..3, [2, 2]), (1..5, [4, 4]), (2..4, [3, 0]), (1..7, [4, 4])] {
            let [together, apart] = [true, false].map(|is_run| {
                let mut target = PeerHarness::start(1, 0, false);
                if kind == PacketKind::Ack {
                    target.follow(8);
                } else {
                    target.lead(9);
                }
                let (link, epoch) = (target.links[0], target.peer.current_epoch());
                for zxid in (1..=4).map(|counter| Zxid::new(epoch, counter)) {
                    let payload = Bytes::new();
                    target.input(if kind == PacketKind::Ack {
                        Input::Propose { zxid, payload }
                    } else {
                        Input::Packet {
                            link,
                            packet: QuorumPacket::with_data(PacketKind::Proposal, zxid, payload),
                        }
                    });
                }
                target.run_disk();
                let run = run_of(kind, epoch, counters.clone());
                if is_run {
                    target.input(Input::Packets { link, run });
                } else {
                    run.zxids().for_each(|zxid| target.receive(Some(link), kind, zxid));
                }
                (target.tree, target.links, target.peer.role())
            });
            assert_eq!(together, apart, "{kind} {counters:?}");
            assert_eq!(
                together.0.len(),
                applied[usize::from(kind == PacketKind::Commit)],
                "{kind} {counters:?}"
            );
        }
    }
}

proptest! {
    #![proptest_config(super::tests::config(200))]

    #[test]
    fn peer_keeps_its_invariants_when_it_receives_arbitrary_messages(
        epoch in 1..3u32,
        len in 0..5u32,
        is_missing: bool,
        steps in collection::vec(steps(), 0..200),
    ) {
        let mut target = PeerHarness::start(epoch, len, is_missing);
        for step in steps {
            target.apply(step);
        }
    }
}
