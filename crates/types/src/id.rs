//! Identifiers and counters.

use core::fmt;

/// A transaction id, with the epoch of the proposing leader in the high 32 bits and a counter in the low 32
/// bits.
///
/// Ordered by epoch, then by counter. Displayed in hexadecimal, as in all ZooKeeper tools.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zxid(i64);

impl Zxid {
    /// The zxid before the first transaction.
    pub const ZERO: Self = Self(0);
    /// The zxid sent in replies that have no transaction, such as synthesised watch events and rejected
    /// opcodes.
    pub const NONE: Self = Self(-1);

    /// Creates a zxid from its wire or on-disk representation.
    pub const fn from_raw(raw: i64) -> Self {
        Self(raw)
    }

    /// Creates the zxid of transaction number `counter` in `epoch`.
    pub const fn new(epoch: Epoch, counter: u32) -> Self {
        Self(((epoch.get() as i64) << 32) | counter as i64)
    }

    /// Returns the wire and on-disk representation.
    pub const fn raw(self) -> i64 {
        self.0
    }

    /// Returns the epoch (the high 32 bits).
    pub const fn epoch(self) -> Epoch {
        Epoch::new((self.0 >> 32) as u32)
    }

    /// Returns the counter (the low 32 bits).
    pub const fn counter(self) -> u32 {
        self.0 as u32
    }

    /// Returns the next zxid in the same epoch, or `None` if the counter is exhausted, which ends the
    /// leader's epoch.
    pub const fn next(self) -> Option<Self> {
        if self.counter() == u32::MAX { None } else { Some(Self(self.0 + 1)) }
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// The number of a leader's term, stored in the high 32 bits of a [`Zxid`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(u32);

impl Epoch {
    /// Creates an epoch from its number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the epoch number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A client session id. The top byte is the id of the server that created the session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(i64);

impl SessionId {
    /// The id that a client sends to request a new session, and that a server sends to reject a session.
    pub const NONE: Self = Self(0);

    /// Creates a session id from its wire or on-disk representation.
    pub const fn from_raw(raw: i64) -> Self {
        Self(raw)
    }

    /// Returns the wire and on-disk representation.
    pub const fn raw(self) -> i64 {
        self.0
    }

    /// Returns the first session id for a server that started at `millis` on a monotonic clock.
    ///
    /// Mirrors `SessionTrackerImpl.initializeNextSessionId`: the server id in the top byte, then the low 40
    /// bits of the clock, then 16 zero bits. The value that marks container nodes is skipped.
    pub const fn first(server: ServerId, millis: u64) -> Self {
        let clock = ((millis << 24) >> 8) as i64;
        let raw = clock | (server.get() << 56);
        if raw == i64::MIN { Self(raw + 1) } else { Self(raw) }
    }

    /// Returns the next session id.
    pub const fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Returns the top byte, which identifies the server that created the session.
    pub const fn server_hint(self) -> u8 {
        (self.0 >> 56) as u8
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// The id of an ensemble member (`myid`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerId(i64);

impl ServerId {
    /// Creates a server id from its number.
    pub const fn new(number: i64) -> Self {
        Self(number)
    }

    /// Returns the id as a number.
    pub const fn get(self) -> i64 {
        self.0
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A client's request number, echoed in the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xid(i32);

impl Xid {
    /// The xid of a watch event sent by the server.
    pub const NOTIFICATION: Self = Self(-1);
    /// The xid of a ping. A ping reply always uses it, regardless of the xid in the request.
    pub const PING: Self = Self(-2);
    /// The xid that clients use for auth packets.
    pub const AUTH: Self = Self(-4);
    /// The xid that the C client and most third-party clients use for SetWatches.
    pub const SET_WATCHES: Self = Self(-8);

    /// Creates an xid from its wire representation.
    pub const fn from_raw(raw: i32) -> Self {
        Self(raw)
    }

    /// Returns the wire representation.
    pub const fn raw(self) -> i32 {
        self.0
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn zxid_has_epoch_in_high_bits_and_counter_in_low_bits() {
        let zxid = Zxid::new(Epoch::new(3), 7);
        assert_eq!(zxid.to_string(), "0x300000007");
        assert_eq!((zxid.epoch(), zxid.counter()), (Epoch::new(3), 7));
        assert!(zxid < Zxid::new(Epoch::new(4), 0));
        assert_eq!(Zxid::new(Epoch::new(3), u32::MAX).next(), None);
    }

    #[test]
    fn session_ids_are_displayed_as_unsigned_numbers() {
        assert_eq!(SessionId::from_raw(-1).to_string(), "0xffffffffffffffff");
    }

    #[test]
    fn first_session_id_has_the_server_id_in_its_top_byte() {
        let id = SessionId::first(ServerId::new(1), 0x1b_2ebd);
        assert_eq!(id.raw(), 0x0100_001b_2ebd_0000);
        assert_eq!(id.server_hint(), 1);
        // For server 128 at clock zero, the id would be `i64::MIN`, which is reserved as the owner of
        // container nodes.
        assert_eq!(SessionId::first(ServerId::new(128), 0).raw(), i64::MIN + 1);
    }
}
