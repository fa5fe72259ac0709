//! Tests of reconfiguration in a running ensemble.

use alloc::vec::Vec;

use proptest::prelude::*;
use zabra_types::{Epoch, Host, Members, PeerRole, ServerId};

use super::tests::{Action, act, action, check_progress, config, heal, options, settle};
use crate::testing::cluster::Cluster;
use crate::testing::{self, id};
use crate::{Options, Role};

/// Starts servers 1 to `servers`, of which the first `voters` are voting members.
fn cluster(servers: i64, voters: i64) -> Cluster {
    let options = |id| Options { reconfig: true, ..options(id) };
    let members = testing::members(1..=voters, []);
    let mut cluster = Cluster::new(members.clone(), options);
    for server in voters + 1..=servers {
        cluster.prepare_joiner(id(server), &members, options(id(server)));
    }
    for server in 1..=servers {
        cluster.start(id(server));
    }
    cluster
}

fn leader(cluster: &Cluster) -> ServerId {
    let leads = |server: &ServerId| matches!(cluster.role(*server), Some(Role::Leading(_)));
    cluster.running().into_iter().find(leads).expect("the ensemble has a leader")
}

/// Reconfigures a healthy ensemble and checks that every server has the new membership afterwards.
fn change(cluster: &mut Cluster, members: Members) {
    let leads = leader(cluster);
    let zxid = cluster.reconfigure(leads, members.clone()).expect("the change is possible");
    check_progress(cluster);
    for server in cluster.running() {
        let known = cluster.members(server).expect("the server is running");
        assert_eq!((known.version, &known.servers), (zxid.raw(), &members.servers), "known to {server}");
        let is_observer = members.role(server) == Some(PeerRole::Observer);
        let observes = matches!(cluster.role(server), Some(Role::Observing { .. }));
        assert_eq!(observes, is_observer, "{server} is {:?}", cluster.role(server));
    }
    let leads = leader(cluster);
    assert!(members.is_voter(leads), "{leads} leads and does not vote");
}

#[test]
fn reconfig_can_grow_an_ensemble_replace_its_members_and_shrink_it() {
    let mut cluster = cluster(6, 3);
    check_progress(&mut cluster);
    let first = cluster.members(id(1)).expect("the server is running");
    assert!(first.version > 0 && first.servers.len() == 3, "the first leader gives the list a version");
    change(&mut cluster, testing::members(1..=4, []));
    change(&mut cluster, testing::members(1..=5, [6]));
    // Remove all the original members, including the leader.
    change(&mut cluster, testing::members(4..=6, []));
    change(&mut cluster, testing::members([4, 5], [6, 1]));
    change(&mut cluster, testing::members([4], []));
    change(&mut cluster, testing::members(1..=6, []));
}

#[test]
fn leader_transfers_leadership_when_a_reconfig_changes_its_address() {
    let mut cluster = cluster(3, 3);
    check_progress(&mut cluster);
    let leads = leader(&cluster);
    let mut members = testing::members(1..=3, []);
    let moved = members.servers.get_mut(&leads).expect("a member");
    moved.addresses[0].host = Host::Name("elsewhere".into());
    let epoch = cluster.servers[&leads].disk.current_epoch.get();
    cluster.reconfigure(leads, members).expect("the change is possible");
    settle(&mut cluster);
    assert_ne!(leader(&cluster), leads, "another server leads");
    let next = cluster.servers[&leads].disk.current_epoch.get();
    assert_eq!(next, epoch + 1, "no epoch is wasted on a failed election");
}

#[test]
fn server_that_missed_reconfigurations_finds_the_new_members() {
    let mut cluster = cluster(5, 3);
    check_progress(&mut cluster);
    let away = cluster.running().into_iter().find(|server| *server != leader(&cluster)).expect("a follower");
    cluster.crash(away);
    settle(&mut cluster);
    for members in [testing::members(1..=5, []), testing::members([4, 5], [])] {
        let leads = leader(&cluster);
        cluster.reconfigure(leads, members).expect("the change is possible");
        heal_without(&mut cluster, away);
    }
    cluster.start(away);
    check_progress(&mut cluster);
    assert_eq!(cluster.members(away).map(|members| members.servers.len()), Some(2));
}

#[test]
fn removed_server_with_later_epoch_backs_off_between_join_attempts() {
    let mut cluster = cluster(3, 3);
    check_progress(&mut cluster);
    change(&mut cluster, testing::members(2..=3, []));
    let removed = id(1);
    cluster.crash(removed);
    cluster.servers.get_mut(&removed).expect("a server").disk.accepted_epoch = Epoch::new(50);
    cluster.trace.clear();
    cluster.start(removed);
    let end = cluster.now + 20 * options(removed).tick;
    while cluster.now < end {
        // `settle` panics if the removed server keeps reconnecting without any simulated time passing.
        settle(&mut cluster);
        cluster.pass_time();
    }
    let attempts = cluster.trace.iter().filter(|line| line.starts_with("1   connects to")).count();
    assert!((15..=30).contains(&attempts), "{attempts} attempts in 20 ticks");
}

fn heal_without(cluster: &mut Cluster, away: ServerId) {
    let server = cluster.servers.remove(&away).expect("a server");
    heal(cluster);
    settle(cluster);
    cluster.servers.insert(away, server);
}

#[derive(Clone, Debug)]
enum ReconfigStep {
    Act(Action),
    /// Makes the leader, if there is one, propose a reconfiguration. The vector has each server's new role,
    /// or `None` for a non-member.
    Change(Vec<Option<PeerRole>>),
}

fn step() -> impl Strategy<Value = ReconfigStep> {
    let role = prop_oneof![
        6 => Just(Some(PeerRole::Participant)),
        1 => Just(Some(PeerRole::Observer)),
        3 => Just(None),
    ];
    prop_oneof![
        12 => action().prop_map(ReconfigStep::Act),
        1 => proptest::collection::vec(role, 6).prop_map(ReconfigStep::Change),
    ]
}

proptest! {
    #![proptest_config(config(100))]

    #[test]
    fn no_committed_transaction_is_lost_during_reconfiguration(
        servers in 2..=6i64,
        voters in 1..=4i64,
        steps in proptest::collection::vec(step(), 1..800),
    ) {
        let mut cluster = cluster(servers.max(voters), voters);
        for step in steps {
            match step {
                ReconfigStep::Act(action) => act(&mut cluster, action),
                ReconfigStep::Change(roles) => {
                    let with = |role| {
                        let roles = (1..=servers.max(voters)).zip(&roles);
                        roles.filter(move |(_, wanted)| **wanted == Some(role)).map(|(server, _)| server)
                    };
                    let members = testing::members(with(PeerRole::Participant), with(PeerRole::Observer));
                    for server in cluster.running() {
                        if members.voters().next().is_some() {
                            cluster.reconfigure(server, members.clone());
                        }
                    }
                }
            }
        }
        check_progress(&mut cluster);
    }
}
