//! Parsing and validation of the membership keys: `server.N`, `group.N`, `weight.N` and `version`.

use std::collections::BTreeMap;

use zabra_types::{MemberError, ServerId};

use super::conflicts;
use super::java;
use super::report::{NoticeKind, Report, Subject};
use super::settings::{Members, PeerRole, ServerSpec};
use super::suggest;
use super::value_error::InvalidValue;

/// The `server.N`, `group.N`, `weight.N` and `version` lines of one configuration file, parsed but not yet
/// checked for consistency.
#[derive(Debug, Default)]
pub(super) struct MemberLines {
    servers: BTreeMap<ServerId, ServerSpec>,
    groups: BTreeMap<i64, Vec<ServerId>>,
    weights: BTreeMap<ServerId, i64>,
    /// The version of the ensemble configuration, from the `version` key or the suffix of the dynamic
    /// configuration file's name.
    pub(super) version: i64,
}

/// Parses a `server.N` line.
pub(super) fn server(lines: &mut MemberLines, number: &str, value: &str) -> Result<(), InvalidValue> {
    let id = server_id(number, "server")?;
    let server = ServerSpec::parse(id, value).map_err(|error| {
        let hint = match &error {
            MemberError::Role(found) => suggest::hint(found, ["participant", "observer"]),
            MemberError::Number(_) | MemberError::Malformed(_) => String::new(),
        };
        InvalidValue::expected(format!("{error}{hint}"))
    })?;
    lines.servers.insert(id, server);
    Ok(())
}

/// Parses a `group.N` line.
pub(super) fn group(lines: &mut MemberLines, number: &str, value: &str) -> Result<(), InvalidValue> {
    let group = java::parse_integer(number)
        .ok_or_else(|| InvalidValue::expected("the N in group.N must be a number"))?;
    let ids = java::split(value, ':').into_iter().map(|id| java::parse_integer(id).map(ServerId::new));
    let ids = ids.collect::<Option<_>>();
    let ids =
        ids.ok_or_else(|| InvalidValue::expected("expected colon-separated server ids, as in 1:2:3"))?;
    lines.groups.insert(group, ids);
    Ok(())
}

/// Parses a `weight.N` line.
pub(super) fn weight(lines: &mut MemberLines, number: &str, value: &str) -> Result<(), InvalidValue> {
    let id = server_id(number, "weight")?;
    let votes = java::parse_integer(value)
        .ok_or_else(|| InvalidValue::expected("expected a whole number of votes"))?;
    lines.weights.insert(id, votes);
    Ok(())
}

/// Parses the `version` line.
pub(super) fn version(lines: &mut MemberLines, value: &str) -> Result<(), InvalidValue> {
    lines.version = i64::from_str_radix(value, 16)
        .map_err(|_| InvalidValue::expected("expected a hexadecimal number"))?;
    Ok(())
}

fn server_id(number: &str, word: &str) -> Result<ServerId, InvalidValue> {
    java::parse_integer(number)
        .map(ServerId::new)
        .ok_or_else(|| InvalidValue::expected(format!("the N in {word}.N must be a number")))
}

/// The server settings that affect how the `server.N`, `group.N` and `weight.N` lines are validated.
pub(super) struct MembershipRules {
    /// Whether a single `server.N` line means a standalone server (`standaloneEnabled`).
    pub(super) standalone_enabled: bool,
    /// Whether a server may have several addresses (`multiAddress.enabled`).
    pub(super) multi_address: bool,
    /// Whether `multiAddress.enabled` is set by a JVM `-D` flag. Without the flag, ZooKeeper does not start
    /// if a server has several addresses.
    pub(super) multi_address_flagged: bool,
    /// Whether a quorum oracle is configured (`oraclePath`), in which case `group.N` and `weight.N` lines are
    /// ignored.
    pub(super) oracle: bool,
}

impl MemberLines {
    /// Returns whether there are no `server.N` lines.
    pub(super) fn is_empty(&self) -> bool {
        self.servers.is_empty()
    }

    /// Checks that the `server.N`, `group.N` and `weight.N` lines are consistent, and builds the member list.
    /// Errors and notices are added to `report`. The `subject` callback returns the location where a key was
    /// set. Mirrors `QuorumPeerConfig.parseDynamicConfig`.
    pub(super) fn finish(
        self,
        rules: &MembershipRules,
        report: &mut Report,
        subject: impl Fn(&str) -> Subject,
    ) -> Members {
        let Self { servers, mut groups, mut weights, version } = self;
        for server in servers.values() {
            check_server(server, rules, report, &subject);
        }
        // A member list with a version was chosen by a leader and is, or is about to be, in effect. The
        // server must be able to start with it, so its errors are downgraded to notices.
        let mut member_report = Report::default();
        conflicts::check(&servers, &mut member_report, &subject);
        if rules.oracle && !(groups.is_empty() && weights.is_empty()) {
            let text = "a quorum oracle (oraclePath) works only with majority quorums, so the group.N and weight.N lines are ignored";
            report.notice(NoticeKind::Adjusted, subject("oraclePath"), text);
            groups.clear();
            weights.clear();
        }
        if !(groups.is_empty() && weights.is_empty()) {
            check_groups(&servers, &groups, &weights, &mut member_report, &subject);
        }
        report.add(if version > 0 { member_report.without_problems() } else { member_report });
        let membership = Members { servers, groups, weights, version };
        check_roles(&membership, rules, report, &subject);
        membership
    }
}

fn check_server(
    server: &ServerSpec,
    rules: &MembershipRules,
    report: &mut Report,
    subject: &impl Fn(&str) -> Subject,
) {
    let line = || subject(&format!("server.{}", server.id));
    if server.addresses.len() > 1 && !rules.multi_address {
        report.problem(line(), "a server with several addresses needs multiAddress.enabled=true");
    } else if server.addresses.len() > 1 && !rules.multi_address_flagged {
        let text = "ZooKeeper would not start with several addresses unless this flag is also set: \
                    -Dzookeeper.multiAddress.enabled=true";
        report.notice(NoticeKind::RefusedByZooKeeper, line(), text);
    }
    if !(1..=255).contains(&server.id.get()) {
        let text =
            "the id is outside 1 to 255, so this server's session ids may collide with another server's";
        report.notice(NoticeKind::Ensemble, line(), text);
    }
}

fn check_groups(
    servers: &BTreeMap<ServerId, ServerSpec>,
    groups: &BTreeMap<i64, Vec<ServerId>>,
    weights: &BTreeMap<ServerId, i64>,
    report: &mut Report,
    subject: &impl Fn(&str) -> Subject,
) {
    let mut group_of = BTreeMap::new();
    for (group, ids) in groups {
        for id in ids {
            let line = || subject(&format!("group.{group}"));
            if let Some(other) = group_of.insert(*id, *group) {
                report.problem(line(), format!("server {id} is also in group {other}"));
            }
            if !servers.contains_key(id) {
                report.problem(line(), format!("there is no server.{id}"));
            }
        }
    }
    for server in servers.values() {
        if server.role == PeerRole::Participant && !group_of.contains_key(&server.id) {
            report.problem(
                subject(&format!("server.{}", server.id)),
                "the server is in no group; add it to a group.N line",
            );
        }
    }
    for (id, weight) in weights {
        let line = || subject(&format!("weight.{id}"));
        if !servers.contains_key(id) {
            report.notice(NoticeKind::BadValue, line(), format!("there is no server.{id}"));
        }
        if *weight < 0 {
            report.problem(line(), "expected 0 or more votes");
        }
    }
    // A server without a `weight.N` line has one vote.
    let mut voters = servers.values().filter(|server| server.role == PeerRole::Participant).peekable();
    if voters.peek().is_some() && voters.all(|server| weights.get(&server.id) == Some(&0)) {
        report.problem(subject("weight.N"), "no participant has any votes, so no leader could be elected");
    }
}

fn check_roles(
    membership: &Members,
    rules: &MembershipRules,
    report: &mut Report,
    subject: &impl Fn(&str) -> Subject,
) {
    let participants = membership.with_role(PeerRole::Participant).count();
    let observers = membership.with_role(PeerRole::Observer).count();
    match participants {
        0 if !rules.standalone_enabled => {
            report.problem(
                subject("standaloneEnabled"),
                "when standalone mode is disabled, at least one server.N must be a participant",
            );
        }
        0 if observers > 0 => {
            report.problem(
                subject("server.N"),
                "there are only observers; at least one server must be a participant",
            );
        }
        1 if rules.standalone_enabled && observers > 0 => {
            let text = "observers need at least two participants, or standaloneEnabled=false";
            report.problem(subject("server.N"), text);
        }
        0 => {}
        1 if rules.standalone_enabled => {
            let text = "there is only one server, so it runs standalone";
            report.notice(NoticeKind::Ensemble, subject("server.N"), text);
        }
        1 | 2 => {
            let text = "no failure is tolerated with fewer than three participants";
            report.notice(NoticeKind::Ensemble, subject("server.N"), text);
        }
        even if even % 2 == 0 => {
            let text = format!(
                "{even} participants tolerate as few failures as {} participants do; use an odd number of participants",
                even - 1
            );
            report.notice(NoticeKind::Ensemble, subject("server.N"), text);
        }
        _ => {}
    }
}
