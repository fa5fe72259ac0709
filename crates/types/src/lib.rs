//! Basic types shared by Zabra's protocol, data tree, transaction log and ensemble code.
//!
//! These are plain data types that enforce their own invariants. The crate does no I/O, reads no clock and
//! makes no hidden allocations. Start with [`Zxid`], [`SessionId`] and [`Stat`].
#![no_std]

extern crate alloc;

mod acl;
mod auth;
mod chain;
mod error;
mod id;
mod limit;
mod members;
mod owner;
mod path;
mod session;
mod stat;
pub mod text;
mod time;
mod watch;

pub use acl::{Acl, Perms};
pub use auth::{AuthSchemes, Identity, NoSchemes};
pub use base16ct::lower::encode_string as hex;
pub use chain::chain;
pub use error::KeeperError;
pub use id::{Epoch, ServerId, SessionId, Xid, Zxid};
pub use limit::{AddressRange, LimitError, LimitRule, LimitScope};
pub use members::{Endpoint, Host, MemberError, Members, PeerAddress, PeerRole, ServerSpec};
pub use owner::{CreateMode, EphemeralOwner, OwnerRules, TTL_MS_MAX};
pub use path::{
    PathError, SEQUENCE_MARKER, ZnodePath, child_path, contains_nul, last_slash, parent_of, validate_path,
};
pub use session::{SESSION_PASSWORD_LEN, SessionPassword};
pub use stat::{Stat, StatPersisted};
pub use time::{Now, WallTime};
pub use watch::{AddWatchMode, EventType, KEEPER_STATE_CONNECTED, WatcherType};
