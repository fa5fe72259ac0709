//! Invariant: among the servers that are serving clients, those with the same configuration version have the
//! same member list. Also, no server uses a configuration older than a reconfiguration that it has applied.

use std::collections::BTreeMap;

use zabra_types::{Members, Zxid};

use super::{GroundTruth, Observation, Property};

/// Checks that servers agree on the membership.
#[derive(Debug, Default)]
pub(super) struct SameMembers {
    /// The member list first reported for each configuration version.
    lists: BTreeMap<i64, Members>,
}

impl Property for SameMembers {
    fn name(&self) -> &'static str {
        "same_members"
    }

    fn observe(&mut self, seen: &Observation<'_>, facts: &GroundTruth) -> Result<(), String> {
        let &Observation::ActiveMembership { server, members, applied } = seen else { return Ok(()) };
        let (name, version) = (server + 1, Zxid::from_raw(members.version));
        if let Some((change, _)) =
            facts.changes.range(..=applied).next_back().filter(|(change, _)| **change > version)
        {
            return Err(format!(
                "s{name} has applied {applied} but uses membership version {version} instead of {change}"
            ));
        }
        let known = self.lists.entry(members.version).or_insert_with(|| members.clone());
        if known != members {
            return Err(format!(
                "s{name} disagrees with an earlier server on membership version {version}: {members}"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{ground_truth, verdicts};
    use super::*;

    #[test]
    fn checker_reports_a_server_that_uses_a_conflicting_or_outdated_membership() {
        let [first, other, next] =
            ["server.1=a:1:2\nversion=1", "server.2=b:1:2\nversion=1", "server.2=b:1:2\nversion=5"]
                .map(|text| Members::parse(text).unwrap());
        let mut facts = ground_truth();
        facts.note_members(&next);
        let seen = [(&first, 4), (&other, 4), (&first, 5), (&next, 5)].map(|(members, applied)| {
            Observation::ActiveMembership { server: 0, members, applied: Zxid::from_raw(applied) }
        });
        assert_eq!(verdicts(&mut SameMembers::default(), &facts, &seen), [true, false, false, true]);
    }
}
