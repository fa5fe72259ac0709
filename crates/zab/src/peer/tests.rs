//! Tests of complete peers under random faults.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use proptest::prelude::*;
use zabra_types::ServerId;

use crate::testing;
use crate::testing::cluster::{Cluster, Event};
use crate::testing::disk::Disk;
use crate::{FailoverTimeout, Input, Options, Role, SyncToken};

fn cluster(voters: i64, observers: i64) -> Cluster {
    let members = testing::members(1..=voters, voters + 1..=voters + observers);
    Cluster::new(members, options)
}

pub(super) fn options(id: ServerId) -> Options {
    Options {
        tick: Duration::from_millis(100),
        notification_min: Duration::from_millis(20),
        notification_max: Duration::from_secs(1),
        finalize_wait: Duration::from_millis(20),
        observer_delay: Duration::from_millis(20),
        // Keep this small so that learners fall behind the in-memory history.
        history_len: 4,
        ..testing::options(id)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Runs one of the pending events.
    Next(usize),
    /// Runs up to this many of the simulated cluster's pending events, picking them round-robin.
    Run(usize),
    Propose,
    Crash(usize),
    Start(usize),
    Cut(usize),
    TakeSnapshot(usize),
    PassTime(usize),
    /// Partitions two servers from each other, or heals that partition.
    Partition(usize, usize),
    /// Pauses or resumes a server.
    Sleep(usize),
    /// Makes a server step down, as if its disk had failed or it had run out of zxids.
    StepDown(usize),
}

pub(super) fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        60 => any::<usize>().prop_map(Action::Next),
        10 => (1..60usize).prop_map(Action::Run),
        20 => Just(Action::Propose),
        2 => any::<usize>().prop_map(Action::Crash),
        5 => any::<usize>().prop_map(Action::Start),
        2 => any::<usize>().prop_map(Action::Cut),
        1 => any::<usize>().prop_map(Action::TakeSnapshot),
        3 => (1..30usize).prop_map(Action::PassTime),
        2 => (any::<usize>(), any::<usize>()).prop_map(|(one, other)| Action::Partition(one, other)),
        1 => any::<usize>().prop_map(Action::Sleep),
        1 => any::<usize>().prop_map(Action::StepDown),
    ]
}

pub(super) fn act(cluster: &mut Cluster, action: Action) {
    let all: Vec<_> = cluster.servers.keys().copied().collect();
    let pick = |number: usize| all[number % all.len()];
    match action {
        Action::Next(number) => {
            let events = cluster.events();
            if !events.is_empty() {
                cluster.run_event(events[number % events.len()]);
            }
        }
        Action::Run(steps) => {
            for step in 0..steps {
                let events = cluster.events();
                if events.is_empty() {
                    break;
                }
                cluster.run_event(events[step % events.len()]);
            }
        }
        Action::Propose => {
            for id in all {
                cluster.propose(id);
            }
        }
        Action::Crash(number) => cluster.crash(pick(number)),
        Action::Start(number) if cluster.servers[&pick(number)].peer.is_none() => cluster.start(pick(number)),
        Action::Start(_) => {}
        Action::Cut(number) => cluster.break_connections(pick(number)),
        Action::TakeSnapshot(number) => {
            let server = cluster.servers.get_mut(&pick(number)).unwrap();
            if server.peer.is_none() {
                server.disk.take_snapshot();
            }
        }
        Action::PassTime(times) => {
            for _ in 0..times {
                cluster.run_event(Event::Deadline);
            }
        }
        Action::Partition(one, other) => {
            let pair = [pick(one), pick(other)];
            if !cluster.partitions.remove(&pair) {
                cluster.partitions.insert(pair);
            }
        }
        Action::Sleep(number) => {
            let id = pick(number);
            if !cluster.paused.remove(&id) {
                cluster.paused.insert(id);
            }
        }
        Action::StepDown(number) => cluster.input(pick(number), Input::StepDown),
    }
}

/// Removes all faults and runs until one server leads and all others follow or observe it.
pub(super) fn heal(cluster: &mut Cluster) {
    cluster.partitions.clear();
    cluster.paused.clear();
    for id in cluster.servers.keys().copied().collect::<Vec<_>>() {
        if cluster.servers[&id].peer.is_none() {
            cluster.start(id);
        }
    }
    for step in 0..20_000 {
        if step % 1000 == 999 {
            wipe_rejected_non_members(cluster);
        }
        let events = cluster.events();
        match events.get(step % events.len().max(1)) {
            Some(event) => cluster.run_event(*event),
            None if is_healed(cluster) => return,
            None => cluster.pass_time(),
        }
    }
    panic!("the servers did not agree on a leader; roles: {:?}", roles(cluster));
}

/// Wipes the disk of each non-member that has accepted a later epoch than the leader's. Otherwise such a
/// server could never join, because the leader rejects it and a non-member cannot cause a new election.
fn wipe_rejected_non_members(cluster: &mut Cluster) {
    let peers = || cluster.servers.iter().filter_map(|(id, server)| Some((*id, server.peer.as_ref()?)));
    let Some((_, leader)) = peers().find(|(_, peer)| matches!(peer.role(), Role::Leading(_))) else { return };
    let outcasts = peers().filter(|(id, peer)| {
        !leader.membership().contains(*id) && peer.accepted_epoch() > leader.current_epoch()
    });
    for id in outcasts.map(|(id, _)| id).collect::<Vec<_>>() {
        cluster.crash(id);
        cluster.servers.get_mut(&id).unwrap().disk = Disk::default();
        cluster.start(id);
    }
}

fn roles(cluster: &Cluster) -> Vec<Role> {
    cluster.running().into_iter().filter_map(|id| cluster.role(id)).collect()
}

fn is_healed(cluster: &Cluster) -> bool {
    let roles = roles(cluster);
    let leads = roles.iter().filter(|role| matches!(role, Role::Leading(_))).count();
    let learns =
        roles.iter().filter(|role| matches!(role, Role::Following { .. } | Role::Observing { .. })).count();
    leads == 1 && leads + learns == cluster.servers.len()
}

pub(super) fn settle(cluster: &mut Cluster) {
    for _ in 0..20_000 {
        match cluster.events().first() {
            Some(event) => cluster.run_event(*event),
            None => return,
        }
    }
    panic!("the cluster did not become idle; roles: {:?}", roles(cluster));
}

/// Heals the cluster, then checks that it still commits and that all servers have the same transactions.
pub(super) fn check_progress(cluster: &mut Cluster) {
    heal(cluster);
    for id in cluster.running() {
        cluster.propose(id);
    }
    settle(cluster);
    let last = cluster.committed.last().expect("a transaction was committed").0;
    for (id, server) in &cluster.servers {
        let end = server.tree.last().map(|(zxid, _)| *zxid);
        assert!(server.tree == cluster.committed, "{id} has applied up to {end:?}, expected {last}");
    }
}

#[test]
fn ensemble_elects_a_leader_synchronizes_its_learners_and_commits_transactions() {
    for (voters, observers) in [(1, 0), (1, 1), (2, 0), (3, 0), (3, 2), (5, 1)] {
        let mut cluster = cluster(voters, observers);
        for _ in 0..3 {
            check_progress(&mut cluster);
        }
        assert_eq!(cluster.committed.len(), 3);
    }
}

/// Returns a proptest configuration that runs only `few` cases, to keep normal test runs fast.
/// `PROPTEST_CASES` overrides the number.
pub(super) fn config(few: u32) -> ProptestConfig {
    let given = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { given.cases } else { few };
    ProptestConfig { cases, max_shrink_iters: 2_000, failure_persistence: None, ..given }
}

proptest! {
    #![proptest_config(config(100))]

    #[test]
    fn no_committed_transaction_is_lost_under_random_faults(
        voters in 1..=5i64,
        observers in 0..=1i64,
        actions in proptest::collection::vec(action(), 1..600),
    ) {
        let mut cluster = cluster(voters, observers);
        for id in cluster.servers.keys().copied().collect::<Vec<_>>() {
            cluster.start(id);
        }
        for action in actions {
            act(&mut cluster, action);
        }
        check_progress(&mut cluster);
    }
}

/// Returns a cluster with fast failover and the default tick, and its leader and followers.
fn with_heartbeats() -> (Cluster, [ServerId; 3]) {
    let options = |id| Options { failover: FailoverTimeout::Adaptive, ..testing::options(id) };
    let mut cluster = Cluster::new(testing::members(1..=3, []), options);
    heal(&mut cluster);
    run_for(&mut cluster, Duration::from_secs(1));
    let mut ids = cluster.running();
    ids.sort_by_key(|id| !matches!(cluster.role(*id), Some(Role::Leading(_))));
    (cluster, ids.try_into().unwrap())
}

pub(super) fn run_for(cluster: &mut Cluster, duration: Duration) {
    let end = cluster.now + duration;
    while cluster.now < end {
        cluster.pass_time();
        settle(cluster);
    }
}

pub(super) fn has_traced(cluster: &Cluster, id: ServerId, text: &str) -> bool {
    cluster.trace.iter().any(|line| line.starts_with(&alloc::format!("{id} ")) && line.contains(text))
}

#[test]
fn leader_that_is_cut_off_sends_its_clients_away_after_two_seconds() {
    let (mut cluster, [leader, one, other]) = with_heartbeats();
    cluster.partitions.extend([[leader, one], [leader, other]]);
    run_for(&mut cluster, Duration::from_millis(1800));
    assert!(!has_traced(&cluster, leader, "Shed(Some(NoContact))"));
    run_for(&mut cluster, Duration::from_millis(500));
    assert!(has_traced(&cluster, leader, "Shed(Some(NoContact))"));
}

/// The follower that left alone would have to join again over its bad link, while its clients wait.
#[test]
fn followers_leave_a_silent_leader_together_or_not_at_all() {
    let mut outcomes = Vec::new();
    // The first link recovers after 700 ms, and the second one fails at various times before that.
    for delay in (0..700).step_by(100).map(Duration::from_millis) {
        let (mut cluster, [leader, one, other]) = with_heartbeats();
        cluster.partitions.insert([leader, one]);
        run_for(&mut cluster, delay);
        cluster.partitions.insert([leader, other]);
        run_for(&mut cluster, Duration::from_millis(700) - delay);
        cluster.partitions.remove(&[leader, one]);
        settle(&mut cluster);
        run_for(&mut cluster, Duration::from_secs(1));
        let [first, second] = [one, other].map(|id| has_traced(&cluster, id, "Deposed"));
        assert_eq!(first, second, "{delay:?}");
        outcomes.push(first);
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}

/// Such a leader drops the writes that it still receives, and the answer to a later `sync` would overtake theirs.
#[test]
fn leader_that_has_handed_over_answers_no_sync() {
    let (mut cluster, [leader, successor, _]) = with_heartbeats();
    let sync = |cluster: &mut Cluster, token| {
        cluster.input(leader, Input::Sync { learner: None, token: SyncToken(token) });
        settle(cluster);
    };
    sync(&mut cluster, 1);

    cluster
        .call(leader, |peer, now, out| assert_eq!(peer.transfer(now, Some(successor), out), Ok(successor)));
    // The leader hands over as soon as it holds its writes.
    while !has_traced(&cluster, leader, "HoldWrites") {
        cluster.run_event(cluster.events()[0]);
    }
    cluster.paused.insert(successor);
    sync(&mut cluster, 2);
    assert_eq!(cluster.synced, [SyncToken(1)]);
}

#[test]
fn stopping_leader_avoids_the_follower_that_returned_last() {
    for order in [[1, 2], [2, 1]] {
        let (mut cluster, ids) = with_heartbeats();
        let [first, last] = order.map(|index| ids[index]);
        for id in [first, last] {
            cluster.crash(id);
            cluster.start(id);
            run_for(&mut cluster, Duration::from_secs(2));
        }
        cluster.call(ids[0], |peer, now, out| {
            peer.mark_as_stopping();
            assert_eq!(peer.transfer(now, None, out), Ok(first));
        });
    }
}

#[test]
fn data_limit_of_a_follower_applies_to_all_members_until_it_is_gone() {
    let (mut cluster, [leader, small, other]) = with_heartbeats();
    let expect = |cluster: &mut Cluster, limit| {
        run_for(cluster, Duration::from_secs(1));
        for id in [leader, other] {
            cluster.call(id, |peer, _, _| assert_eq!(peer.shared_data_limit(), Some(limit)));
        }
    };
    cluster.call(leader, |peer, _, _| peer.set_data_limit(Some(900), Some(500)));
    cluster.call(small, |peer, _, _| peer.set_data_limit(Some(100), Some(50)));
    expect(&mut cluster, 100);
    cluster.crash(small);
    expect(&mut cluster, 900);
}

/// The new leader has no answer from the other full member at first, and must not take that member for healthy.
#[test]
fn leader_with_a_full_disk_keeps_its_clients_through_its_transfer_if_a_follower_is_full_too() {
    for events in 0..120 {
        let (mut cluster, [leader, full, healthy]) = with_heartbeats();
        cluster.input(full, Input::DiskFull(true));
        run_for(&mut cluster, Duration::from_secs(1));
        cluster.input(leader, Input::DiskFull(true));
        // The full follower is slow at some point of the transfer.
        for _ in 0..events {
            match cluster.events().first() {
                Some(event) => cluster.run_event(*event),
                None => cluster.pass_time(),
            }
        }
        cluster.paused.insert(full);
        run_for(&mut cluster, Duration::from_millis(200));
        cluster.paused.clear();
        run_for(&mut cluster, Duration::from_secs(1));
        assert!(matches!(cluster.role(healthy), Some(Role::Leading(_))), "after {events} events");
        assert!(!has_traced(&cluster, leader, "Shed(Some("), "after {events} events");
    }
}
