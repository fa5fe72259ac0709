//! Vote notifications exchanged on the election port.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use zabra_types::{ServerId, Zxid};

use crate::{DecodeError, DecodeReason, Put, Reader, SplitFrame, begin_frame, end_frame, split_frame};

/// The maximum length of a notification in bytes (`QuorumCnxManager.PACKETMAXSIZE`).
pub const NOTIFICATION_LEN_MAX: usize = 512 * 1024;

/// The length in bytes of an election notification from a ZooKeeper release before 3.4, which has no peer
/// epoch field. This is the shortest format.
const LEN_BEFORE_PEER_EPOCH: usize = 28;
/// The length in bytes of an election notification from ZooKeeper 3.4, which has no version field.
const LEN_BEFORE_VERSION: usize = 40;

/// The state of a server, as reported in notifications (`QuorumPeer.ServerState`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i32)]
pub enum ServerState {
    /// The server is taking part in a leader election.
    #[default]
    Looking = 0,
    /// The server is a follower.
    Following = 1,
    /// The server is the leader.
    Leading = 2,
    /// The server is an observer.
    Observing = 3,
}

impl ServerState {
    /// Returns the state with this wire code, if there is one.
    pub const fn from_code(code: i32) -> Option<Self> {
        match code {
            0 => Some(Self::Looking),
            1 => Some(Self::Following),
            2 => Some(Self::Leading),
            3 => Some(Self::Observing),
            _ => None,
        }
    }

    /// Returns the wire code.
    pub const fn code(self) -> i32 {
        self as i32
    }
}

/// A vote notification sent on the election port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// The state of the sender.
    pub state: ServerState,
    /// The server that the sender votes for or follows. An observer in the LOOKING state votes for
    /// [`Notification::NO_CANDIDATE`].
    pub leader: ServerId,
    /// The last zxid of the proposed leader.
    pub zxid: Zxid,
    /// The sender's election round.
    pub election_epoch: i64,
    /// The current epoch of the proposed leader, as the raw 64-bit wire value.
    pub peer_epoch: i64,
    /// The format version of the received message: 2 since 3.5, lower in older releases.
    pub version: i32,
    /// The sender's membership configuration as text; `None` in older formats.
    pub config: Option<String>,
    /// The sender's history record. It follows the configuration, where ZooKeeper ignores it.
    pub history: Option<Bytes>,
}

impl Notification {
    /// The placeholder server id that a non-voting server (an observer) sends in place of a proposed leader.
    pub const NO_CANDIDATE: ServerId = ServerId::new(i64::MIN);
    /// The format version of the election notifications that this server sends.
    pub const VERSION: i32 = 2;

    /// Decodes a frame payload in any format version. On error the caller should skip the frame and keep the
    /// connection open, as ZooKeeper does.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(frame);
        let state = reader.i32("state")?;
        let state = ServerState::from_code(state)
            .ok_or(DecodeError { field: "state", reason: DecodeReason::Unknown(state) })?;
        let leader = ServerId::new(reader.i64("leader")?);
        let zxid = Zxid::from_raw(reader.i64("zxid")?);
        let election_epoch = reader.i64("electionEpoch")?;
        let peer_epoch = match frame.len() {
            LEN_BEFORE_PEER_EPOCH => zxid.raw() >> 32,
            _ => reader.i64("peerEpoch")?,
        };
        let version = match frame.len() {
            LEN_BEFORE_PEER_EPOCH | LEN_BEFORE_VERSION => 0,
            _ => reader.i32("version")?,
        };
        let config = match version {
            ..=1 => None,
            _ => Some(Self::read_config(&mut reader)?),
        };
        let has_history = version == Self::VERSION && !reader.rest().is_empty();
        let history = has_history.then(|| Bytes::copy_from_slice(reader.rest()));
        Ok(Self { state, leader, zxid, election_epoch, peer_epoch, version, config, history })
    }

    fn read_config(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
        let field = "config";
        let len = reader.i32(field)?;
        let text = match usize::try_from(len) {
            Ok(n) => reader.take(field, n)?,
            Err(_) => return Err(DecodeError { field, reason: DecodeReason::UnreasonableLength(len) }),
        };
        Ok(String::from_utf8_lossy(text).into_owned())
    }

    /// Appends the notification as a frame in format [`Self::VERSION`], which all releases since 3.5
    /// understand.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let frame = begin_frame(out);
        out.put_i32(self.state.code());
        out.put_i64(self.leader.get());
        out.put_i64(self.zxid.raw());
        out.put_i64(self.election_epoch);
        out.put_i64(self.peer_epoch);
        out.put_i32(Self::VERSION);
        out.put_text(self.config.as_deref().unwrap_or_default());
        out.extend_from_slice(self.history.as_deref().unwrap_or_default());
        end_frame(out, frame);
    }
}

/// Splits the first notification frame off `bytes`, returning its payload and the remaining bytes, or `None`
/// if it is incomplete. An invalid length is an error that must close the connection.
pub fn split_notification(bytes: &[u8]) -> Result<Option<SplitFrame<'_>>, DecodeError> {
    let refused = |len| DecodeError { field: "notification", reason: DecodeReason::UnreasonableLength(len) };
    match split_frame(bytes, NOTIFICATION_LEN_MAX) {
        Ok(Some(([], _))) => Err(refused(0)),
        Ok(split) => Ok(split),
        Err(error) => Err(refused(error.len)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notification() -> Notification {
        Notification {
            state: ServerState::Following,
            leader: ServerId::new(2),
            zxid: Zxid::from_raw(0x3_0000_0007),
            election_epoch: 4,
            peer_epoch: 5,
            version: 2,
            config: Some("version=0".into()),
            history: None,
        }
    }

    /// Builds a notification payload of `len` bytes with its version field set to `version`.
    fn layout(len: usize, version: u8) -> Vec<u8> {
        let mut frame = Vec::new();
        notification().encode(&mut frame);
        frame[4 + 39] = version;
        frame.drain(..4);
        frame.resize(len, 0);
        frame
    }

    #[test]
    fn election_notification_decoder_chooses_the_format_from_the_message_length() {
        let full = notification();
        let bare =
            |version, peer_epoch| Ok(Notification { version, peer_epoch, config: None, ..notification() });
        let config_len = "version=0".len();
        assert_eq!(Notification::decode(&layout(44 + config_len, 2)), Ok(full));
        assert_eq!(Notification::decode(&layout(28, 2)), bare(0, 3), "before 3.4");
        assert_eq!(Notification::decode(&layout(40, 2)), bare(0, 5), "3.4");
        assert_eq!(Notification::decode(&layout(44, 1)), bare(1, 5), "first format with a version field");
        assert_eq!(Notification::decode(&layout(41, 0)), bare(0, 5));
        for len in (0..28).chain(29..40) {
            assert!(Notification::decode(&layout(len, 1)).is_err(), "{len}");
        }
        for len in (0..28).chain(29..40).chain(41..44 + config_len) {
            assert!(Notification::decode(&layout(len, 2)).is_err(), "{len}");
        }
    }

    #[test]
    fn notification_decoding_ignores_bytes_after_the_membership_text() {
        assert_eq!(Notification::decode(&layout(99, 3)), Ok(Notification { version: 3, ..notification() }));
    }

    #[test]
    fn notification_with_invalid_state_or_config_length_is_rejected() {
        let mut frame = layout(53, 2);
        frame[40] = 0xff;
        assert!(matches!(
            Notification::decode(&frame),
            Err(DecodeError { field: "config", reason: DecodeReason::UnreasonableLength(_) })
        ));
        frame[3] = 4;
        let refused = DecodeError { field: "state", reason: DecodeReason::Unknown(4) };
        assert_eq!(Notification::decode(&frame), Err(refused));
        assert_eq!((-1..5).filter_map(ServerState::from_code).map(ServerState::code).sum::<i32>(), 6);
    }

    #[test]
    fn election_notification_is_split_from_the_stream_according_to_its_length_prefix() {
        let mut bytes = Vec::new();
        notification().encode(&mut bytes);
        for len in 0..bytes.len() {
            assert_eq!(split_notification(&bytes[..len]), Ok(None), "{len}");
        }
        bytes.push(7);
        let (frame, rest) = split_notification(&bytes).unwrap().unwrap();
        assert_eq!((Notification::decode(frame), rest), (Ok(notification()), &[7][..]));
        for len in [0, -1, 512 * 1024 + 1] {
            assert!(split_notification(&i32::to_be_bytes(len)).is_err(), "{len}");
        }
        assert_eq!(split_notification(&i32::to_be_bytes(512 * 1024)), Ok(None));
    }
}
