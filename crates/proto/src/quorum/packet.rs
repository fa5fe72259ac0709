//! The packet format of the quorum port.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use zabra_types::{Epoch, Identity, Zxid};

use super::{AckEpochData, LearnerInfo, PROTOCOL_VERSION};
use crate::{DecodeError, DecodeReason, FieldLimit, Put, Reader};

macro_rules! packet_kinds {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $wire:literal;)*) => {
        /// The type of a quorum packet (`Leader.REQUEST` and so on). Displayed by its protocol name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum PacketKind { $($(#[$doc])* $name,)* }

        impl PacketKind {
            /// All packet types.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Returns the packet type with this wire code, if there is one.
            pub const fn from_code(code: i32) -> Option<Self> {
                match code { $($code => Some(Self::$name),)* _ => None }
            }

            /// Returns the wire code.
            pub const fn code(self) -> i32 {
                match self { $(Self::$name => $code,)* }
            }
        }

        impl fmt::Display for PacketKind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$name => $wire,)* })
            }
        }
    };
}

packet_kinds! {
    /// A client request forwarded by a learner: session, xid, opcode, body and the client's identities.
    Request = 1, "REQUEST";
    /// A transaction to log and acknowledge.
    Proposal = 2, "PROPOSAL";
    /// The sender has persisted the proposal with this zxid, or has accepted NEWLEADER.
    Ack = 3, "ACK";
    /// The proposal with this zxid is committed.
    Commit = 4, "COMMIT";
    /// A heartbeat. The learner's reply lists the sessions that were active.
    Ping = 5, "PING";
    /// Sent by a learner to ask whether a reconnecting client's session is still valid, and by the leader to
    /// answer.
    Revalidate = 6, "REVALIDATE";
    /// Sent by the leader to answer the oldest `sync` request that the learner has forwarded.
    Sync = 7, "SYNC";
    /// A committed transaction, sent to observers.
    Inform = 8, "INFORM";
    /// Commits a reconfig proposal and activates its new membership.
    CommitAndActivate = 9, "COMMITANDACTIVATE";
    /// The leader has finished sending its history. The learner must persist that history and make the
    /// packet's epoch its current epoch.
    NewLeader = 10, "NEWLEADER";
    /// A follower's first packet, which identifies it.
    FollowerInfo = 11, "FOLLOWERINFO";
    /// Sent by the leader when a learner has finished synchronizing and may start serving clients.
    UpToDate = 12, "UPTODATE";
    /// Sent by the leader to start synchronizing a learner by sending only the transactions that it is
    /// missing.
    Diff = 13, "DIFF";
    /// Sent by the leader to make a learner discard the uncommitted transactions after this zxid. The leader
    /// then sends its own transactions from that point on.
    Trunc = 14, "TRUNC";
    /// Sent by the leader to start synchronizing a learner with a full snapshot, which follows this packet.
    Snap = 15, "SNAP";
    /// An observer's first packet, which identifies it.
    ObserverInfo = 16, "OBSERVERINFO";
    /// The epoch that the leader proposes.
    LeaderInfo = 17, "LEADERINFO";
    /// The learner accepts the proposed epoch.
    AckEpoch = 18, "ACKEPOCH";
    /// A committed reconfig transaction, sent to observers, that also activates its new membership.
    InformAndActivate = 19, "INFORMANDACTIVATE";
}

/// A packet on the quorum port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumPacket {
    /// The packet type.
    pub kind: PacketKind,
    /// The packet's zxid field. Some packet types use it for an epoch instead, or leave it unused.
    pub zxid: Zxid,
    /// The packet's body. `None` encodes null, which is distinct from an empty body.
    pub data: Option<Bytes>,
    /// The client's authenticated identities. Only set for [`PacketKind::Request`].
    pub identities: Option<Vec<Identity>>,
}

/// A packet received on the quorum port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceivedPacket {
    /// A packet of a known type.
    Known(QuorumPacket),
    /// A well-formed packet of an unknown type. It should be logged and ignored, as in ZooKeeper.
    Unknown {
        /// The wire code of the packet type.
        code: i32,
    },
}

impl QuorumPacket {
    /// Creates a packet without a body.
    pub const fn bare(kind: PacketKind, zxid: Zxid) -> Self {
        Self { kind, zxid, data: None, identities: None }
    }

    /// Creates a packet with a body.
    pub const fn with_data(kind: PacketKind, zxid: Zxid, data: Bytes) -> Self {
        Self { kind, zxid, data: Some(data), identities: None }
    }

    /// Creates a learner's first packet, FOLLOWERINFO or OBSERVERINFO. It carries the learner's accepted
    /// epoch, not the epoch of its last transaction.
    pub fn learner_info(kind: PacketKind, accepted: Epoch, info: &LearnerInfo) -> Self {
        Self { kind, zxid: Zxid::new(accepted, 0), data: info.to_bytes(), identities: None }
    }

    /// Creates a LEADERINFO packet that proposes `epoch`.
    pub const fn leader_info(epoch: Epoch) -> Self {
        const VERSION: &[u8] = &PROTOCOL_VERSION.to_be_bytes();
        Self::with_data(PacketKind::LeaderInfo, Zxid::new(epoch, 0), Bytes::from_static(VERSION))
    }

    /// Creates an ACKEPOCH packet with the learner's last zxid and its response to the proposed epoch.
    pub fn ack_epoch(last: Zxid, promise: AckEpochData) -> Self {
        Self::with_data(PacketKind::AckEpoch, last, promise.to_bytes())
    }

    /// Creates a NEWLEADER packet that carries the membership as text.
    pub const fn new_leader(epoch: Epoch, membership: Bytes) -> Self {
        Self::with_data(PacketKind::NewLeader, Zxid::new(epoch, 0), membership)
    }

    /// Creates the ACK packet with which a learner acknowledges NEWLEADER. The learner also sends this packet
    /// after it receives UPTODATE.
    pub const fn ack_new_leader(epoch: Epoch) -> Self {
        Self::bare(PacketKind::Ack, Zxid::new(epoch, 0))
    }

    /// Creates an UPTODATE packet, which has no zxid.
    pub const fn up_to_date() -> Self {
        Self::bare(PacketKind::UpToDate, Zxid::NONE)
    }

    /// Decodes one packet, as delimited by [`split_packet`]. The body shares the allocation of `bytes` and
    /// keeps it alive.
    pub fn decode(bytes: &Bytes, limit: FieldLimit) -> Result<ReceivedPacket, DecodeError> {
        let mut reader = Reader::with_limit(bytes, limit);
        let code = reader.i32("type")?;
        let zxid = Zxid::from_raw(reader.i64("zxid")?);
        let data = reader.buffer("data")?.map(|data| bytes.slice_ref(data));
        let mut identities = Vec::new();
        let listed = each_identity(&mut reader, |scheme, id| {
            identities.push(Identity { scheme: scheme.into_owned(), id: id.into_owned() });
        })?;
        reader.finish("packet")?;
        Ok(match PacketKind::from_code(code) {
            Some(kind) => {
                ReceivedPacket::Known(Self { kind, zxid, data, identities: listed.then_some(identities) })
            }
            None => ReceivedPacket::Unknown { code },
        })
    }

    /// Appends the packet.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(20 + self.data.as_ref().map_or(0, Bytes::len));
        out.put_i32(self.kind.code());
        out.put_i64(self.zxid.raw());
        out.put_buffer(self.data.as_deref());
        let Some(identities) = &self.identities else { return out.put_i32(-1) };
        out.put_count(identities.len());
        for identity in identities {
            out.put_text(&identity.scheme);
            out.put_text(&identity.id);
        }
    }
}

/// Returns the length of the packet at the start of `bytes`, or `None` if it is incomplete.
///
/// Lengths are checked as soon as they arrive, to avoid buffering a packet that would be rejected anyway.
/// `limit` applies to each field and to the total size of the identities.
pub fn split_packet(bytes: &[u8], limit: FieldLimit) -> Result<Option<usize>, DecodeError> {
    let mut reader = Reader::with_limit(bytes, limit);
    match skip_packet(&mut reader) {
        Ok(()) => Ok(Some(bytes.len() - reader.rest().len())),
        Err(DecodeError { reason: DecodeReason::Ended { .. }, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn skip_packet(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    reader.i32("type")?;
    reader.i64("zxid")?;
    reader.buffer("data")?;
    each_identity(reader, |_, _| ())?;
    Ok(())
}

/// Reads the identities at the end of a packet and passes each to a callback. Returns whether the list is
/// non-null.
fn each_identity<'a>(
    reader: &mut Reader<'a>,
    mut found: impl FnMut(Cow<'a, str>, Cow<'a, str>),
) -> Result<bool, DecodeError> {
    let Some(count) = reader.count("authinfo")? else { return Ok(false) };
    let limit = reader.limit().0;
    let unreasonable = DecodeError {
        field: "authinfo",
        reason: DecodeReason::UnreasonableLength(i32::try_from(count).unwrap_or(i32::MAX)),
    };
    let mut len = 0;
    for _ in 0..count {
        let before = reader.rest().len();
        found(reader.required_text("authinfo scheme")?, reader.required_text("authinfo id")?);
        len += before - reader.rest().len();
        if len > limit {
            return Err(unreasonable);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_kinds_round_trip_through_their_wire_codes() {
        for &kind in PacketKind::ALL {
            assert_eq!(PacketKind::from_code(kind.code()), Some(kind));
        }
        assert_eq!(PacketKind::ALL.len(), 19);
        assert_eq!((PacketKind::from_code(0), PacketKind::from_code(20)), (None, None));
        assert_eq!(alloc::format!("{}", PacketKind::InformAndActivate), "INFORMANDACTIVATE");
    }

    #[test]
    fn invalid_packet_length_is_rejected_before_the_body_arrives() {
        let head = |data_len: i32| {
            let mut bytes = Vec::new();
            bytes.put_i32(2);
            bytes.put_i64(1);
            bytes.put_i32(data_len);
            bytes
        };
        let limit = FieldLimit(100);
        assert_eq!(split_packet(&head(100), limit), Ok(None));
        for len in [101, i32::MAX, -2, i32::MIN] {
            let refused = DecodeError { field: "data", reason: DecodeReason::UnreasonableLength(len) };
            assert_eq!(split_packet(&head(len), limit), Err(refused), "{len}");
        }
    }

    #[test]
    fn quorum_packet_field_limit_applies_to_combined_size_of_identities() {
        let identities = (0..8).map(|n| Identity::new("ip", &alloc::format!("10.0.0.{n}"))).collect();
        let mut packet = QuorumPacket::bare(PacketKind::Request, Zxid::NONE);
        packet.identities = Some(identities);
        let mut bytes = Vec::new();
        packet.encode(&mut bytes);
        let len = bytes.len() - 20;
        assert_eq!(split_packet(&bytes, FieldLimit(len)), Ok(Some(bytes.len())));
        let refused = DecodeError { field: "authinfo", reason: DecodeReason::UnreasonableLength(8) };
        assert_eq!(split_packet(&bytes, FieldLimit(len - 1)), Err(refused));
        assert_eq!(QuorumPacket::decode(&bytes.into(), FieldLimit(len - 1)), Err(refused));
    }

    #[test]
    fn packet_decoding_borrows_body_and_distinguishes_null_from_empty() {
        for data in [None, Some(Bytes::new()), Some(Bytes::from_static(b"body"))] {
            let packet = QuorumPacket { data, ..QuorumPacket::bare(PacketKind::Ping, Zxid::ZERO) };
            let mut bytes = Vec::new();
            packet.encode(&mut bytes);
            let bytes = Bytes::from(bytes);
            let received = QuorumPacket::decode(&bytes, FieldLimit::default()).unwrap();
            let ReceivedPacket::Known(again) = received else { panic!("{received:?}") };
            assert_eq!(again, packet);
            if let Some(body) = again.data.filter(|body| !body.is_empty()) {
                assert_eq!(body.as_ptr(), bytes[16..].as_ptr());
            }
        }
    }

    #[test]
    fn unknown_packet_kind_is_distinguished_from_malformed_packet() {
        let mut bytes = Vec::new();
        QuorumPacket::up_to_date().encode(&mut bytes);
        bytes[3] = 99;
        let read = |bytes: &[u8]| QuorumPacket::decode(&Bytes::copy_from_slice(bytes), FieldLimit::default());
        assert_eq!(read(&bytes), Ok(ReceivedPacket::Unknown { code: 99 }));
        bytes.push(0);
        let trailing = DecodeError { field: "packet", reason: DecodeReason::Trailing(1) };
        assert_eq!(read(&bytes), Err(trailing));
    }
}
