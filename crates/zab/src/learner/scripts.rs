//! Runs the tests in `testdata/sync`: one learner against a scripted leader.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zabra_proto::{Notification, PacketKind, QuorumPacket, ServerState};
use zabra_types::{Epoch, Members, Now, ServerId, Zxid};

use crate::testing::disk::{Disk, Tree, replay};
use crate::testing::script::{self, Command, World};
use crate::testing::{self, trace};
use crate::{Input, LinkId, Output, Peer};

#[test]
fn learner_produces_the_recorded_output_in_each_scripted_sync_scenario() {
    script::run_folder("sync", LearnerWorld::default);
}

/// The leader in all scripts.
const LEADER: ServerId = ServerId::new(3);

/// The learner's id when it is a follower.
const FOLLOWER: ServerId = ServerId::new(1);
const OBSERVER: ServerId = ServerId::new(4);

#[derive(Default)]
struct LearnerWorld {
    now: Now,
    peer: Option<Peer>,
    is_observer: bool,
    /// Overrides the number of transactions kept in memory.
    history_len: Option<usize>,
    catch_up_bytes: Option<usize>,
    /// Whether reconfiguration is enabled.
    reconfig: bool,
    disk: Disk,
    tree: Tree,
    received: BTreeMap<LinkId, Tree>,
    /// The most recently requested link.
    link: Option<LinkId>,
    /// The election round used by the test script's last `follow` command. Each `follow` uses a new round,
    /// because the peer would otherwise treat it as a retry and delay its connection to the leader.
    round: i64,
    lines: Vec<String>,
}

impl World for LearnerWorld {
    fn run(&mut self, command: &Command<'_>) -> Result<Vec<String>, String> {
        match command.name {
            "disk" => self.prepare(command)?,
            "start" => self.start()?,
            "follow" => self.follow(command)?,
            "connected" => self.on_link(Input::Connected)?,
            "refused" => self.on_link(Input::NotConnected)?,
            "closed" => self.on_link(Input::Closed)?,
            "leader" => {
                let packet = parse_packet(command)?;
                self.on_link(|link| Input::Packet { link, packet })?;
            }
            "progress" => self.on_link(Input::Progress)?,
            "database" => {
                let link = self.link.ok_or("there is no link")?;
                self.received.insert(link, transactions(command.values())?);
                self.on_link(Input::SnapshotReceived)?;
            }
            "written" => self.complete_disk_ops(command)?,
            "answer" => {
                let packet = parse_packet(command)?;
                self.on_link(|link| Input::Send { link, packet })?;
            }
            "step-down" => self.input(Input::StepDown)?,
            "crash" => {
                self.peer = None;
                self.disk.crash();
            }
            "wait" => self.wait(command.value(0)?)?,
            "backlogged" => self
                .lines
                .push(format!("backlogged: {}", self.peer.as_ref().is_some_and(Peer::is_log_backlogged))),
            "state" => return self.state(),
            other => return Err(format!("no command {other}")),
        }
        Ok(core::mem::take(&mut self.lines))
    }
}

impl LearnerWorld {
    /// Sets the disk's contents before the first start.
    fn prepare(&mut self, command: &Command<'_>) -> Result<(), String> {
        self.disk.log = transactions(command.values())?;
        let epoch = command.option("epoch")?.unwrap_or_default();
        self.disk.current_epoch = Epoch::new(epoch);
        self.disk.accepted_epoch = Epoch::new(command.option("accepted")?.unwrap_or(epoch));
        if let Some(at) = command.text("snapshot") {
            let at = parse_zxid(at)?;
            let until = self.disk.log.iter().filter(|(zxid, _)| *zxid <= at).cloned();
            self.disk.snapshot = (at, until.collect());
        }
        self.disk.is_missing = command.text("missing").is_some();
        self.is_observer = command.text("observer").is_some();
        self.history_len = command.option("history")?;
        self.catch_up_bytes = command.option("near")?;
        self.reconfig = command.text("reconfig").is_some();
        Ok(())
    }

    fn start(&mut self) -> Result<(), String> {
        let members = testing::members(1..=3, [OBSERVER.get()]).into();
        let id = if self.is_observer { OBSERVER } else { FOLLOWER };
        let (durable, recent, tree) = self.disk.start();
        self.tree = tree;
        self.link = None;
        let mut options = testing::options(id);
        options.catch_up_bytes = self.catch_up_bytes.unwrap_or(options.catch_up_bytes);
        options.reconfig = self.reconfig;
        options.history_len = self.history_len.unwrap_or(options.history_len);
        self.peer = Some(Peer::new(options, members, durable, recent, 7));
        self.call(|peer, now, out| peer.start(now, out))
    }

    /// Delivers notifications from the other servers that name server 3 as the leader.
    fn follow(&mut self, command: &Command<'_>) -> Result<(), String> {
        let peer_epoch = command.value(0)?;
        self.round += 1;
        for (from, state) in [(2, ServerState::Following), (3, ServerState::Leading)] {
            let notification = Notification {
                state,
                leader: LEADER,
                zxid: Zxid::ZERO,
                election_epoch: self.round,
                peer_epoch,
                version: Notification::VERSION,
                config: None,
                history: None,
            };
            self.input(Input::Notified { from: ServerId::new(from), notification })?;
        }
        Ok(())
    }

    /// Completes the given number of pending disk operations, or all of them.
    fn complete_disk_ops(&mut self, command: &Command<'_>) -> Result<(), String> {
        let orders = if command.values().is_empty() { usize::MAX } else { command.value(0)? };
        for _ in 0..orders {
            let Some(input) = self.disk.run_next(&mut self.tree) else { break };
            self.lines.extend(trace::input(&input).map(|line| format!("({line})")));
            self.input(input)?;
        }
        Ok(())
    }

    fn wait(&mut self, millis: u64) -> Result<(), String> {
        let until = self.now + Duration::from_millis(millis);
        while let Some(deadline) = self.peer.as_ref().and_then(Peer::next_deadline)
            && deadline <= until
        {
            self.now = self.now.max(deadline);
            let lines = self.lines.len();
            self.call(|peer, now, out| peer.handle_deadline(now, out))?;
            if self.lines.len() > lines {
                self.lines.insert(lines, format!("at {} ms", self.now.millis()));
            }
        }
        self.now = until;
        Ok(())
    }

    fn state(&self) -> Result<Vec<String>, String> {
        let peer = self.peer.as_ref().ok_or("the server is not running")?;
        let list =
            |tree: &Tree| tree.iter().map(|(zxid, _)| trace::zxid(*zxid)).collect::<Vec<_>>().join(" ");
        let disk = &self.disk;
        Ok([
            trace::role(&peer.role()),
            format!("votes for {} with {}", peer.vote().leader, trace::zxid(peer.last_zxid())),
            format!("disk: accepted {}, current {}", disk.accepted_epoch, disk.current_epoch),
            format!("disk: {}", list(&disk.restore())),
            format!("tree: {}", list(&self.tree)),
        ]
        .into())
    }

    fn on_link(&mut self, input: impl FnOnce(LinkId) -> Input) -> Result<(), String> {
        let link = self.link.ok_or("there is no link")?;
        self.input(input(link))
    }

    fn input(&mut self, input: Input) -> Result<(), String> {
        self.call(|peer, now, out| peer.handle(now, input, out))
    }

    fn call(&mut self, call: impl FnOnce(&mut Peer, Now, &mut Vec<Output>)) -> Result<(), String> {
        let mut out = Vec::new();
        let peer = self.peer.as_mut().ok_or("the server is not running")?;
        call(peer, self.now, &mut out);
        peer.check();
        for output in out {
            self.lines.extend(trace::output(&output));
            match output {
                Output::Connect { link, .. } => self.link = Some(link),
                Output::ApplyAhead { link, zxid, payload } => {
                    replay(self.received.get_mut(&link).ok_or("no database was received")?, zxid, payload);
                }
                Output::AdoptSnapshot { link, .. } => {
                    self.tree = self.received.remove(&link).ok_or("no database was received")?;
                }
                Output::Apply { zxid, payload } if !self.tree.contains(&(zxid, payload.clone())) => {
                    self.tree.push((zxid, payload));
                }
                output => self.disk.enqueue(output, &self.tree),
            }
        }
        Ok(())
    }
}

fn parse_packet(command: &Command<'_>) -> Result<QuorumPacket, String> {
    let name: String = command.value(0)?;
    let zxid = command.values().get(1).map_or(Ok(Zxid::NONE), |text| parse_zxid(text))?;
    let kind = *PacketKind::ALL
        .iter()
        .find(|kind| kind.to_string() == name)
        .ok_or_else(|| format!("no packet {name}"))?;
    let data = match (kind, command.text("data")) {
        (_, Some("none")) => None,
        (_, Some(text)) => Some(Bytes::copy_from_slice(text.as_bytes())),
        (PacketKind::CommitAndActivate, None) if command.text("leader").is_some() => {
            let leader: i64 = command.option("leader")?.ok_or("missing leader option")?;
            Some(Bytes::copy_from_slice(&leader.to_be_bytes()))
        }
        (PacketKind::Proposal | PacketKind::NewLeader, None) if command.text("voters").is_some() => {
            let members = testing::members(command.list::<i64>("voters")?, []);
            let members = Members { version: zxid.raw(), ..members };
            Some(match kind {
                PacketKind::Proposal => testing::reconfiguration(zxid, members),
                _ => members.to_string().into(),
            })
        }
        (PacketKind::LeaderInfo, None) if command.text("extended").is_some() => {
            Some(Bytes::copy_from_slice(&zabra_proto::PROTOCOL_VERSION_EXTENDED.to_be_bytes()))
        }
        (PacketKind::LeaderInfo, None) => Some(Bytes::from_static(&[0, 1, 0, 0])),
        (PacketKind::Proposal | PacketKind::Inform, None) => Some(payload(zxid)),
        (PacketKind::InformAndActivate, None) => Some([&[0; 8][..], &payload(zxid)].concat().into()),
        _ => None,
    };
    Ok(QuorumPacket { kind, zxid, data, identities: None })
}

/// Parses transactions given individually or as a range such as `1:1-5`.
fn transactions(words: &[&str]) -> Result<Tree, String> {
    let mut tree = Tree::new();
    for word in words {
        let (first, last) = word.split_once('-').unwrap_or((word, ""));
        let first = parse_zxid(first)?;
        let last = last.parse().unwrap_or(first.counter());
        tree.extend((first.counter()..=last).map(|counter| {
            let zxid = Zxid::new(first.epoch(), counter);
            (zxid, payload(zxid))
        }));
    }
    Ok(tree)
}

fn payload(zxid: Zxid) -> Bytes {
    trace::zxid(zxid).into()
}

fn parse_zxid(text: &str) -> Result<Zxid, String> {
    let parts =
        text.split_once(':').and_then(|(epoch, counter)| Some((epoch.parse().ok()?, counter.parse().ok()?)));
    let (epoch, counter) = parts.ok_or_else(|| format!("{text} is not a zxid of the form epoch:counter"))?;
    Ok(Zxid::new(Epoch::new(epoch), counter))
}
