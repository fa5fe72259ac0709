//! The simulated network: connections that preserve order in each direction, and their failure modes.
//!
//! A directed link between two machines can be blocked. As with TCP, data is then queued and the connection
//! stays open. A connection ends when one side closes it, a process dies, or it is reset; a suffix of the
//! in-flight data may then be lost. A machine that loses power sends nothing until it restarts.
//!
//! A single connection can die, and a path can drop only large packets. Both stall a connection without closing it.
//! If the bandwidth is limited, a server's messages first wait in its [`Uplink`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use zabra_testkit::Rng;

use crate::Time;
use crate::endpoint::{ConnId, Node, Side};
use crate::schedule::{Event, Schedule, between};
use crate::uplink::Uplink;
use crate::wire::{Arrival, ConnKind, Wire};

/// The minimum and maximum time after which a connection attempt to an unreachable machine times out.
pub(crate) const DIAL_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(200), Duration::from_millis(2000));

/// The bounds of the time after which TCP sends a lost packet again.
const RETRANSMISSION_MIN: Duration = Duration::from_millis(50);
const RETRANSMISSION_MAX: Duration = Duration::from_millis(800);

/// The size from which [`Bandwidth::weight`] applies to a message.
const LARGE_MESSAGE_LEN: usize = 2000;

/// The data that the kernel still sends after a process has closed its socket.
const SEND_BUFFER_LEN: usize = 256 << 10;

/// A rate that delays no message, in bytes per second.
const UNLIMITED_RATE: u64 = 1 << 40;

/// The limits of each server's output.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bandwidth {
    /// The rate in bytes per second.
    pub(crate) rate: u64,
    /// The delay in the queue that all connections share, while the uplink is busy.
    pub(crate) queue: Duration,
    /// How many bytes each byte of a large message stands for.
    pub(crate) weight: usize,
}

/// The reachability of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reachability {
    /// A process is listening.
    Up,
    /// The machine is up but refuses connections.
    Refusing,
    /// The machine does not respond.
    Off,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoint {
    pub(crate) node: Node,
    /// The start count of the server process that opened this end of the connection. It distinguishes that
    /// process from earlier and later processes on the same machine.
    pub(crate) boot: u64,
    alive: bool,
}

#[derive(Debug)]
struct Conn {
    kind: ConnKind,
    /// The two ends of the connection: first the connecting side, then the accepting side.
    ends: [Endpoint; 2],
    /// The data in flight to each end.
    lanes: [Lane; 2],
    open: bool,
}

#[derive(Debug, Default)]
struct Lane {
    items: VecDeque<(Time, Arrival)>,
    /// Whether an event is scheduled to deliver the oldest queued message. False while the network link is
    /// blocked.
    scheduled: bool,
}

/// The faults that stall connections.
#[derive(Debug, Default)]
struct Obstacles {
    /// Blocked links, as `(from, to)`.
    blocked: BTreeSet<(Node, Node)>,
    /// The connections whose packets vanish.
    dead: BTreeSet<ConnId>,
    /// The machine whose packets to other servers are dropped if they exceed this size.
    narrow: Option<(Node, usize)>,
}

impl Obstacles {
    /// Returns whether a message of `len` bytes reaches the side `to` of a connection.
    fn passes(&self, id: ConnId, conn: &Conn, to: Side, len: usize) -> bool {
        let path = (conn.ends[to.other() as usize].node, conn.ends[to as usize].node);
        let is_too_large = self.narrow.is_some_and(|(node, max)| node == path.0 && len > max);
        !(self.blocked.contains(&path)
            || self.dead.contains(&id)
            || is_too_large && conn.kind != ConnKind::Client)
    }
}

/// All machines and connections.
#[derive(Debug)]
pub(crate) struct Network {
    conns: BTreeMap<ConnId, Conn>,
    last_conn_id: u64,
    reach: BTreeMap<Node, Reachability>,
    obstacles: Obstacles,
    /// The servers' uplinks, if their bandwidth is limited. A queue is identified by its receiving end.
    uplinks: BTreeMap<Node, Uplink<(ConnId, Side), Arrival>>,
    queue_delay: Duration,
    weight: usize,
    /// The size that each snapshot has in addition to its bytes.
    snapshot_len: usize,
    /// The time that a message between two servers needs in addition to the latency.
    member_delay: Duration,
    slow: BTreeMap<(Node, Node), Duration>,
    latency: (Duration, Duration),
    /// Latency spikes, as `(n, max)`: one in `n` messages is delayed by up to `max`.
    spikes: (usize, Duration),
    /// Whether the network may drop messages that are still in flight when their connection is closed or
    /// reset.
    lossy: bool,
    /// The machine that loses packets on its links to other servers.
    losing: Option<Node>,
    /// Whether the latency spikes and the limited bandwidth spare the clients.
    pub(crate) spares_clients: bool,
}

impl Network {
    pub(crate) fn new(latency: (Duration, Duration), spikes: (usize, Duration)) -> Self {
        Self {
            conns: BTreeMap::new(),
            last_conn_id: 0,
            reach: BTreeMap::new(),
            obstacles: Obstacles::default(),
            uplinks: BTreeMap::new(),
            queue_delay: Duration::ZERO,
            weight: 1,
            snapshot_len: 0,
            member_delay: Duration::ZERO,
            slow: BTreeMap::new(),
            latency,
            spikes,
            lossy: true,
            losing: None,
            spares_clients: false,
        }
    }

    pub(crate) fn set_reach(&mut self, node: Node, reach: Reachability) {
        self.reach.insert(node, reach);
    }

    /// Limits the output of the first `servers` servers.
    pub(crate) fn limit_bandwidth(&mut self, servers: usize, bandwidth: Bandwidth) {
        self.uplinks =
            (0..servers).map(|server| (Node::Server(server), Uplink::new(bandwidth.rate))).collect();
        (self.queue_delay, self.weight) = (bandwidth.queue, bandwidth.weight);
    }

    /// Makes each snapshot take as long to send as one that has `len` more bytes.
    pub(crate) fn enlarge_snapshots(&mut self, len: usize) {
        self.snapshot_len = len;
    }

    /// Delays every message between two servers.
    pub(crate) fn set_member_delay(&mut self, delay: Duration) {
        self.member_delay = delay;
    }

    /// Lifts the limits on bandwidth and packet size, and resets the dead connections.
    pub(crate) fn end_stalls(&mut self, schedule: &mut Schedule) {
        self.uplinks.values_mut().for_each(|uplink| uplink.set_rate(UNLIMITED_RATE));
        self.queue_delay = Duration::ZERO;
        for id in self.obstacles.dead.clone() {
            self.reset(schedule, id);
        }
        self.drop_large_packets(schedule, None);
    }

    /// Drops a machine's packets to other servers if they exceed a size. That stalls their connections.
    pub(crate) fn drop_large_packets(&mut self, schedule: &mut Schedule, limit: Option<(Node, usize)>) {
        if std::mem::replace(&mut self.obstacles.narrow, limit).is_some() {
            self.resume(schedule);
        }
    }

    /// Drops all packets of a connection until it is reset, as a firewall does that has lost its state.
    pub(crate) fn kill(&mut self, id: ConnId) {
        self.obstacles.dead.insert(id);
    }

    /// Returns the open connections, with their kinds and machines.
    pub(crate) fn open_conns(&self) -> impl Iterator<Item = (ConnId, ConnKind, [Node; 2])> {
        let open = self.conns.iter().filter(|(_, conn)| conn.open && conn.ends.iter().all(|end| end.alive));
        open.map(|(&id, conn)| (id, conn.kind, conn.ends.map(|end| end.node)))
    }

    /// Disables the loss of in-flight data when connections end.
    pub(crate) fn end_losses(&mut self) {
        self.lossy = false;
    }

    /// Stops injecting latency spikes.
    pub(crate) fn end_spikes(&mut self) {
        self.spikes.1 = Duration::ZERO;
    }

    /// Delays messages from one machine to another by up to `extra`.
    pub(crate) fn slow(&mut self, from: Node, to: Node, extra: Duration) {
        self.slow.insert((from, to), extra);
    }

    /// Makes `node` lose 30 % of the packets that it exchanges with other servers.
    pub(crate) fn lose_packets(&mut self, node: Option<Node>) {
        self.losing = node;
    }

    /// Restores normal latency on all links.
    pub(crate) fn end_slowness(&mut self) {
        self.slow.clear();
    }

    /// Blocks the link from one machine to another.
    pub(crate) fn block(&mut self, from: Node, to: Node) {
        self.obstacles.blocked.insert((from, to));
    }

    /// Unblocks the given links and resumes delivery of queued data.
    pub(crate) fn unblock(&mut self, schedule: &mut Schedule, directions: &[(Node, Node)]) {
        for direction in directions {
            self.obstacles.blocked.remove(direction);
        }
        self.resume(schedule);
    }

    /// Retries the delivery on all stalled connections.
    fn resume(&mut self, schedule: &mut Schedule) {
        for node in self.uplinks.keys().copied().collect::<Vec<_>>() {
            self.transmit(schedule, node);
        }
        for (&id, conn) in &mut self.conns {
            for side in [Side::Dialler, Side::Acceptor] {
                let lane = &mut conn.lanes[side as usize];
                if !lane.scheduled && !lane.items.is_empty() {
                    lane.scheduled = true;
                    let delay = between(&mut schedule.rng, self.latency.0, self.latency.1);
                    schedule.after(delay, Event::Arrive(id, side));
                }
            }
        }
    }

    /// Starts a connection attempt, which ends in [`Arrival::Connected`] or [`Arrival::Refused`].
    pub(crate) fn dial(
        &mut self,
        schedule: &mut Schedule,
        kind: ConnKind,
        (from, boot): (Node, u64),
        to: Node,
    ) -> ConnId {
        self.last_conn_id += 1;
        let id = ConnId(self.last_conn_id);
        let ends = [Endpoint { node: from, boot, alive: true }, Endpoint { node: to, boot: 0, alive: true }];
        self.conns.insert(id, Conn { kind, ends, lanes: Default::default(), open: false });
        let delay = self.delay(&mut schedule.rng, from, to);
        schedule.after(delay, Event::ConnectRequest(id));
        id
    }

    /// Handles a connection request arriving at the remote machine. If the request is accepted, returns the
    /// connection's kind and the connecting machine. `boot` identifies the server process that then owns the
    /// accepting end.
    pub(crate) fn accept(
        &mut self,
        schedule: &mut Schedule,
        id: ConnId,
        boot: u64,
    ) -> Option<(ConnKind, Node)> {
        let conn = self.conns.get_mut(&id)?;
        let [from, to] = [conn.ends[0].node, conn.ends[1].node];
        let away = [(from, to), (to, from)].iter().any(|path| self.obstacles.blocked.contains(path));
        let reach = self.reach.get(&to).copied().unwrap_or(Reachability::Off);
        if !conn.ends[0].alive {
            self.conns.remove(&id);
            return None;
        }
        if away || reach != Reachability::Up {
            conn.ends[1].alive = false;
            let delay = if away || reach == Reachability::Off {
                between(&mut schedule.rng, DIAL_TIMEOUT.0, DIAL_TIMEOUT.1)
            } else {
                self.latency.0
            };
            self.enqueue(schedule, id, Side::Dialler, Arrival::Refused, delay);
            return None;
        }
        conn.ends[1].boot = boot;
        conn.open = true;
        let kind = conn.kind;
        let delay = self.delay(&mut schedule.rng, to, from);
        self.enqueue(schedule, id, Side::Dialler, Arrival::Connected, delay);
        Some((kind, from))
    }

    /// Returns the machine at one side of a connection.
    pub(crate) fn node_at(&self, id: ConnId, side: Side) -> Option<Node> {
        self.conns.get(&id).map(|conn| conn.ends[side as usize].node)
    }

    /// Sends a message to the other side of a connection. If several election votes are queued on a blocked
    /// link, only the newest is kept.
    pub(crate) fn send(&mut self, schedule: &mut Schedule, id: ConnId, from: Side, wire: Wire) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let to = from.other();
        let lane = &mut conn.lanes[to as usize];
        if matches!(wire, Wire::Vote(_)) && !lane.scheduled {
            lane.items.retain(|(_, item)| !matches!(item, Arrival::Message(Wire::Vote(_))));
        }
        self.depart(schedule, id, to, Arrival::Message(wire));
    }

    /// Sends `item` to the side `to` of a connection, through the sender's uplink if that delays it.
    fn depart(&mut self, schedule: &mut Schedule, id: ConnId, to: Side, item: Arrival) {
        let Some(conn) = self.conns.get(&id) else { return };
        let [sender, receiver] = [conn.ends[to.other() as usize].node, conn.ends[to as usize].node];
        let is_spared = self.spares_clients && conn.kind == ConnKind::Client;
        let len = item.len() * if item.len() >= LARGE_MESSAGE_LEN { self.weight } else { 1 }
            + if matches!(item, Arrival::Message(Wire::Database(_))) { self.snapshot_len } else { 0 };
        match self.uplinks.get_mut(&sender).filter(|uplink| !is_spared && uplink.delays((id, to), len)) {
            Some(uplink) if !conn.ends[to as usize].alive || uplink.last((id, to)).is_some_and(is_end) => {}
            Some(uplink) => {
                uplink.push(schedule.now(), (id, to), len, item);
                self.transmit(schedule, sender);
            }
            None => {
                let delay = self.delay(&mut schedule.rng, sender, receiver);
                self.enqueue(schedule, id, to, item, delay);
            }
        }
    }

    /// Handles [`Event::Transmit`].
    pub(crate) fn wake_uplink(&mut self, schedule: &mut Schedule, server: usize) {
        let node = Node::Server(server);
        if self.uplinks.get_mut(&node).is_some_and(|uplink| uplink.take_due(schedule.now())) {
            self.transmit(schedule, node);
        }
    }

    /// Puts the data that has left a server's uplink on its way.
    fn transmit(&mut self, schedule: &mut Schedule, sender: Node) {
        let Self { uplinks, conns, obstacles, .. } = self;
        let (Some(uplink), Node::Server(server)) = (uplinks.get_mut(&sender), sender) else { return };
        let left = uplink.advance(schedule.now(), |(id, to), len| {
            conns.get(&id).is_some_and(|conn| obstacles.passes(id, conn, to, len))
        });
        if let Some(time) = uplink.next_wake(schedule.now()) {
            schedule.at(time, Event::Transmit(server));
        }
        let queued = if uplink.is_busy() { self.queue_delay } else { Duration::ZERO };
        for ((id, to), item) in left {
            let Some(conn) = self.conns.get(&id) else { continue };
            if item.is_some() || matches!(conn.kind, ConnKind::Quorum | ConnKind::ObserverMaster) {
                let delay = self.delay(&mut schedule.rng, sender, conn.ends[to as usize].node) + queued;
                self.enqueue(schedule, id, to, item.unwrap_or(Arrival::Partial), delay);
            }
        }
    }

    /// Drops the unsent data for the side `to` of a connection, except the messages in the first `kept` bytes.
    fn drop_unsent(&mut self, id: ConnId, to: Side, kept: usize) {
        let sender = self.conns.get(&id).map(|conn| conn.ends[to.other() as usize].node);
        if let Some(uplink) = sender.and_then(|sender| self.uplinks.get_mut(&sender)) {
            uplink.truncate((id, to), kept);
        }
    }

    /// Takes the next event queued for one side of a connection, and returns it with the receiving endpoint.
    /// Returns `None` if the link is blocked or that endpoint is closed.
    pub(crate) fn arrive(
        &mut self,
        schedule: &mut Schedule,
        id: ConnId,
        side: Side,
    ) -> Option<(Endpoint, Arrival)> {
        let conn = self.conns.get_mut(&id)?;
        let end = conn.ends[side as usize];
        conn.lanes[side as usize].scheduled = false;
        let (_, first) = conn.lanes[side as usize].items.front()?;
        if !matches!(first, Arrival::Refused) && !self.obstacles.passes(id, conn, side, first.len()) {
            return None;
        }
        let lane = &mut conn.lanes[side as usize];
        let (_, item) = lane.items.pop_front()?;
        if let Some(&(next, _)) = lane.items.front() {
            lane.scheduled = true;
            schedule.at(next, Event::Arrive(id, side));
        }
        if matches!(item, Arrival::Closed | Arrival::Refused) {
            conn.ends[side as usize].alive = false;
            self.forget_if_dead(id);
        }
        end.alive.then_some((end, item))
    }

    /// Takes the next quorum packet for one side of a connection if it has also arrived by now, so that one read
    /// can return several packets. Call it only right after [`Self::arrive`] has returned a packet.
    pub(crate) fn take_arrived_packet(&mut self, now: Time, id: ConnId, side: Side) -> Option<Bytes> {
        let conn = self.conns.get_mut(&id)?;
        let first = conn.lanes[side as usize].items.front()?;
        let (time, Arrival::Message(Wire::Packet(bytes))) = first else { return None };
        let bytes =
            (*time <= now && self.obstacles.passes(id, conn, side, bytes.len())).then(|| bytes.clone())?;
        conn.lanes[side as usize].items.pop_front();
        Some(bytes)
    }

    /// Closes one side of a connection. The peer first receives the messages in flight and then sees the
    /// close. The last of those messages may be lost.
    pub(crate) fn close(&mut self, schedule: &mut Schedule, id: ConnId, side: Side) {
        self.drop_unsent(id, side, 0);
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.ends[side as usize].alive = false;
        conn.lanes[side as usize].items.clear();
        if conn.open && conn.ends[side.other() as usize].alive {
            self.cut(schedule, id, side.other());
        }
        self.forget_if_dead(id);
    }

    /// Resets a random open connection on both sides. Returns its kind and machines, or `None` if none is
    /// open.
    pub(crate) fn reset_any(&mut self, schedule: &mut Schedule) -> Option<(ConnKind, Node, Node)> {
        let open: Vec<_> = self.open_conns().collect();
        if open.is_empty() {
            return None;
        }
        let (id, kind, [from, to]) = *schedule.rng.pick(&open);
        self.reset(schedule, id);
        Some((kind, from, to))
    }

    /// Resets a connection on both sides, even if it is dead.
    pub(crate) fn reset(&mut self, schedule: &mut Schedule, id: ConnId) {
        for side in [Side::Dialler, Side::Acceptor] {
            self.cut(schedule, id, side);
        }
        if self.obstacles.dead.remove(&id) {
            self.resume(schedule);
        }
    }

    /// Handles the death of the process on `node`. Peers see their connections to it close, unless `silently`
    /// is set, which means that the whole machine died.
    pub(crate) fn process_died(&mut self, schedule: &mut Schedule, node: Node, silently: bool) {
        self.set_reach(node, if silently { Reachability::Off } else { Reachability::Refusing });
        for (id, side) in self.ends_of(node) {
            self.drop_unsent(id, side, 0);
            if silently {
                self.drop_unsent(id, side.other(), 0);
            }
            let Some(conn) = self.conns.get_mut(&id) else { continue };
            if !conn.open && side == Side::Acceptor {
                // The connection request is still in flight and may reach the restarted process.
                continue;
            }
            conn.ends[side as usize].alive = false;
            conn.lanes[side as usize].items.clear();
            if !conn.open {
                continue;
            }
            if silently {
                lose_some(&mut conn.lanes[side.other() as usize], self.lossy, &mut schedule.rng);
            } else {
                self.cut(schedule, id, side.other());
            }
            self.forget_if_dead(id);
        }
    }

    /// Handles a machine's restart by resetting the connections that its peers still consider open.
    pub(crate) fn machine_came_back(&mut self, schedule: &mut Schedule, node: Node) {
        for (id, side) in self.ends_of(node) {
            let Some(conn) = self.conns.get(&id) else { continue };
            let close_queued = conn.lanes[side.other() as usize].items.iter().any(|(_, item)| is_end(item));
            if conn.open && !conn.ends[side as usize].alive && !close_queued {
                self.cut(schedule, id, side.other());
            }
        }
    }

    fn ends_of(&self, node: Node) -> Vec<(ConnId, Side)> {
        let side_of = |conn: &Conn| {
            [Side::Dialler, Side::Acceptor].into_iter().find(|&side| conn.ends[side as usize].node == node)
        };
        self.conns.iter().filter_map(|(&id, conn)| Some((id, side_of(conn)?))).collect()
    }

    /// Queues a "connection closed" event for `side`. The newest messages in flight to that side may be
    /// dropped first.
    fn cut(&mut self, schedule: &mut Schedule, id: ConnId, side: Side) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let lane = &mut conn.lanes[side as usize];
        if lane.items.iter().any(|(_, item)| is_end(item)) {
            return;
        }
        let in_flight = lane.items.len();
        lose_some(lane, self.lossy, &mut schedule.rng);
        let kept = if lane.items.len() < in_flight { 0 } else { SEND_BUFFER_LEN };
        self.drop_unsent(id, side, kept);
        self.depart(schedule, id, side, Arrival::Closed);
    }

    fn enqueue(&mut self, schedule: &mut Schedule, id: ConnId, to: Side, item: Arrival, delay: Duration) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if !conn.ends[to as usize].alive {
            return;
        }
        let lane = &mut conn.lanes[to as usize];
        if lane.items.back().is_some_and(|(_, item)| is_end(item)) {
            return;
        }
        let time = lane.items.back().map_or(Time::ZERO, |&(time, _)| time).max(schedule.now() + delay);
        let first = lane.items.is_empty();
        lane.items.push_back((time, item));
        if first && !lane.scheduled {
            lane.scheduled = true;
            schedule.at(time, Event::Arrive(id, to));
        }
    }

    fn delay(&self, rng: &mut Rng, from: Node, to: Node) -> Duration {
        let mut delay = between(rng, self.latency.0, self.latency.1);
        if let Some(&extra) = self.slow.get(&(from, to)) {
            delay += between(rng, extra / 2, extra);
        }
        let is_client = matches!(from, Node::Client(_)) || matches!(to, Node::Client(_));
        if !is_client {
            delay += self.member_delay;
        }
        let mut retransmission = RETRANSMISSION_MIN;
        while !is_client && self.losing.is_some_and(|node| node == from || node == to) && rng.below(10) < 3 {
            delay += retransmission;
            retransmission = RETRANSMISSION_MAX.min(retransmission * 2);
        }
        let is_spared = is_client && self.spares_clients;
        if !self.spikes.1.is_zero() && !is_spared && rng.one_in(self.spikes.0) {
            delay += between(rng, Duration::ZERO, self.spikes.1);
        }
        delay
    }

    fn forget_if_dead(&mut self, id: ConnId) {
        if self.conns.get(&id).is_some_and(|conn| !conn.ends[0].alive && !conn.ends[1].alive) {
            self.conns.remove(&id);
            self.obstacles.dead.remove(&id);
        }
    }
}

fn is_end(item: &Arrival) -> bool {
    matches!(item, Arrival::Closed | Arrival::Refused)
}

/// Simulates data loss on a connection that ends. If `lossy` is set, drops a random number of the newest
/// in-flight messages with a probability of one in three.
fn lose_some(lane: &mut Lane, lossy: bool, rng: &mut Rng) {
    if lossy && rng.one_in(3) {
        let kept = rng.below(lane.items.len() + 1);
        lane.items.truncate(kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::read_packets;
    use zabra_proto::{PacketKind, QuorumPacket};
    use zabra_types::Zxid;
    use zabra_zab::{Input, LinkId};

    const A: Node = Node::Server(0);
    const B: Node = Node::Server(1);

    fn world() -> (Network, Schedule) {
        let ms = Duration::from_millis;
        let mut network = Network::new((ms(1), ms(3)), (1, Duration::ZERO));
        network.set_reach(A, Reachability::Up);
        network.set_reach(B, Reachability::Up);
        (network, Schedule::new(Rng::new(7)))
    }

    fn packet(number: i64) -> Wire {
        Wire::packet(&QuorumPacket::bare(PacketKind::Ack, Zxid::from_raw(number)))
    }

    /// Runs the simulated network until it is idle, and returns the events that arrived at side `at` as a
    /// string: packet numbers, `c` (connected), `r` (refused), `.` (partial) and `x` (closed).
    fn run(network: &mut Network, schedule: &mut Schedule, at: Side) -> String {
        let mut seen = String::new();
        while let Some(event) = schedule.next() {
            match event {
                Event::ConnectRequest(id) => {
                    network.accept(schedule, id, 1);
                }
                Event::Transmit(server) => network.wake_uplink(schedule, server),
                Event::Arrive(id, side) => {
                    let Some((_, item)) = network.arrive(schedule, id, side) else { continue };
                    let text = match item {
                        Arrival::Connected => "c".to_owned(),
                        Arrival::Refused => "r".to_owned(),
                        Arrival::Message(Wire::Packet(bytes)) => {
                            match &read_packets(LinkId(0), bytes.into()).unwrap()[..] {
                                [Input::Packet { packet, .. }] => packet.zxid.raw().to_string(),
                                other => panic!("{other:?}"),
                            }
                        }
                        Arrival::Message(_) => "?".to_owned(),
                        Arrival::Partial => ".".to_owned(),
                        Arrival::Closed => "x".to_owned(),
                    };
                    if side == at {
                        seen += &text;
                    }
                }
                _ => {}
            }
        }
        seen
    }

    fn connected() -> (Network, Schedule, ConnId) {
        let (mut network, mut schedule) = world();
        let id = network.dial(&mut schedule, ConnKind::Quorum, (A, 1), B);
        assert_eq!(run(&mut network, &mut schedule, Side::Dialler), "c");
        (network, schedule, id)
    }

    #[test]
    fn simulated_network_delivers_packets_in_order() {
        let (mut network, mut schedule, id) = connected();
        for number in 1..=9 {
            network.send(&mut schedule, id, Side::Dialler, packet(number));
        }
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "123456789");
    }

    #[test]
    fn simulated_network_delays_packets_only_in_the_direction_that_is_blocked() {
        let (mut network, mut schedule, id) = connected();
        network.block(A, B);
        network.send(&mut schedule, id, Side::Dialler, packet(1));
        network.send(&mut schedule, id, Side::Dialler, packet(2));
        network.send(&mut schedule, id, Side::Acceptor, packet(3));
        assert_eq!(run(&mut network, &mut schedule, Side::Dialler), "3");
        network.unblock(&mut schedule, &[(A, B)]);
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "12");
        assert_eq!(network.conns.len(), 1);
    }

    #[test]
    fn slow_uplink_delivers_parts_and_packets_before_the_close() {
        let (mut network, mut schedule, id) = connected();
        network.end_losses();
        network.limit_bandwidth(2, Bandwidth { rate: 150, queue: Duration::ZERO, weight: 1 });
        network.send(&mut schedule, id, Side::Dialler, packet(1));
        network.send(&mut schedule, id, Side::Dialler, packet(2));
        network.close(&mut schedule, id, Side::Dialler);
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "..1..2x");
    }

    #[test]
    fn dead_connection_does_not_affect_a_new_one() {
        let (mut network, mut schedule, id) = connected();
        network.kill(id);
        network.send(&mut schedule, id, Side::Dialler, packet(1));
        network.close(&mut schedule, id, Side::Dialler);
        let new = network.dial(&mut schedule, ConnKind::Quorum, (A, 1), B);
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "");
        network.send(&mut schedule, new, Side::Dialler, packet(2));
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "2");
    }

    #[test]
    fn dropped_large_packet_stalls_the_packets_behind_it() {
        let (mut network, mut schedule, id) = connected();
        network.drop_large_packets(&mut schedule, Some((A, 100)));
        let large = QuorumPacket::with_data(PacketKind::Proposal, Zxid::from_raw(2), vec![0; 100].into());
        for wire in [packet(1), Wire::packet(&large), packet(3)] {
            network.send(&mut schedule, id, Side::Dialler, wire);
        }
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "1");
        network.drop_large_packets(&mut schedule, None);
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "23");
    }

    #[test]
    fn peer_of_a_killed_process_receives_a_prefix_of_the_sent_data_before_the_connection_closes() {
        for seed in 0..50 {
            let (mut network, mut schedule, id) = connected();
            schedule.rng = Rng::new(seed);
            for number in 1..=4 {
                network.send(&mut schedule, id, Side::Dialler, packet(number));
            }
            network.process_died(&mut schedule, A, false);
            let seen = run(&mut network, &mut schedule, Side::Acceptor);
            assert!(["x", "1x", "12x", "123x", "1234x"].contains(&&*seen), "{seen}");
            assert!(network.conns.is_empty());
        }
    }

    #[test]
    fn connections_to_a_crashed_machine_are_reset_only_after_it_restarts() {
        let (mut network, mut schedule, id) = connected();
        network.process_died(&mut schedule, A, true);
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "");
        assert_eq!(network.node_at(id, Side::Acceptor), Some(B));
        network.machine_came_back(&mut schedule, A);
        assert_eq!(run(&mut network, &mut schedule, Side::Acceptor), "x");
    }

    #[test]
    fn simulated_connection_attempt_fails_if_nothing_is_listening() {
        for reach in [Reachability::Refusing, Reachability::Off] {
            let (mut network, mut schedule) = world();
            network.set_reach(B, reach);
            network.dial(&mut schedule, ConnKind::Quorum, (A, 1), B);
            assert_eq!(run(&mut network, &mut schedule, Side::Dialler), "r");
            assert!(network.conns.is_empty());
        }
    }
}
