//! Encodes and decodes memberships in transactions, packets and votes.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use zabra_proto::{Notification, Txn, TxnType, decode_txn};
use zabra_types::{Members, ServerId};

use crate::{CloseReason, Membership};

/// The offset of the type field in a transaction, after the session, cxid, zxid and time.
const TXN_TYPE_OFFSET: usize = 28;

/// Returns whether a transaction has the given type, without decoding the rest of it.
pub(crate) fn is_of_type(payload: &[u8], kind: TxnType) -> bool {
    payload.get(TXN_TYPE_OFFSET..).and_then(|rest| rest.first_chunk::<4>())
        == Some(&kind.code().to_be_bytes())
}

/// Returns the membership that a transaction proposes, or `None` if it is not a reconfiguration.
pub(crate) fn proposed_by(payload: &[u8]) -> Result<Option<Arc<Members>>, CloseReason> {
    if !is_of_type(payload, TxnType::Reconfig) {
        return Ok(None);
    }
    let unreadable = CloseReason::Malformed("a reconfig transaction contains an invalid member list");
    let Ok((header, Txn::SetData { data: Some(text), .. }, _)) = decode_txn(payload) else {
        return Err(unreadable);
    };
    match parse(text) {
        Some(members) if members.version == header.zxid.raw() => Ok(Some(members)),
        _ => Err(unreadable),
    }
}

/// Returns the committed membership in another server's vote.
pub(crate) fn committed_in_vote(notification: &Notification) -> Option<Arc<Members>> {
    parse(notification.config.as_ref()?.as_bytes())
}

/// Returns the committed membership in another server's vote, if it is newer than `version`.
pub(crate) fn newer_in_vote(notification: &Notification, version: i64) -> Option<Arc<Members>> {
    committed_in_vote(notification).filter(|members| members.version > version)
}

/// Returns a copy of `members` in which the wildcard addresses (such as `0.0.0.0`) of server `own` are
/// replaced by its real host addresses. These are taken from the membership that another server sent with its
/// vote. Returns `None` if there is nothing to replace.
pub(crate) fn with_own_name(
    members: &Members,
    own: ServerId,
    notification: &Notification,
) -> Option<Arc<Members>> {
    if members.version != 0 || !members.servers.get(&own)?.addresses.iter().any(|at| at.host.is_any()) {
        return None;
    }
    let theirs = parse(notification.config.as_ref()?.as_bytes())?;
    let named: Vec<_> = theirs.servers.get(&own)?.addresses.iter().filter(|at| !at.host.is_any()).collect();
    let mut members = members.clone();
    for address in members.servers.get_mut(&own)?.addresses.iter_mut().filter(|at| at.host.is_any()) {
        let same_port = named.iter().find(|at| at.quorum_port == address.quorum_port);
        address.host = same_port.or(named.first())?.host.clone();
    }
    Some(Arc::new(members))
}

/// Formats the membership text that is sent with an election vote. The committed membership comes first. A
/// proposed membership follows on lines starting with `#`, which ZooKeeper ignores as comments.
pub(crate) fn in_vote(membership: &Membership) -> String {
    with_commented_members(membership.committed(), membership.proposed().map(|members| &**members))
}

/// Formats the membership text of a NEWLEADER packet. If a reconfiguration is pending, the text is the
/// proposed membership, followed by the committed one on `#` comment lines. Otherwise it is the committed
/// membership.
pub(crate) fn in_new_leader(membership: &Membership) -> String {
    with_commented_members(membership.latest(), membership.proposed().map(|_| &**membership.committed()))
}

fn with_commented_members(members: &Members, others: Option<&Members>) -> String {
    let mut text = members.to_string();
    for line in others.map_or_default(ToString::to_string).lines() {
        text += "\n#";
        text += line;
    }
    text
}

/// Parses the membership that is embedded in the `#` comment lines of `text`, and returns it if its version
/// is higher than `version`.
fn parse_commented_members(text: &str, version: i64) -> Option<Arc<Members>> {
    let lines = text.lines().filter_map(|line| line.strip_prefix('#'));
    let members = parse(lines.collect::<Vec<_>>().join("\n").as_bytes())?;
    (members.version > version).then_some(members)
}

/// Returns the proposed membership in another server's vote, if it is newer than `version`.
pub(crate) fn proposed_in_vote(notification: &Notification, version: i64) -> Option<Arc<Members>> {
    parse_commented_members(notification.config.as_deref()?, version)
}

/// Parses the membership in a NEWLEADER packet.
pub(crate) fn parse_new_leader_members(data: Option<&Bytes>) -> Option<Arc<Members>> {
    parse(data?)
}

/// Returns the leader's committed membership from a NEWLEADER packet, if its version is higher than
/// `version`. While a reconfiguration is pending, the packet carries the committed membership in `#` comment
/// lines.
pub(crate) fn committed_in_new_leader(data: Option<&Bytes>, version: i64) -> Option<Arc<Members>> {
    parse_commented_members(core::str::from_utf8(data?).ok()?, version)
}

/// Reads the designated leader from the start of a COMMITANDACTIVATE or INFORMANDACTIVATE body.
pub(crate) fn designated_leader(data: Option<&Bytes>) -> Result<ServerId, CloseReason> {
    let id = data.and_then(|data| data.first_chunk::<8>());
    let id = id.ok_or(CloseReason::Malformed(
        "the packet that commits a reconfig does not contain the new leader's id",
    ))?;
    Ok(ServerId::new(i64::from_be_bytes(*id)))
}

/// Parses a membership. Returns `None` if it is invalid or has no voters.
fn parse(text: &[u8]) -> Option<Arc<Members>> {
    let members = Members::parse(core::str::from_utf8(text).ok()?).ok()?;
    members.voters().next()?;
    Some(Arc::new(members))
}
