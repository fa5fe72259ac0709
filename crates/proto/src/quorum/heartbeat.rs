//! The HEARTBEAT packet and the election port's signals, with which Zabra members detect failures quickly.
//!
//! Times are readings of one server's monotonic clock. The other server only echoes them, or moves them back by
//! a duration, so the clocks need not be synchronized.

use alloc::vec::Vec;
use core::time::Duration;

use zabra_types::{Epoch, Now, ServerId, Zxid};

use super::{PacketKind, QuorumPacket};
use crate::{DecodeError, DecodeReason, Put, Reader, begin_frame, end_frame};

/// A leader's heartbeat to one learner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beat {
    /// The time of sending, on the leader's clock.
    pub sent: Now,
    /// A time on the learner's clock at which the leader had a quorum and was hearing from the learner.
    pub lease: Option<Now>,
    /// The smoothed round-trip time of the link.
    pub round_trip: Duration,
    /// The last transaction that every connected voter has logged.
    pub logged_by_all: Zxid,
    /// Whether a connected voter exchanges no heartbeats, so that the ensemble uses ZooKeeper's timing.
    pub is_mixed: bool,
    /// Whether the leader hears nothing from this learner, or from a quorum.
    pub is_cut_off: bool,
    /// Whether the voters should measure the round-trip times between them.
    pub wants_probes: bool,
    /// Whether the voters that can serve clients well form a quorum without this learner.
    pub has_healthy_quorum: bool,
    /// The lowest [`BeatReply::data_limit`] of the healthy voters, including the leader.
    pub data_limit: Option<u64>,
}

/// A learner's reply to a [`Beat`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BeatReply {
    /// The time of sending, on the learner's clock.
    pub sent: Now,
    /// The `sent` of the heartbeat.
    pub answers: Now,
    /// A time on the leader's clock up to which the learner has reported its active sessions.
    pub reported: Now,
    /// The round-trip time from the learner to a quorum, if it was measured.
    pub quorum_delay: Option<Duration>,
    /// Whether the learner can serve clients well.
    pub is_healthy: bool,
    /// The size in bytes up to which the learner's memory can hold the tree, if it has a limit.
    pub data_limit: Option<u64>,
}

/// The reason for a leader transfer, which the leader reports so that every member can log it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOverCause {
    /// The leader runs a release that reports no cause, or one that this release does not know.
    Unknown = 0,
    /// An operator asked for the transfer.
    Requested = 1,
    /// The leader is shutting down.
    Stopping = 2,
    /// The leader has no contact with a quorum.
    NoContact = 3,
    /// The leader's disk does not complete writes.
    DiskHung = 4,
    /// The leader's disk is nearly full.
    DiskFull = 5,
    /// The successor reaches a quorum much faster.
    Network = 6,
}

impl HandOverCause {
    fn from_code(code: i32) -> Self {
        let known =
            [Self::Requested, Self::Stopping, Self::NoContact, Self::DiskHung, Self::DiskFull, Self::Network];
        known.into_iter().find(|cause| *cause as i32 == code).unwrap_or(Self::Unknown)
    }
}

/// The body of a HEARTBEAT packet. It may be sent only on a connection that has negotiated
/// [`PROTOCOL_VERSION_HEARTBEATS`](super::PROTOCOL_VERSION_HEARTBEATS).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heartbeat {
    /// The leader is alive.
    Beat(Beat),
    /// The learner is alive.
    Reply(BeatReply),
    /// The leader has sent its last proposal, and asks this follower to lead.
    HandOver,
    /// The leader wants to hand over, and asks this follower to show that its disk completes a write.
    Prepare,
    /// The follower's disk has completed that write.
    Ready,
    /// The leader is about to hand over to this server. Only the receiver's log depends on this message.
    Successor(ServerId, HandOverCause),
}

const BEAT: i32 = 1;
const REPLY: i32 = 2;
const HAND_OVER: i32 = 3;
const PREPARE: i32 = 4;
const READY: i32 = 5;
const SUCCESSOR: i32 = 6;

impl Heartbeat {
    /// Encodes the message as a HEARTBEAT packet.
    pub fn to_packet(self) -> QuorumPacket {
        let (mut body, mut zxid) = (Vec::with_capacity(40), Zxid::ZERO);
        match self {
            Self::Beat(beat) => {
                zxid = beat.logged_by_all;
                body.put_i32(BEAT);
                put_time(&mut body, beat.sent);
                put_duration(&mut body, beat.lease.map(since_origin));
                put_duration(&mut body, Some(beat.round_trip));
                for flag in [beat.is_mixed, beat.is_cut_off, beat.wants_probes, beat.has_healthy_quorum] {
                    body.put_bool(flag);
                }
                put_data_limit(&mut body, beat.data_limit);
            }
            Self::Reply(reply) => {
                body.put_i32(REPLY);
                for time in [reply.sent, reply.answers, reply.reported] {
                    put_time(&mut body, time);
                }
                put_duration(&mut body, reply.quorum_delay);
                body.put_bool(reply.is_healthy);
                put_data_limit(&mut body, reply.data_limit);
            }
            Self::HandOver => body.put_i32(HAND_OVER),
            Self::Prepare => body.put_i32(PREPARE),
            Self::Ready => body.put_i32(READY),
            Self::Successor(server, cause) => {
                body.put_i32(SUCCESSOR);
                body.put_i64(server.get());
                body.put_i32(cause as i32);
            }
        }
        QuorumPacket::with_data(PacketKind::Heartbeat, zxid, body.into())
    }

    /// Decodes a HEARTBEAT packet. Returns `None` for a message type of a later release, which the receiver
    /// must ignore.
    pub fn decode(packet: &QuorumPacket) -> Result<Option<Self>, DecodeError> {
        Self::read(&mut Reader::new(packet.data.as_deref().unwrap_or_default()), packet.zxid)
    }

    fn read(reader: &mut Reader<'_>, zxid: Zxid) -> Result<Option<Self>, DecodeError> {
        Ok(Some(match reader.i32("type")? {
            BEAT => Self::Beat(Beat {
                sent: read_time(reader)?,
                lease: read_duration(reader)?.map(Now::new),
                round_trip: read_duration(reader)?.unwrap_or_default(),
                logged_by_all: zxid,
                is_mixed: reader.bool("mixed")?,
                is_cut_off: reader.bool("cut off")?,
                wants_probes: reader.bool("probes")?,
                has_healthy_quorum: reader.bool("healthy quorum")?,
                data_limit: read_data_limit(reader)?,
            }),
            REPLY => Self::Reply(BeatReply {
                sent: read_time(reader)?,
                answers: read_time(reader)?,
                reported: read_time(reader)?,
                quorum_delay: read_duration(reader)?,
                is_healthy: reader.bool("healthy")?,
                data_limit: read_data_limit(reader)?,
            }),
            HAND_OVER => Self::HandOver,
            PREPARE => Self::Prepare,
            READY => Self::Ready,
            SUCCESSOR => Self::Successor(
                ServerId::new(reader.i64("successor")?),
                HandOverCause::from_code(reader.i32("cause")?),
            ),
            _ => return Ok(None),
        }))
    }
}

/// A message on the election port that is not a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// The sender hears nothing from the leader of this epoch, and asks whether the receiver does.
    Suspect(Epoch),
    /// The sender has no contact with the leader of this epoch either.
    Agree(Epoch),
    /// The leader of this epoch has asked the sender to lead.
    TakeOver(Epoch),
    /// The sender asks for a sign of life, or measures the round-trip time.
    Probe(Now),
    /// The answer to a probe.
    Echo(Now),
    /// A heartbeat or reply in this epoch that bypasses the data on the quorum connection.
    Heartbeat(Epoch, Heartbeat),
    /// The sender is shutting down. Only the receiver's log depends on this signal.
    Stopping,
}

/// Marks a signal. In a vote this field is the sender's state, and all releases skip a vote with an unknown one.
const SIGNAL: i32 = 0x5A02;

/// The length of a vote in ZooKeeper 3.4's format. ZooKeeper logs an error for a frame that is too short to be a
/// vote, and looks for a membership in a longer one.
const SIGNAL_LEN: usize = 40;

const SUSPECT: i32 = 1;
const AGREE: i32 = 2;
const TAKE_OVER: i32 = 3;
const PROBE: i32 = 4;
const ECHO: i32 = 5;
const HEARTBEAT: i32 = 6;
const STOPPING: i32 = 7;

impl Signal {
    /// Returns whether an election port frame is a signal.
    pub fn is_in(frame: &[u8]) -> bool {
        frame.starts_with(&SIGNAL.to_be_bytes())
    }

    /// Appends the signal as a frame.
    pub fn encode(self, out: &mut Vec<u8>) {
        let frame = begin_frame(out);
        let end = out.len() + SIGNAL_LEN;
        let of_epoch = |epoch: Epoch| i64::from(epoch.get());
        let (kind, value) = match self {
            Self::Suspect(epoch) => (SUSPECT, of_epoch(epoch)),
            Self::Agree(epoch) => (AGREE, of_epoch(epoch)),
            Self::TakeOver(epoch) => (TAKE_OVER, of_epoch(epoch)),
            Self::Probe(time) => (PROBE, nanos(since_origin(time))),
            Self::Echo(time) => (ECHO, nanos(since_origin(time))),
            Self::Heartbeat(epoch, _) => (HEARTBEAT, of_epoch(epoch)),
            Self::Stopping => (STOPPING, 0),
        };
        out.put_i32(SIGNAL);
        out.put_i32(kind);
        out.put_i64(value);
        if let Self::Heartbeat(_, heartbeat) = self {
            let packet = heartbeat.to_packet();
            out.put_i64(packet.zxid.raw());
            out.extend_from_slice(packet.data.as_deref().unwrap_or_default());
        }
        out.resize(end.max(out.len()), 0);
        end_frame(out, frame);
    }

    /// Decodes a frame for which [`Self::is_in`] holds. Returns `None` for a signal of a later release.
    pub fn decode(frame: &[u8]) -> Result<Option<Self>, DecodeError> {
        let reader = &mut Reader::new(frame);
        reader.i32("state")?;
        let epoch = |reader: &mut Reader<'_>| {
            let malformed = DecodeError { field: "epoch", reason: DecodeReason::Malformed };
            u32::try_from(reader.i64("epoch")?).map(Epoch::new).map_err(|_| malformed)
        };
        Ok(Some(match reader.i32("type")? {
            SUSPECT => Self::Suspect(epoch(reader)?),
            AGREE => Self::Agree(epoch(reader)?),
            TAKE_OVER => Self::TakeOver(epoch(reader)?),
            PROBE => Self::Probe(read_time(reader)?),
            ECHO => Self::Echo(read_time(reader)?),
            STOPPING => Self::Stopping,
            HEARTBEAT => {
                let (epoch, zxid) = (epoch(reader)?, Zxid::from_raw(reader.i64("zxid")?));
                return Ok(Heartbeat::read(reader, zxid)?.map(|heartbeat| Self::Heartbeat(epoch, heartbeat)));
            }
            _ => return Ok(None),
        }))
    }
}

fn since_origin(time: Now) -> Duration {
    time.since(Now::default())
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

fn put_duration(out: &mut Vec<u8>, duration: Option<Duration>) {
    out.put_i64(duration.map_or(-1, nanos));
}

fn put_time(out: &mut Vec<u8>, time: Now) {
    put_duration(out, Some(since_origin(time)));
}

/// The limit is the last field, and is left out if there is none.
fn put_data_limit(out: &mut Vec<u8>, limit: Option<u64>) {
    if let Some(limit) = limit {
        out.put_i64(limit.cast_signed());
    }
}

fn read_data_limit(reader: &mut Reader<'_>) -> Result<Option<u64>, DecodeError> {
    if reader.rest().is_empty() { Ok(None) } else { Ok(Some(reader.i64("data limit")?.cast_unsigned())) }
}

fn read_duration(reader: &mut Reader<'_>) -> Result<Option<Duration>, DecodeError> {
    Ok(u64::try_from(reader.i64("time")?).ok().map(Duration::from_nanos))
}

fn read_time(reader: &mut Reader<'_>) -> Result<Now, DecodeError> {
    read_duration(reader)?.map(Now::new).ok_or(DecodeError { field: "time", reason: DecodeReason::Malformed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Notification, split_notification};

    fn at(nanos: u64) -> Now {
        Now::new(Duration::from_nanos(nanos))
    }

    #[test]
    fn heartbeats_survive_encoding_and_every_prefix_is_refused() {
        let beat = Beat {
            sent: at(7),
            lease: Some(at(5)),
            round_trip: Duration::from_micros(300),
            logged_by_all: Zxid::from_raw(0x2_0000_0009),
            is_cut_off: true,
            has_healthy_quorum: true,
            ..Beat::default()
        };
        let reply = BeatReply { sent: at(1), answers: at(2), reported: at(3), ..BeatReply::default() };
        let measured = BeatReply { quorum_delay: Some(Duration::ZERO), is_healthy: true, ..reply };
        let beats = [beat, Beat { is_mixed: true, ..Beat::default() }].map(Heartbeat::Beat);
        let others = [Heartbeat::Reply(reply), Heartbeat::Reply(measured), Heartbeat::HandOver];
        let successor = Heartbeat::Successor(ServerId::new(3), HandOverCause::DiskFull);
        for message in
            beats.into_iter().chain(others).chain([Heartbeat::Prepare, Heartbeat::Ready, successor])
        {
            let (signal, mut bytes) = (Signal::Heartbeat(Epoch::new(9), message), Vec::new());
            signal.encode(&mut bytes);
            assert_eq!(Signal::decode(split_notification(&bytes).unwrap().unwrap().0), Ok(Some(signal)));
            let packet = message.to_packet();
            assert_eq!(Heartbeat::decode(&packet), Ok(Some(message)));
            let body = packet.data.clone().unwrap();
            for len in 0..body.len() {
                let cut = QuorumPacket { data: Some(body.slice(..len)), ..packet.clone() };
                assert!(Heartbeat::decode(&cut).is_err(), "{message:?} cut at {len}");
            }
        }
    }

    #[test]
    fn data_limit_is_an_optional_last_field() {
        let messages = |data_limit| {
            let reply = BeatReply { data_limit, ..BeatReply::default() };
            [Heartbeat::Beat(Beat { data_limit, ..Beat::default() }), Heartbeat::Reply(reply)]
        };
        for (with, without) in messages(Some(7)).into_iter().zip(messages(None)) {
            assert_eq!(Heartbeat::decode(&with.to_packet()), Ok(Some(with)));
            assert!(with.to_packet().data.unwrap().starts_with(&without.to_packet().data.unwrap()));
        }
    }

    #[test]
    fn signals_survive_encoding_and_are_never_read_as_votes() {
        let epoch = Epoch::new(9);
        let of_epoch = [Signal::Suspect(epoch), Signal::Agree(epoch), Signal::TakeOver(epoch)];
        for signal in
            of_epoch.into_iter().chain([Signal::Probe(at(4)), Signal::Echo(at(4)), Signal::Stopping])
        {
            let mut bytes = Vec::new();
            signal.encode(&mut bytes);
            let (frame, rest) = split_notification(&bytes).unwrap().unwrap();
            assert!(rest.is_empty() && frame.len() == SIGNAL_LEN && Signal::is_in(frame));
            assert_eq!(Signal::decode(frame), Ok(Some(signal)));
            assert!(Notification::decode(frame).is_err());
        }
    }
}
