//! The text form of a membership: `server.N`, `group.N` and `weight.N` lines, followed by `version`.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::line::split;
use super::{MemberError, Members, PeerRole, ServerSpec};
use crate::ServerId;

impl fmt::Display for Members {
    /// Formats the membership as servers exchange it (`QuorumMaj.toString`, `QuorumHierarchical.toString`).
    /// The output must only contain keys that ZooKeeper knows, or ZooKeeper rejects the whole configuration.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, server) in &self.servers {
            writeln!(f, "server.{id}={server}")?;
        }
        for (group, ids) in &self.groups {
            let ids = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(":");
            writeln!(f, "group.{group}={ids}")?;
        }
        if !self.groups.is_empty() {
            let mut weights: BTreeMap<_, _> =
                self.with_role(PeerRole::Participant).map(|server| (server.id, 1)).collect();
            weights.extend(&self.weights);
            for (id, weight) in weights {
                writeln!(f, "weight.{id}={weight}")?;
            }
        }
        write!(f, "version={:x}", self.version)
    }
}

impl Members {
    /// Parses the text form, which may come from another server, a client or a file. Lines use Java
    /// properties syntax, and the last value of a repeated key wins. Does not resolve host names.
    ///
    /// # Errors
    /// Fails on an unknown key, an invalid value, or groups that are inconsistent with the servers.
    pub fn parse(text: &str) -> Result<Self, MemberError> {
        let mut members = Self::default();
        for line in text.lines().map(str::trim) {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            let (key, value) = split_property(line);
            members.add(&key, &value).map_err(|error| match error {
                MemberError::Malformed(text) => MemberError::Malformed(format!("{key}: {text}")),
                MemberError::Number(text) => MemberError::Number(format!("{key}: {text}")),
                role @ MemberError::Role(_) => role,
            })?;
        }
        members.check_groups()?;
        Ok(members)
    }

    fn add(&mut self, key: &str, value: &str) -> Result<(), MemberError> {
        let number = |text: &str| {
            text.parse().map_err(|_| MemberError::Number(format!("expected a whole number, found {text}")))
        };
        if key == "version" {
            self.version = i64::from_str_radix(value, 16)
                .map_err(|_| MemberError::Number(format!("expected a hexadecimal number, found {value}")))?;
            return Ok(());
        }
        match key.split_once('.') {
            Some(("server", id)) => {
                let id = ServerId::new(number(id)?);
                self.servers.insert(id, ServerSpec::parse(id, value)?);
            }
            Some(("group", group)) => {
                let ids = split(value, ':').into_iter().map(|id| number(id).map(ServerId::new));
                self.groups.insert(number(group)?, ids.collect::<Result<_, _>>()?);
            }
            Some(("weight", id)) => {
                self.weights.insert(ServerId::new(number(id)?), number(value)?);
            }
            _ => return Err(MemberError::new("only server.N, group.N, weight.N and version are allowed")),
        }
        Ok(())
    }

    /// Checks that every participant is in exactly one group, if groups or weights are configured. Also
    /// rejects a group that lists a non-participant without an explicit weight, because ZooKeeper fails on
    /// such a configuration.
    fn check_groups(&self) -> Result<(), MemberError> {
        if self.groups.is_empty() && self.weights.is_empty() {
            return Ok(());
        }
        let mut grouped = BTreeMap::new();
        for (group, ids) in &self.groups {
            for id in ids {
                if let Some(other) = grouped.insert(*id, *group) {
                    return Err(MemberError::new(format!("server {id} is in groups {other} and {group}")));
                }
                if !self.is_voter(*id) && !self.weights.contains_key(id) {
                    let text = format!(
                        "group {group} has server {id}, which is not a participant and has no weight"
                    );
                    return Err(MemberError::Number(text));
                }
            }
        }
        match self.voters().find(|id| !grouped.contains_key(id)) {
            Some(id) => Err(MemberError::new(format!("server {id} is in no group"))),
            None => Ok(()),
        }
    }
}

/// Splits a line into key and value as `java.util.Properties` does. The first `=`, `:` or whitespace ends the
/// key, and a backslash escapes the next character.
fn split_property(line: &str) -> (String, String) {
    let mut key = String::new();
    let mut rest = line.chars();
    while let Some(letter) = rest.next() {
        match letter {
            '=' | ':' => return (key, unescaped(rest.as_str().trim_start())),
            letter if letter.is_whitespace() => {
                let value = rest.as_str().trim_start();
                let value = value.trim_prefix(['=', ':']);
                return (key, unescaped(value.trim_start()));
            }
            '\\' => key.extend(rest.next()),
            letter => key.push(letter),
        }
    }
    (key, String::new())
}

fn unescaped(value: &str) -> String {
    let mut letters = value.chars();
    let mut plain = String::with_capacity(value.len());
    while let Some(letter) = letters.next() {
        if letter == '\\' { plain.extend(letters.next()) } else { plain.push(letter) }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_text_round_trips() {
        for text in [
            "version=0",
            "server.1=a:1:2:participant;0.0.0.0:3;a:4\nserver.2=b:1:2:observer;;[0:0:0:0:0:0:0:1]:4\nversion=0",
            "server.1=zoo1:2888:3888:participant;0.0.0.0:2181\nserver.2=10.0.0.2:2888:3888:observer\nversion=1000000a3",
            "server.1=[0:0:0:0:0:0:0:1]:1:2:participant|b:1:2:participant\nversion=0",
            "server.1=a:1:2:participant\nserver.2=b:1:2:participant\ngroup.5=1\ngroup.7=2\nweight.1=1\nweight.2=0\n\
             version=7fffffffffffffff",
        ]
        .map(|text| text.replace("1:2:participant|", "1:2|"))
        {
            let members = Members::parse(&text).unwrap();
            assert_eq!(members.to_string(), text);
        }
    }

    #[test]
    fn membership_lines_are_parsed_with_java_properties_syntax() {
        let text = " # a remark\n\nserver.5 = zoo5:1:2;2181\r\nserver.6:zoo6\\:1\\:2\nserver.5=zoo7:1:2";
        let members = Members::parse(text).unwrap();
        assert_eq!(
            members.to_string(),
            "server.5=zoo7:1:2:participant\nserver.6=zoo6:1:2:participant\nversion=0"
        );
    }

    #[test]
    fn invalid_membership_text_is_rejected() {
        for (text, why) in [
            (
                "server.1=a:1:2\nclientPort=1",
                "clientPort: only server.N, group.N, weight.N and version are allowed",
            ),
            ("server.x=a:1:2", "server.x: expected a whole number, found x"),
            ("server.1=a:1:1", "server.1: quorum port and election port must differ, both are 1"),
            ("server.1=a:1:2:voter", "voter is not a role; expected participant or observer"),
            ("version=xyz", "version: expected a hexadecimal number, found xyz"),
            ("server.1=a:1:2\nserver.2=b:1:2\ngroup.1=1", "server 2 is in no group"),
            ("server.1=a:1:2\ngroup.1=1\ngroup.2=1", "server 1 is in groups 1 and 2"),
            ("server.1=a:1:2\nweight.1=2", "server 1 is in no group"),
            (
                "server.1=a:1:2\ngroup.1=1:9",
                "group 1 has server 9, which is not a participant and has no weight",
            ),
        ] {
            assert_eq!(Members::parse(text).unwrap_err().to_string(), why);
        }
    }
}
