//! The error type of the recipes.

use std::fmt;

use bytes::Bytes;
use zabra_client::Outcome;
use zabra_types::PathError;

use super::Loss;

/// The result of a recipe operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The error type of recipe operations.
///
/// `Debug` prints the same message as `Display`, because `main` and `unwrap` use `Debug`.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A client request failed. The inner error reports whether the request took effect.
    #[error(transparent)]
    Client(#[from] zabra_client::Error),
    /// The lock, lease or leadership was lost before this call. See [`Loss`] for the causes.
    #[error("the lock, lease or leadership is no longer held: {0}")]
    Lost(Loss),
    /// The path is not a valid znode path.
    #[error("{path:?} is not a valid znode path: {source}")]
    BadPath {
        /// The path as given.
        path: String,
        /// The reason the path is invalid.
        source: PathError,
    },
    /// An argument is invalid. The message says which one and why.
    #[error("{0}")]
    BadArgument(&'static str),
    /// A node's data is not in this recipe's format. Another program may be using the path, or another
    /// version of the format.
    #[error("the data of {path} is not in this recipe's format: {reason}")]
    Malformed {
        /// The path of the node.
        path: String,
        /// A description of the problem.
        reason: String,
    },
    /// The connection was lost while taking a queue item, so it is unknown whether this call or another
    /// consumer took the item. If the client has not reconnected since, the item may even still be in the
    /// queue. Opening the queue with a `Receipt` (a znode that records each operation) prevents this error.
    #[error("it is unknown whether the queue item {path} was taken by this call or by another consumer")]
    TakenOrGone {
        /// The path of the item's node.
        path: String,
        /// The item's data. If this call did take the item, this may be the only copy.
        data: Bytes,
    },
    /// A node taken from a queue does not contain a valid item. It has been removed from the queue.
    #[error("{path} does not contain a valid item: {reason}")]
    BadItem {
        /// The path of the node.
        path: String,
        /// The node's data.
        data: Bytes,
        /// The reason the data is invalid.
        reason: MessageError,
    },
    /// The queue stayed full until the timeout.
    #[error("the queue is full")]
    Full,
    /// Some items that were enqueued in the background failed or have an unknown outcome.
    #[error("enqueuing failed, or its outcome is unknown, for {} of the items", .0.len())]
    NotPut(Vec<NotPut>),
    /// The outcome of this write is unknown, because another process is using the same receipt znode. That
    /// znode records which writes were applied, and must be used by only one process.
    #[error(
        "it is unknown whether this change was applied, because another process is using the receipt znode {path}, which records completed changes"
    )]
    ReceiptTaken {
        /// The path of the receipt.
        path: String,
    },
    /// The recipe was closed before or during the call.
    #[error("closed")]
    Closed,
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error {
    /// Returns `true` if the client's session has expired or was closed.
    pub const fn is_session_over(&self) -> bool {
        match self {
            Self::Client(error) => error.is_session_over(),
            Self::Lost(loss) => matches!(loss, Loss::SessionExpired | Loss::SessionClosed),
            _ => false,
        }
    }

    /// Returns `true` if retrying cannot succeed, because the recipe is closed or because the client's
    /// session has ended and will not be replaced.
    pub fn is_final(&self) -> bool {
        self.is_session_over() || matches!(self, Self::Closed)
    }

    /// Returns whether the failed call took effect.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Client(error) => error.outcome(),
            Self::TakenOrGone { .. } | Self::NotPut(_) | Self::ReceiptTaken { .. } | Self::Closed => {
                Outcome::Unknown
            }
            Self::BadItem { .. } => Outcome::Happened,
            _ => Outcome::DidNotHappen,
        }
    }
}

/// An item that was being added to a queue in the background, where the write failed or its outcome is
/// unknown.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NotPut {
    /// The item.
    pub item: Bytes,
    /// The error. Its [outcome](Error::outcome) indicates whether the item may be in the queue anyway.
    pub error: Error,
}

/// An error from decoding the message stored in a queue znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// The data ends in the middle of the message.
    #[error("the message is truncated")]
    CutOff,
    /// The version is not [`MESSAGE_VERSION`](crate::queue::MESSAGE_VERSION).
    #[error("version {0:#010x} of the message format is unknown")]
    Version(u32),
    /// An opcode is neither "item" nor "end of message".
    #[error("opcode {0} is unknown")]
    Opcode(u8),
    /// An item has a negative length.
    #[error("invalid item length {0}")]
    Length(i32),
}
