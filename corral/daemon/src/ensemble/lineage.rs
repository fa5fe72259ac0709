//! A host's memory of its cloud, and the rules by which one history of the cluster state replaces another.
//!
//! Zabra's [`Lineage`] distinguishes histories, and keeps their servers apart. This module adds the operator's intent: a
//! recovery, a restore or `corral voters keep` records exactly which history it replaces.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corral_model::{PoolId, Roster};
use corral_store::Generation;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zabra_server::Lineage;
use zabra_storage::EPOCH_STEP;
use zabra_types::Zxid;

/// The number of replaced histories that are remembered. All of them must fit into one HTTP request.
const REPLACED_MAX: usize = 8;

/// The largest distance between two epochs that count as one history if nothing else can be compared. It is small, because
/// the epochs of two recoveries differ only by a random number below [`EPOCH_STEP`].
const ELECTIONS_MAX: u32 = 1024;

/// The value of [`Replaced::until`] for a history that the operator has given up with all its changes.
pub(super) const ABANDONED: i64 = i64::MAX;

/// A point in a history. The default value means that no history was seen yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) epoch: u32,
    /// Empty if only the server's epoch is known, because its host's report did not arrive.
    #[serde(serialize_with = "encode", deserialize_with = "decode")]
    lineage: Lineage,
}

fn encode<S: Serializer>(lineage: &Lineage, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(lineage.to_bytes()))
}

fn decode<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Lineage, D::Error> {
    let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
    Lineage::from_bytes(&bytes).map_err(D::Error::custom)
}

impl Position {
    pub(super) fn of(lineage: Lineage) -> Self {
        if lineage.last() <= Zxid::ZERO {
            return Self::default();
        }
        Self { epoch: lineage.last().epoch().get(), lineage }
    }

    pub(super) fn of_epoch(epoch: u32) -> Self {
        Self { epoch, lineage: Lineage::default() }
    }

    pub(super) fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether both points are in one history, with no recovery or restore between them.
    pub(super) fn matches(&self, other: &Self) -> bool {
        !(self.is_blank()
            || other.is_blank()
            || self.lineage.has_diverged_from(&other.lineage)
            || self.common_point(other).is_none() && self.epoch.abs_diff(other.epoch) > ELECTIONS_MAX
            || self.is_fork_after(other)
            || other.is_fork_after(self))
    }

    /// Returns whether a recovery or restore has happened in a later epoch than that of `other`.
    pub(super) fn is_fork_after(&self, other: &Self) -> bool {
        match self.common_point(other) {
            Some(_) => self.lineage.forks().any(|fork| fork.epoch.get() > other.epoch),
            // Elections raise the epoch by one, and forks by at least a whole step.
            None => self.epoch.saturating_sub(other.epoch) > EPOCH_STEP / 2,
        }
    }

    /// Returns whether this history has a recovery or restore that `other` lacks.
    pub(super) fn has_new_fork(&self, other: &Self) -> bool {
        let last = self.lineage.forks().last();
        self.is_fork_after(other)
            || last.is_some_and(|last| other.lineage.forks().all(|it| it.epoch != last.epoch))
    }

    /// Returns whether the two histories provably belong to clouds that were founded separately.
    pub(super) fn is_foreign_to(&self, other: &Self) -> bool {
        self.lineage.has_diverged_from(&other.lineage) && self.common_point(other).is_none()
    }

    pub(super) fn common_point(&self, other: &Self) -> Option<Zxid> {
        self.lineage.common_point(&other.lineage)
    }

    /// Describes the last transaction for an operator.
    pub(super) fn describe(&self) -> String {
        let time =
            self.lineage.last_write().and_then(|it| jiff::Timestamp::from_millisecond(it.millis()).ok());
        match time {
            Some(time) => format!("last transaction {:#018x} at {time:.0}", self.lineage.last().raw()),
            None => format!("epoch {}", self.epoch),
        }
    }

    /// Moves forward to `other`, a point of the same history.
    pub(super) fn advance_to(&mut self, other: &Self) {
        let rank = |it: &Self| (it.lineage.committed(), it.lineage.last(), it.epoch);
        if self.is_blank() || rank(other) > rank(self) {
            other.clone_into(self);
        }
    }
}

/// A history that an operator has replaced, as it was known at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Replaced {
    position: Position,
    generation: u64,
    /// The version of its voters.
    version: i64,
    /// The last of its zxids that the replacement contains, or [`ABANDONED`].
    until: i64,
}

/// The history of the cluster state that a host has seen last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CloudMemory {
    pub(super) position: Position,
    pub(super) roster: Roster,
    /// The value of the cloud's [`Generation`]. A cloud that refuses to be replaced adds one,
    /// so that the refusal outlasts its quorum.
    pub(super) generation: u64,
    /// The generation that `corral voters keep` has set last.
    pub(super) kept: u64,
    /// The first epoch of this history if `corral voters recover` has started it, or 0.
    recovered_epoch: u32,
    /// The Ceph pools that this history or one of its predecessors has owned.
    pools: BTreeSet<PoolId>,
    replaced: Vec<Replaced>,
}

/// The answer of another host.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) address: SocketAddr,
    pub(super) history: CloudMemory,
    /// Whether the host runs a server that is part of a quorum of that history.
    pub(super) is_serving: bool,
    /// Whether the host has a session with a quorum of that history.
    pub(super) is_connected: bool,
}

/// The state of a host's own cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    NoQuorum,
    /// The cloud may have a quorum, and this host cannot speak for it.
    Undecided,
    /// This host is part of a quorum, and the last change that a user requested has this zxid.
    Serving(i64),
}

/// A host's reaction to another history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The other history is that of an unrelated cloud with the same key.
    Ignore,
    /// The host reports the conflict. Either the other side yields, or the operator must choose.
    Stay,
    /// Like `Stay`, and the other history must never replace this one, because it lacks changes of users.
    Refuse,
    Yield,
}

impl CloudMemory {
    /// Returns the history of a server whose host's report did not arrive.
    pub(super) fn of_epoch(epoch: u32, roster: Roster) -> Self {
        Self { position: Position::of_epoch(epoch), roster, ..Self::default() }
    }

    /// Returns whether a host with this memory may use a server at `position`.
    pub(super) fn admits(&self, position: &Position) -> bool {
        if !self.position.is_blank() {
            return self.position.matches(position);
        }
        // A data directory without `history.json` has only the voters.
        !self.roster.is_reconfigured() || position.epoch >= Zxid::from_raw(self.roster.version).epoch().get()
    }

    /// Adds another host's knowledge of the same history.
    pub(super) fn merge(&mut self, other: &Self) {
        // An epoch alone cannot tell this recovery from a second one, so its voters must not be believed.
        if !self.replaced.is_empty()
            && other.replaced.is_empty()
            && other.position == Position::of_epoch(other.position.epoch)
        {
            return;
        }
        self.position.advance_to(&other.position);
        if other.roster.is_reconfigured() && other.roster.version > self.roster.version
            || self.roster.servers.is_empty()
        {
            self.roster.clone_from(&other.roster);
        }
        if (other.generation, other.replaced.len()) >= (self.generation, self.replaced.len()) {
            self.replaced.clone_from(&other.replaced);
        }
        self.generation = self.generation.max(other.generation);
        self.kept = self.kept.max(other.kept);
        self.recovered_epoch = self.recovered_epoch.max(other.recovered_epoch);
        self.pools.extend(&other.pools);
    }

    /// Passes the generation and the rights to Ceph pools to the agent, and records the pools that the agent has owned.
    pub(super) fn share_with(&mut self, generation: &Generation) {
        let mut rights = generation.rights();
        self.pools.extend(&rights.owned);
        rights.owned.extend(&self.pools);
        (rights.kept, rights.recovered_epoch) = (self.kept, self.recovered_epoch);
        rights.fork_epoch = self.position.lineage.forks().last().map_or(0, |fork| fork.epoch.get());
        generation.set(self.generation);
    }

    /// Continues at `position` after a recovery or restore that contains this history up to the zxid `until`.
    pub(super) fn fork(&mut self, position: Position, roster: Roster, until: i64) {
        self.replace(&self.clone(), until);
        // All voters of a restored cloud must arrive at one number, and two recoveries at different ones.
        let epoch = position.lineage.forks().last().map_or(position.epoch, |fork| fork.epoch.get());
        self.generation = self.generation.saturating_add(epoch.into());
        (self.position, self.roster, self.recovered_epoch) = (position, roster, 0);
    }

    /// Records that the latest [`fork`](Self::fork) is a recovery, and not a restore.
    pub(super) fn mark_recovered(&mut self) {
        let last = self.position.lineage.forks().last();
        self.recovered_epoch = last.map_or(self.position.epoch, |fork| fork.epoch.get());
    }

    /// Keeps the generation from falling when a host changes from `before` to this history. A restore on new hosts and a
    /// recovery whose report did not arrive also get a higher one, which they need to take over Ceph pools.
    pub(super) fn inherit_generation(&mut self, before: &Self) {
        let is_fork = self.position.has_new_fork(&before.position);
        self.generation = self.generation.max(before.generation.saturating_add(is_fork.into()));
    }

    /// Records that this history replaces `other`.
    pub(super) fn replace(&mut self, other: &Self, until: i64) {
        let Self { position, roster, generation, .. } = other;
        // The other cloud may refuse an earlier replacement at this very moment.
        let generation = generation.saturating_add((until == ABANDONED).into());
        let mut new = Replaced { position: position.clone(), generation, version: roster.version, until };
        self.replaced.retain(|old| {
            let is_same = old.position.matches(position);
            if is_same {
                (new.generation, new.version) =
                    (new.generation.max(old.generation), new.version.max(old.version));
            }
            !is_same
        });
        self.replaced.push(new);
        self.replaced.drain(..self.replaced.len().saturating_sub(REPLACED_MAX));
    }

    fn record_of(&self, other: &Self) -> Option<&Replaced> {
        self.replaced.iter().rfind(|replaced| replaced.position.matches(&other.position))
    }

    /// Decides how the host at `own` reacts to `other`, one of the `sightings` with another history. `listed` has the
    /// addresses in the host's command line.
    pub(super) fn verdict(
        &self,
        (own, listed): (SocketAddr, &[SocketAddr]),
        liveness: Liveness,
        other: &Self,
        sightings: &[Sighting],
    ) -> Verdict {
        let hosts = || sightings.iter().filter(|it| it.history.position.matches(&other.position));
        let serving: BTreeSet<_> = hosts().filter(|it| it.is_serving).map(|it| it.address).collect();
        let is_voter = |address: SocketAddr| self.roster.id_of(address).is_some();

        // No voter has this history any more.
        let voters = self.roster.servers.len();
        let is_extinct = voters > 0 && hosts().filter(|it| is_voter(it.address)).count() == voters;
        if is_extinct && !serving.is_empty() && !self.position.is_foreign_to(&other.position) {
            return Verdict::Yield;
        }
        if let Some(record) = other.record_of(self) {
            let has_new_voters = self.roster.is_reconfigured() && self.roster.version > record.version;
            return match liveness {
                _ if self.generation > record.generation || self.generation >= other.generation => {
                    Verdict::Stay
                }
                _ if has_new_voters => Verdict::Stay,
                _ if record.until == ABANDONED => Verdict::Yield,
                Liveness::NoQuorum => Verdict::Yield,
                Liveness::Serving(last_request) if last_request > record.until => Verdict::Refuse,
                Liveness::Serving(_) if !serving.is_empty() => Verdict::Yield,
                Liveness::Serving(_) | Liveness::Undecided => Verdict::Stay,
            };
        }
        if self.record_of(other).is_some() {
            return Verdict::Stay;
        }
        // New hosts do not know which history their restore has replaced, and an epoch alone does not say it.
        let is_expected = serving.iter().any(|&server| is_voter(server) || listed.contains(&server));
        let is_successor = other.replaced.is_empty() && other.position.has_new_fork(&self.position);
        // The command line can name a former voter, whose recovery must not count.
        let is_trusted = serving.iter().any(|&server| is_voter(server))
            || is_expected && !is_voter(own) && !other.roster.is_reconfigured();
        if is_trusted && is_successor && liveness == Liveness::NoQuorum {
            return Verdict::Yield;
        }
        // A reinstalled voter whose `--hosts` names only itself cannot know that its cloud exists.
        let counts_this_host = other.roster.id_of(own).is_some();
        let is_lone_founder =
            !self.roster.is_reconfigured() && self.roster.servers.values().all(|it| *it == own);
        if is_lone_founder && counts_this_host && other.roster.is_reconfigured() && !serving.is_empty() {
            return Verdict::Yield;
        }
        let is_related = self.position.common_point(&other.position).is_some()
            || counts_this_host
            || is_expected
            || hosts().any(|it| is_voter(it.address));
        if is_related { Verdict::Stay } else { Verdict::Ignore }
    }
}

#[cfg(test)]
mod tests {
    use Liveness::{NoQuorum, Serving, Undecided};
    use Verdict::{Ignore, Refuse, Stay, Yield};
    use proptest::prelude::*;

    use super::*;

    const FORK_POINT: i64 = 0x1_0000_0100;

    fn host(number: u8) -> SocketAddr {
        ([10, 0, 0, number], 8091).into()
    }

    fn roster(version: i64, hosts: &[u8]) -> Roster {
        Roster { version, servers: hosts.iter().map(|&number| (number, host(number))).collect() }
    }

    fn original() -> CloudMemory {
        CloudMemory::of_epoch(1, roster(0, &[1, 2, 3]))
    }

    fn recovered_on(number: u8) -> CloudMemory {
        let (mut history, epoch) = (original(), u32::from(number) * EPOCH_STEP);
        history.fork(Position::of_epoch(epoch), roster((i64::from(epoch) << 32) + 1, &[number]), FORK_POINT);
        history
    }

    /// Returns the verdict of host 2, which sees the first voter of `other` serving.
    fn verdict(own: &CloudMemory, liveness: Liveness, other: &CloudMemory) -> Verdict {
        let address = *other.roster.servers.values().next().unwrap();
        let seen = Sighting { address, history: other.clone(), is_serving: true, is_connected: true };
        own.verdict((host(2), &[host(1), host(7)]), liveness, other, &[seen])
    }

    #[test]
    fn recovery_replaces_a_quorum_only_if_it_contains_all_changes_of_users() {
        let states = [NoQuorum, Undecided, Serving(FORK_POINT), Serving(FORK_POINT + 1)];
        assert_eq!(states.map(|it| verdict(&original(), it, &recovered_on(1))), [Yield, Stay, Yield, Refuse]);
    }

    #[test]
    fn recovery_never_replaces_later_voters_or_a_cloud_that_has_refused_it() {
        let moved = CloudMemory { roster: roster(0x1_0000_0200, &[4, 5, 6]), ..original() };
        for own in [moved, CloudMemory { generation: 1, ..original() }] {
            assert_eq!(verdict(&own, NoQuorum, &recovered_on(1)), Stay);
        }
    }

    #[test]
    fn recovered_cloud_yields_only_to_the_choice_of_the_operator() {
        let own = recovered_on(2);
        for mut other in [original(), recovered_on(1), recovered_on(7)] {
            assert_eq!(verdict(&own, NoQuorum, &other), Stay);
            other.replace(&own, ABANDONED);
            other.generation = u64::MAX;
            assert_eq!(verdict(&own, Serving(i64::MAX), &other), Yield);
            assert_ne!(verdict(&other, NoQuorum, &own), Yield);
        }
    }

    #[test]
    fn restore_on_a_new_host_is_followed_only_if_the_command_line_names_that_host() {
        let restored = |number| CloudMemory::of_epoch(2 * EPOCH_STEP, roster(0, &[number]));
        let without_vote = CloudMemory::of_epoch(1, roster(0, &[4, 5, 6]));
        assert_eq!(verdict(&without_vote, NoQuorum, &restored(7)), Yield);
        assert_eq!(verdict(&without_vote, Undecided, &restored(7)), Stay);
        assert_eq!(verdict(&without_vote, NoQuorum, &restored(8)), Ignore);
        assert_eq!(verdict(&original(), NoQuorum, &restored(7)), Stay);
    }

    #[test]
    fn only_a_restored_cloud_gets_a_higher_generation_from_a_host_that_joins_it() {
        let before = CloudMemory { generation: 7, ..original() };
        for (epoch, expected) in [(2 * EPOCH_STEP, 8), (2, 7)] {
            let mut successor = CloudMemory::of_epoch(epoch, roster(0, &[7]));
            successor.inherit_generation(&before);
            assert_eq!(successor.generation, expected);
        }
    }

    #[test]
    fn restore_may_take_only_the_pools_that_a_host_of_the_replaced_history_has_owned() {
        let [owned, foreign] = [1, 2].map(|number| PoolId::from_bytes([number; 16]));
        let (mut agent, of_agent) = (original(), Generation::default());
        of_agent.rights().owned.insert(owned);
        agent.share_with(&of_agent);
        let mut voter = CloudMemory { generation: 9, kept: 9, ..original() };
        let may_take = |history: &mut CloudMemory| {
            let shared = Generation::default();
            history.share_with(&shared);
            [owned, foreign].map(|pool| shared.rights().may_take(pool, shared.get()))
        };
        assert_eq!(may_take(&mut voter), [true, true]);
        voter.merge(&agent);
        voter.fork(Position::of_epoch(2 * EPOCH_STEP), roster(0, &[1]), 0);
        assert_eq!(may_take(&mut voter), [true, false]);
    }

    #[test]
    fn recovery_without_a_report_is_followed_only_on_a_current_voter() {
        let recovered = CloudMemory { replaced: Vec::new(), ..recovered_on(1) };
        assert_eq!(verdict(&original(), NoQuorum, &recovered), Yield);
        assert_eq!(verdict(&CloudMemory::of_epoch(1, roster(0, &[4, 5, 6])), NoQuorum, &recovered), Stay);
    }

    #[test]
    fn recovered_cloud_takes_no_voters_from_a_server_that_reports_only_a_nearby_epoch() {
        let (mut own, epoch) = (recovered_on(1), EPOCH_STEP + 5);
        own.merge(&CloudMemory::of_epoch(epoch, roster((i64::from(epoch) << 32) + 1, &[2])));
        assert_eq!(own, recovered_on(1));
        assert!(!own.admits(&Position::of_epoch(EPOCH_STEP + 5000)));
    }

    proptest! {
        #[test]
        fn damaged_history_is_rejected_or_survives_a_round_trip(at: proptest::sample::Index, byte: u8) {
            let mut text = serde_json::to_vec(&recovered_on(1)).unwrap();
            prop_assert_eq!(serde_json::from_slice::<CloudMemory>(&text).unwrap(), recovered_on(1));
            *at.get_mut(&mut text) = byte;
            if let Ok(read) = serde_json::from_slice::<CloudMemory>(&text) {
                prop_assert_eq!(serde_json::from_value::<CloudMemory>(serde_json::json!(read)).unwrap(), read);
            }
        }
    }
}
