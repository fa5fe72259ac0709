//! Lists of members as they travel: in transactions, packets and votes.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use zabra_proto::{Notification, Txn, TxnType, decode_txn};
use zabra_types::{Members, ServerId};

use crate::{CloseReason, Membership};

/// Where a transaction says of which type it is: behind session, cxid, zxid and time.
const TYPE_AT: usize = 28;

/// Whether a transaction is of this type. Nothing else of it is read.
pub(crate) fn is_of_type(payload: &[u8], kind: TxnType) -> bool {
    payload.get(TYPE_AT..).and_then(|rest| rest.first_chunk::<4>()) == Some(&kind.code().to_be_bytes())
}

/// The members that a transaction proposes; none unless it is a reconfiguration.
pub(crate) fn proposed_by(payload: &[u8]) -> Result<Option<Arc<Members>>, CloseReason> {
    if !is_of_type(payload, TxnType::Reconfig) {
        return Ok(None);
    }
    let unreadable = CloseReason::Malformed("a reconfiguration whose members cannot be read");
    let Ok((header, Txn::SetData { data: Some(text), .. }, _)) = decode_txn(payload) else {
        return Err(unreadable);
    };
    match parse(text) {
        Some(members) if members.version == header.zxid.raw() => Ok(Some(members)),
        _ => Err(unreadable),
    }
}

/// The members in force according to another server's vote, if they are later than `version`.
pub(crate) fn newer_in_vote(notification: &Notification, version: i64) -> Option<Arc<Members>> {
    let members = parse(notification.config.as_ref()?.as_bytes())?;
    (members.version > version).then_some(members)
}

/// `members` with the wildcard hosts of `own` replaced by what another server's vote calls it. None if there is nothing to replace.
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

/// The members as a vote tells them: those in force, and behind a mark those of a change under way. Genuine servers take the
/// latter for remarks.
pub(crate) fn in_vote(membership: &Membership) -> String {
    with_remarks(membership.committed(), membership.proposed().map(|members| &**members))
}

/// The members as NEWLEADER tells them: the latest, and, if these are only proposed, behind a mark those in force.
pub(crate) fn in_new_leader(membership: &Membership) -> String {
    with_remarks(membership.latest(), membership.proposed().map(|_| &**membership.committed()))
}

fn with_remarks(members: &Members, others: Option<&Members>) -> String {
    let mut text = members.to_string();
    for line in others.map(ToString::to_string).unwrap_or_default().lines() {
        text += "\n#";
        text += line;
    }
    text
}

/// The members in the remarks of a text, if they are later than `version`.
fn in_remarks(text: &str, version: i64) -> Option<Arc<Members>> {
    let lines = text.lines().filter_map(|line| line.strip_prefix('#'));
    let members = parse(lines.collect::<Vec<_>>().join("\n").as_bytes())?;
    (members.version > version).then_some(members)
}

/// The members that another server knows to be proposed, if they are later than `version`.
pub(crate) fn proposed_in_vote(notification: &Notification, version: i64) -> Option<Arc<Members>> {
    in_remarks(notification.config.as_deref()?, version)
}

/// The members that came with NEWLEADER.
pub(crate) fn of_new_leader(data: Option<&Bytes>) -> Option<Arc<Members>> {
    parse(data?)
}

/// The members that are in force at a leader whose NEWLEADER has proposed ones, if they are later than `version`.
pub(crate) fn in_force_at_new_leader(data: Option<&Bytes>, version: i64) -> Option<Arc<Members>> {
    in_remarks(core::str::from_utf8(data?).ok()?, version)
}

/// Who should lead from now on, in front of whatever else an ...ANDACTIVATE carries.
pub(crate) fn designated(data: Option<&Bytes>) -> Result<ServerId, CloseReason> {
    let id = data.and_then(|data| data.first_chunk::<8>());
    let id = id.ok_or(CloseReason::Malformed("an activation that names no leader"))?;
    Ok(ServerId::new(i64::from_be_bytes(*id)))
}

/// A list that can be lived with: somebody votes.
fn parse(text: &[u8]) -> Option<Arc<Members>> {
    let members = Members::parse(core::str::from_utf8(text).ok()?).ok()?;
    members.voters().next()?;
    Some(Arc::new(members))
}
