//! Decides whether a server whose data volume may have been lost may create an empty database.
//!
//! The election already keeps an empty member from voting beside one with data. This check adds a wait for silent
//! voters, and also works beside ZooKeeper.
//!
//! Zab is safe as long as a voter remembers what it acknowledged. An empty volume looks the same on the first start and after a
//! loss, so a server that finds one starts without a database. Such a server is not counted in elections or in discovery, and can
//! only copy the data from a leader that a quorum of others has elected.
//!
//! [`may_found`] lets the server vote with an empty database when a quorum of voters, itself included, has reported that it has
//! no history, and no server has reported one. Suppose a write was acknowledged before this server started. A quorum logged it,
//! and any two quorums share a server, so that server would have reported a history unless it lost its volume too. The server
//! therefore waits for *all* voters, and only settles for a quorum after `initLimit`. An acknowledged write can then be missed only
//! if a whole quorum of volumes is empty and every server that has the write stays silent for that long. Reports may be out of
//! date without harm: this server has acknowledged nothing since it started, so it is an ordinary lagging voter with respect to
//! anything that the others have begun since.

use std::collections::BTreeMap;

use zabra_types::{Members, ServerId, Zxid};

/// The state of another server, as inferred from its last vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    /// The server that sent the vote has no ensemble data: neither it nor the candidate that it votes for has
    /// ever joined an epoch.
    ///
    /// A server with data from running standalone also counts as empty, because no quorum acknowledged that
    /// data. If it did not, the empty servers would wait for a leader instead of voting, and no leader could
    /// be elected.
    Empty,
    /// The vote shows that an ensemble with data already exists.
    History,
}

impl Report {
    /// Determines from an election vote whether an ensemble with data already exists. Returns `None` for a
    /// vote from an observer in the LOOKING state, because such a vote carries no information.
    pub(super) fn of(zxid: Zxid, peer_epoch: i64, members: Option<&Members>) -> Option<Self> {
        if zxid.raw() >> 32 > 0 || peer_epoch > 0 || members.is_some_and(is_from_reconfig) {
            Some(Self::History)
        } else {
            (peer_epoch == 0).then_some(Self::Empty)
        }
    }
}

/// The reason a server without a database may not create one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// This server is not a voter, and only voters may create an ensemble.
    NotVoter,
    /// This server's member list was created by a reconfig, which shows that an ensemble already exists.
    MembersChanged,
    /// The given server reported that an ensemble with data already exists.
    HistoryAt(ServerId),
    /// These voters have not yet reported whether they have data.
    Silent(Vec<ServerId>),
}

/// Checks whether this server (`own`), which has no database, may create an empty database and take part in
/// elections with it.
pub(super) fn may_found(
    own: ServerId,
    members: &Members,
    reports: &BTreeMap<ServerId, Report>,
    has_waited_init_limit: bool,
) -> Result<(), Obstacle> {
    if !members.is_voter(own) {
        return Err(Obstacle::NotVoter);
    }
    if let Some((server, _)) = reports.iter().find(|(_, report)| **report == Report::History) {
        return Err(Obstacle::HistoryAt(*server));
    }
    if is_from_reconfig(members) {
        return Err(Obstacle::MembersChanged);
    }
    let is_empty = |server| server == own || reports.contains_key(&server);
    let silent: Vec<_> = members.voters().filter(|voter| !is_empty(*voter)).collect();
    if silent.is_empty() || has_waited_init_limit && members.is_quorum_of(is_empty) {
        Ok(())
    } else {
        Err(Obstacle::Silent(silent))
    }
}

/// Returns whether a member list was created by a `reconfig` transaction, rather than being the ensemble's
/// initial list. The initial list can be recognized by its version, which is a zxid with counter 0 (the start
/// of the first leader's epoch).
fn is_from_reconfig(members: &Members) -> bool {
    Zxid::from_raw(members.version).counter() > 0
}

#[cfg(test)]
mod tests {
    use super::Report::{Empty, History};
    use super::*;

    const OWN: ServerId = ServerId::new(1);
    const FIRST: i64 = 0x1_0000_0000;
    const CHANGED: i64 = 0x1_0000_0007;

    fn members(voters: &[i64], version: i64) -> Members {
        let lines: Vec<_> = voters.iter().map(|id| format!("server.{id}=zoo{id}:2888:3888")).collect();
        Members { version, ..Members::parse(&lines.join("\n")).unwrap() }
    }

    #[test]
    fn ensemble_is_classified_as_empty_or_not_from_the_zxid_epoch_and_membership_version_in_a_vote() {
        for (zxid, epoch, version, expected) in [
            (-1, 0, 0, Some(Empty)),
            (0, 0, 0, Some(Empty)),
            (-1, 0, FIRST, Some(Empty)),
            (0, 1, 0, Some(History)),
            // A standalone server has transactions, but no epoch.
            (9, 0, 0, Some(Empty)),
            (FIRST + 9, 0, 0, Some(History)),
            (-1, 0, CHANGED, Some(History)),
            (i64::MIN, i64::MIN, 0, None),
        ] {
            let report = Report::of(Zxid::from_raw(zxid), epoch, Some(&members(&[1], version)));
            assert_eq!(report, expected, "{zxid} {epoch} {version:x}");
        }
    }

    #[test]
    fn empty_database_is_created_only_if_no_server_reports_data() {
        let silent = |ids: &[i64]| Err(Obstacle::Silent(ids.iter().copied().map(ServerId::new).collect()));
        let history = |id| Err(Obstacle::HistoryAt(ServerId::new(id)));
        let three = || members(&[1, 2, 3], 0);
        for (members, reports, has_waited, expected) in [
            (members(&[1], 0), vec![], false, Ok(())),
            (members(&[1], 0), vec![(2, History)], true, history(2)),
            (three(), vec![(2, Empty), (3, Empty)], false, Ok(())),
            (three(), vec![(2, Empty)], false, silent(&[3])),
            (three(), vec![(2, Empty)], true, Ok(())),
            (three(), vec![], true, silent(&[2, 3])),
            (three(), vec![(4, Empty)], true, silent(&[2, 3])),
            (three(), vec![(2, History)], true, history(2)),
            (three(), vec![(2, Empty), (3, History)], true, history(3)),
            (three(), vec![(2, Empty), (3, Empty), (4, History)], true, history(4)),
            (members(&[1, 2], 0), vec![], true, silent(&[2])),
            (members(&[1, 2], CHANGED), vec![(2, Empty)], true, Err(Obstacle::MembersChanged)),
            (members(&[2, 3], 0), vec![(2, Empty), (3, Empty)], true, Err(Obstacle::NotVoter)),
        ] {
            let reports = reports.into_iter().map(|(id, report)| (ServerId::new(id), report)).collect();
            assert_eq!(may_found(OWN, &members, &reports, has_waited), expected, "{members} {reports:?}");
        }
    }
}
