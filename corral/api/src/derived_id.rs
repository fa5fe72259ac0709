//! IDs that every server computes alike.

use md5::{Digest as _, Md5};
use uuid::{Builder, Uuid};

/// Derives an ID from `content`, so that every server computes the same one.
pub(crate) fn derived_id(content: &str) -> Uuid {
    Builder::from_md5_bytes(Md5::digest(content).into()).into_uuid()
}
