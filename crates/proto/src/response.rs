//! Response bodies, as decoded by clients. Like all ZooKeeper clients, the decoders ignore bytes after the
//! last field.

use crate::{AclList, DecodeError, DecodeReason, MultiHeader, OpCode, Reader, get_stat};
use alloc::borrow::Cow;
use alloc::vec::Vec;
use zabra_types::{Acl, EventType, Stat};

/// The response to create2, createContainer and createTTL (`Create2Response`). A plain create returns only
/// the path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created<'a> {
    /// The path of the new node, including any sequence number.
    pub path: Cow<'a, str>,
    /// The new node's Stat.
    pub stat: Stat,
}

/// The response to getData and reconfig (`GetDataResponse`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Data<'a> {
    /// The node's data. Null is distinct from empty.
    pub data: Option<&'a [u8]>,
    /// The node's Stat.
    pub stat: Stat,
}

/// The response to getChildren2 (`GetChildren2Response`). A plain getChildren returns only the names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Children<'a> {
    /// The names of the children, in no particular order.
    pub names: Vec<Cow<'a, str>>,
    /// The node's Stat.
    pub stat: Stat,
}

/// The response to getACL (`GetACLResponse`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetAclResponse {
    /// The access control list.
    pub acl: Vec<Acl>,
    /// The node's Stat.
    pub stat: Stat,
}

/// One identity in the response to whoAmI (`ClientInfo`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientInfo<'a> {
    /// The authentication scheme.
    pub scheme: Cow<'a, str>,
    /// The user name.
    pub user: Cow<'a, str>,
}

/// The result of one operation in a multi request, as it appears in the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MultiResult<'a> {
    /// The path of the node created by a plain `create`.
    Create(Cow<'a, str>),
    /// The path and Stat of a node created by create2, createContainer or createTTL.
    Create2(Created<'a>),
    /// A node was deleted.
    Delete,
    /// A setData operation succeeded. Contains the znode's new Stat.
    SetData(Stat),
    /// The version check passed.
    Check,
    /// An error code for one operation. As in ZooKeeper, if any operation of a multi fails, the response
    /// contains an error result for every operation (`MultiResponse`).
    Error(i32),
}

/// The result of one operation in a multiRead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadResult<'a> {
    /// The node's data and Stat.
    GetData(Data<'a>),
    /// The names of the node's children.
    GetChildren(Vec<Cow<'a, str>>),
    /// The error code of this individual read.
    Error(i32),
}

/// A watch event (`WatcherEvent`). It follows a reply header with `Xid::NOTIFICATION`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatcherEvent<'a> {
    /// The type of the event.
    pub kind: EventType,
    /// The raw connection state, which is always [`zabra_types::KEEPER_STATE_CONNECTED`].
    pub state: i32,
    /// The path of the affected node.
    pub path: Cow<'a, str>,
}

impl<'a> Created<'a> {
    /// Reads the record.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(Self { path: reader.required_text("path")?, stat: get_stat(reader)? })
    }
}

impl<'a> Data<'a> {
    /// Reads the record.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(Self { data: reader.buffer("data")?, stat: get_stat(reader)? })
    }
}

impl<'a> Children<'a> {
    /// Reads the record.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(Self { names: read_names(reader)?, stat: get_stat(reader)? })
    }
}

impl GetAclResponse {
    /// Reads the record.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { acl: AclList::decode(reader)?.to_acls(), stat: get_stat(reader)? })
    }
}

impl<'a> WatcherEvent<'a> {
    /// Reads the record.
    ///
    /// # Errors
    /// Fails if the record is malformed or the event type is not one that servers send.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let code = reader.i32("type")?;
        let unknown = DecodeError { field: "type", reason: DecodeReason::Unknown(code) };
        Ok(Self {
            kind: EventType::from_code(code).ok_or(unknown)?,
            state: reader.i32("state")?,
            path: reader.required_text("path")?,
        })
    }
}

/// Reads the names or paths in a getChildren or getEphemerals response. A null vector is read as empty.
pub fn read_names<'a>(reader: &mut Reader<'a>) -> Result<Vec<Cow<'a, str>>, DecodeError> {
    Ok(reader.texts("children")?.unwrap_or_default())
}

/// Reads a whoAmI response.
pub fn read_client_infos<'a>(reader: &mut Reader<'a>) -> Result<Vec<ClientInfo<'a>>, DecodeError> {
    let count = reader.count("clientInfo")?.unwrap_or(0);
    // An entry takes at least eight bytes, so a bogus count cannot make us reserve more entries than fit in
    // the frame.
    let mut infos = Vec::with_capacity(count.min(reader.rest().len() / 8));
    for _ in 0..count {
        infos.push(ClientInfo {
            scheme: reader.required_text("authScheme")?,
            user: reader.required_text("user")?,
        });
    }
    Ok(infos)
}

/// Reads a multi response (`MultiResponse`).
pub fn read_multi_results<'a>(reader: &mut Reader<'a>) -> Result<Vec<MultiResult<'a>>, DecodeError> {
    let mut results = Vec::new();
    while let Some(op) = next_result(reader)? {
        results.push(match op {
            OpCode::Create => MultiResult::Create(reader.required_text("path")?),
            OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => {
                MultiResult::Create2(Created::decode(reader)?)
            }
            OpCode::Delete => MultiResult::Delete,
            OpCode::SetData => MultiResult::SetData(get_stat(reader)?),
            OpCode::Check => MultiResult::Check,
            OpCode::Error => MultiResult::Error(reader.i32("err")?),
            other => return Err(unknown(other.code())),
        });
    }
    Ok(results)
}

/// Reads a multiRead response.
pub fn read_multi_read_results<'a>(reader: &mut Reader<'a>) -> Result<Vec<ReadResult<'a>>, DecodeError> {
    let mut results = Vec::new();
    while let Some(op) = next_result(reader)? {
        results.push(match op {
            OpCode::GetData => ReadResult::GetData(Data::decode(reader)?),
            OpCode::GetChildren => ReadResult::GetChildren(read_names(reader)?),
            OpCode::Error => ReadResult::Error(reader.i32("err")?),
            other => return Err(unknown(other.code())),
        });
    }
    Ok(results)
}

fn next_result(reader: &mut Reader<'_>) -> Result<Option<OpCode>, DecodeError> {
    let header = MultiHeader::decode(reader)?;
    if header.done {
        return Ok(None);
    }
    OpCode::from_code(header.op).map(Some).ok_or_else(|| unknown(header.op))
}

const fn unknown(code: i32) -> DecodeError {
    DecodeError { field: "multi type", reason: DecodeReason::Unknown(code) }
}
