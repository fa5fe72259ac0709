//! Responses to the listings that ZooKeeper does not have, and the paths that announce the extensions.

use crate::{Children, DecodeError, Reader, get_stat};
use alloc::vec::Vec;
use zabra_types::Stat;

/// The path from which ClickHouse reads the server's features, as a bit set.
pub const FEATURE_FLAGS_PATH: &str = "/keeper/feature_flags";
/// The path that older ClickHouse releases read instead of [`FEATURE_FLAGS_PATH`].
pub const API_VERSION_PATH: &str = "/keeper/api_version";
/// The path from which ClickHouse reads the maximum length of a request.
pub const MAX_REQUEST_SIZE_PATH: &str = "/keeper/max_request_size";
/// The path from which any client can read the opcodes of the additional listings, separated by spaces.
pub const LISTINGS_PATH: &str = "/keeper/zabra_reads";

/// The response to a listing with Stats and data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing<'a> {
    /// The names of the children, and the parent's Stat.
    pub children: Children<'a>,
    /// Each child's Stat in the order of the names, or nothing if the Stats were not requested.
    pub stats: Vec<Stat>,
    /// Each child's data in the order of the names, or nothing if the data was not requested.
    pub data: Vec<Option<&'a [u8]>>,
}

/// The response to a paged `getChildren`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<'a> {
    /// The names on this page, and the parent's Stat.
    pub children: Children<'a>,
    /// The `min_czxid` and `czxid_offset` of the next page, or `None` if this is the last one.
    pub next: Option<(i64, i32)>,
}

impl<'a> Listing<'a> {
    /// Reads the record.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let children = Children::decode(reader)?;
        let count = reader.count("stats")?.unwrap_or(0);
        let stats = (0..count).map(|_| get_stat(reader)).collect::<Result<_, _>>()?;
        let count = reader.count("data")?.unwrap_or(0);
        let data = (0..count).map(|_| reader.buffer("data"));
        Ok(Self { children, stats, data: data.collect::<Result<_, _>>()? })
    }
}

impl<'a> Page<'a> {
    /// Reads the record.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let children = Children::decode(reader)?;
        let next = (reader.i64("nextPageCzxid")?, reader.i32("nextPageCzxidOffset")?);
        Ok(Self { children, next: (next != (-1, -1)).then_some(next) })
    }
}
