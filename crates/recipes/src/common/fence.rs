//! The fencing token.

use core::fmt;

use zabra_types::Zxid;

/// A fencing token: a number that increases with each new holder of a lock, lease or leadership.
///
/// A distributed lock cannot stop a holder that was paused until its session expired: when it resumes, it
/// writes as if it still held the lock. The protected resource can stop it. Send the token with every
/// request, and have the resource store the highest token it has seen and reject lower ones.
///
/// The token is the `czxid` of the contender's node. It increases with every grant, because contenders are
/// served in sequence number order, a node with a higher number was created by a later transaction, and zxids
/// never repeat or decrease. This holds even if the parent is deleted and its sequence numbers restart.
///
/// Tokens from different recipes or paths of one ensemble can be compared, but the result is meaningless.
/// Tokens keep increasing across Zabra's `restore` and `zabra ensemble recover`. An ensemble that is started
/// from old copies of its files may reissue old tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fence(i64);

impl Fence {
    /// Creates a fencing token from the `czxid` of a lock holder's znode.
    pub const fn from_czxid(czxid: i64) -> Self {
        Self(czxid)
    }

    /// Returns the token as a number to send to the protected resource.
    pub const fn get(self) -> i64 {
        self.0
    }

    /// Returns the zxid of the transaction that created the contender's node.
    pub const fn zxid(self) -> Zxid {
        Zxid::from_raw(self.0)
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
