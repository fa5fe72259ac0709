//! A fake learner that stores nothing and acknowledges everything, used to record a leader's packets.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zabra_proto::{
    AckEpochData, FieldLimit, LearnerInfo, PROTOCOL_VERSION, PacketKind, QuorumPacket, ReceivedPacket,
    SessionTouch, split_packet,
};
use zabra_types::{Epoch, ServerId};

use crate::Failure;
use crate::tap::{Capture, Port, Side};

/// The role that the fake learner announces to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LearnerRole {
    Follower,
    Observer,
}

/// A fake learner's connection to a leader.
#[derive(Debug)]
pub(super) struct Learner {
    id: u8,
    stream: TcpStream,
    inbox: BytesMut,
    chunks: Vec<(Side, Vec<u8>)>,
}

impl Learner {
    /// Connects this fake learner to a leader that has not proposed anything yet, and synchronizes until the
    /// leader sends UPTODATE.
    pub(super) fn join(port: u16, id: u8, kind: LearnerRole) -> Result<Self, Failure> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        stream.set_nodelay(true)?;
        let mut learner = Self { id, stream, inbox: BytesMut::new(), chunks: Vec::new() };
        let info = LearnerInfo {
            server: Some(ServerId::new(id.into())),
            protocol_version: PROTOCOL_VERSION,
            config_version: 0,
        };
        let kind = match kind {
            LearnerRole::Follower => PacketKind::FollowerInfo,
            LearnerRole::Observer => PacketKind::ObserverInfo,
        };
        learner.send(&QuorumPacket::learner_info(kind, Epoch::new(0), &info))?;
        learner.receive_until("UPTODATE")?;
        Ok(learner)
    }

    /// Receives packets from the leader and answers them as a real learner would. Stops after handling a
    /// packet of type `last`.
    pub(super) fn receive_until(&mut self, last: &str) -> Result<(), Failure> {
        loop {
            let packet = self.receive()?;
            match packet.kind {
                // Claim to have the leader's history, so that no snapshot is sent.
                PacketKind::LeaderInfo => {
                    self.send(&QuorumPacket::ack_epoch(packet.zxid, AckEpochData(Some(Epoch::new(0)))))?;
                }
                PacketKind::NewLeader | PacketKind::Proposal => {
                    self.send(&QuorumPacket::bare(PacketKind::Ack, packet.zxid))?;
                }
                PacketKind::Ping => self.send(&SessionTouch::ping_reply(packet.zxid, []))?,
                PacketKind::Snap => return Err("the leader sent SNAP to an up-to-date learner".into()),
                _ => {}
            }
            if packet.kind.to_string() == last {
                return Ok(());
            }
        }
    }

    fn send(&mut self, packet: &QuorumPacket) -> io::Result<()> {
        let mut bytes = Vec::new();
        packet.encode(&mut bytes);
        self.stream.write_all(&bytes)?;
        self.chunks.push((Side::Dialler, bytes));
        Ok(())
    }

    fn receive(&mut self) -> Result<QuorumPacket, Failure> {
        let limit = FieldLimit::default();
        loop {
            if let Some(len) = split_packet(&self.inbox, limit)? {
                let bytes: Bytes = self.inbox.split_to(len).freeze();
                self.chunks.push((Side::Acceptor, bytes.to_vec()));
                match QuorumPacket::decode(&bytes, limit)? {
                    ReceivedPacket::Known(packet) => return Ok(packet),
                    ReceivedPacket::Unknown { code } => {
                        return Err(format!("unknown packet type {code}").into());
                    }
                }
            }
            let mut chunk = [0; 4096];
            match self.stream.read(&mut chunk)? {
                0 => return Err("the leader closed the connection".into()),
                len => self.inbox.extend_from_slice(&chunk[..len]),
            }
        }
    }

    /// Returns the traffic recorded so far.
    pub(super) fn into_capture(self, leader: u8) -> Capture {
        Capture { port: Port::Quorum, dialler: self.id, acceptor: leader, chunks: self.chunks }
    }
}
