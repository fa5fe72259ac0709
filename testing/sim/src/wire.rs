//! The messages and events that simulated connections carry, and their encoding.

use std::rc::Rc;

use bytes::{Buf, Bytes, BytesMut};
use zabra_proto::{
    DecodeError, FieldLimit, Notification, PacketDecoder, PacketRun, QuorumPacket, ReceivedPacket, Signal,
    split_notification,
};
use zabra_zab::{Input, LinkId};

use crate::messages::{ClientMessage, Database, ServerMessage};

/// The size of a full TCP segment.
const SEGMENT_LEN: usize = 1460;

/// The assumed size of a message that the simulator does not serialize.
const SMALL_MESSAGE_LEN: usize = 32;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnKind {
    Election,
    Quorum,
    ObserverMaster,
    Client,
}

/// A message sent over a connection.
#[derive(Clone, Debug)]
pub(crate) enum Wire {
    Vote(Bytes),
    Signal(Signal),
    Packet(Bytes),
    Database(Rc<Database>),
    Ask(ClientMessage),
    Tell(ServerMessage),
}

impl Wire {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Vote(bytes) | Self::Packet(bytes) | Self::Tell(ServerMessage::Reply(bytes)) => bytes.len(),
            Self::Database(database) => database.bytes.len(),
            Self::Signal(_) | Self::Ask(_) | Self::Tell(_) => SMALL_MESSAGE_LEN,
        }
    }

    pub(crate) fn vote(vote: &Notification) -> Self {
        let mut bytes = Vec::new();
        vote.encode(&mut bytes);
        Self::Vote(bytes.into())
    }

    pub(crate) fn packet(packet: &QuorumPacket) -> Self {
        let mut bytes = Vec::new();
        packet.encode(&mut bytes);
        Self::Packet(bytes.into())
    }
}

/// Decodes a vote. Returns `None` unless the bytes are exactly one frame.
pub(crate) fn read_vote(bytes: &[u8]) -> Result<Option<Notification>, DecodeError> {
    let frame = split_notification(bytes)?.filter(|(_, rest)| rest.is_empty());
    frame.map(|(frame, _)| Notification::decode(frame)).transpose()
}

/// Decodes the quorum packets that were read from `link`. Returns `None` unless all are complete and valid.
pub(crate) fn read_packets(link: LinkId, mut bytes: BytesMut) -> Option<Vec<Input>> {
    let (mut decoder, mut inputs) = (PacketDecoder::new(FieldLimit::default()), Vec::new());
    while !bytes.is_empty() {
        if let Some((run, len)) = PacketRun::split(&bytes) {
            bytes.advance(len);
            inputs.push(Input::Packets { link, run });
        } else {
            let ReceivedPacket::Known(packet) = decoder.take(&mut bytes).ok()?? else { return None };
            inputs.push(Input::Packet { link, packet });
        }
    }
    Some(inputs)
}

/// An event delivered to one end of a connection.
#[derive(Clone, Debug)]
pub(crate) enum Arrival {
    /// The connection was established.
    Connected,
    /// The connection attempt failed.
    Refused,
    /// A message.
    Message(Wire),
    /// A part of a quorum packet or snapshot.
    Partial,
    /// The peer closed the connection or died.
    Closed,
}

impl Arrival {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Message(wire) => wire.len(),
            Self::Partial => SEGMENT_LEN,
            Self::Connected | Self::Refused | Self::Closed => 0,
        }
    }
}
