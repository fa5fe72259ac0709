//! Tests of failure detection with busy links, dead connections and hung disks.

use alloc::vec::Vec;
use core::time::Duration;

use zabra_proto::Signal;
use zabra_types::{ServerId, Zxid};

use super::tests::{has_traced, heal, run_for, settle};
use crate::testing;
use crate::testing::cluster::Cluster;
use crate::{FailoverTimeout, Input, Lease, Options, Output, Role};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns a cluster with fast failover and the default tick, and its voters, beginning with the leader.
fn start<const N: usize>() -> (Cluster, [ServerId; N]) {
    start_with(testing::options)
}

fn start_with<const N: usize>(options: impl Fn(ServerId) -> Options) -> (Cluster, [ServerId; N]) {
    let options = |id| Options { failover: FailoverTimeout::Adaptive, ..options(id) };
    let mut cluster = Cluster::new(testing::members(1..=i64::try_from(N).unwrap(), []), options);
    cluster.tracks_histories = true;
    heal(&mut cluster);
    let mut ids = cluster.running();
    ids.reverse();
    ids.sort_by_key(|id| !is_leader(&cluster, *id));
    cluster.propose(ids[0]);
    run_for(&mut cluster, ms(3000));
    cluster.trace.clear();
    (cluster, ids.try_into().unwrap())
}

fn is_leader(cluster: &Cluster, id: ServerId) -> bool {
    matches!(cluster.role(id), Some(Role::Leading(_)))
}

fn has_leader(cluster: &Cluster, ids: &[ServerId]) -> bool {
    ids.iter().any(|id| is_leader(cluster, *id))
}

fn has_held_election(cluster: &Cluster) -> bool {
    cluster.running().into_iter().any(|id| has_traced(cluster, id, "is looking"))
}

fn cut_off(cluster: &mut Cluster, id: ServerId) {
    cluster.partitions.extend(cluster.running().into_iter().map(|other| [id, other]));
}

/// Runs one event, or lets time pass if there is none.
fn step(cluster: &mut Cluster) {
    match cluster.events().first() {
        Some(event) => cluster.run_event(*event),
        None => cluster.pass_time(),
    }
}

fn run_until_elected(cluster: &mut Cluster, ids: &[ServerId]) -> ServerId {
    loop {
        match ids.iter().find(|id| cluster.role(**id) == Some(Role::PreparingToLead)) {
            Some(id) => return *id,
            None => step(cluster),
        }
    }
}

#[test]
fn large_packets_cost_neither_the_leases_nor_the_leadership() {
    for is_upload in [false, true] {
        let (mut cluster, ids @ [leader, one, other]) = start();
        cluster.stalled.extend([one, other].map(|id| if is_upload { [id, leader] } else { [leader, id] }));
        for _ in 0..60 {
            cluster.trickle();
            run_for(&mut cluster, ms(50));
            for id in ids {
                let is_fresh =
                    matches!(cluster.leases[&id], Lease::Since(it) if cluster.now.since(it) <= ms(500));
                assert!(is_fresh, "{id}, {is_upload}");
            }
        }
        assert!(!has_held_election(&cluster) && !ids.iter().any(|id| has_traced(&cluster, *id, "NoContact")));
    }
}

/// The leader would otherwise expire a session that it has sent to the learner behind the delayed PING.
#[test]
fn delayed_report_of_sessions_does_not_cover_the_time_of_the_delay() {
    let (mut cluster, [leader, one, other]) = start();
    let links = [[leader, one], [leader, other]];
    cluster.stalled.extend(links);
    let since = cluster.now;
    for _ in 0..30 {
        cluster.trickle();
        run_for(&mut cluster, ms(100));
    }
    cluster.stalled.clear();
    // The learners answer the first PING, and then the heartbeats behind it.
    while cluster.reported <= since {
        step(&mut cluster);
    }
    assert!(cluster.reported <= since + ms(1100));
}

#[test]
fn learner_that_is_sync_limit_behind_loses_its_lease() {
    let (mut cluster, [leader, follower, _]) = start();
    cluster.stalled.insert([leader, follower]);
    let since = cluster.now;
    for _ in 0..140 {
        cluster.trickle();
        run_for(&mut cluster, ms(100));
    }
    let leases = [9000, 10_500].map(|millis| Lease::Since(since + ms(millis)));
    assert!((leases[0]..leases[1]).contains(&cluster.leases[&follower]) && !has_held_election(&cluster));
}

#[test]
fn learner_with_a_dead_link_loses_its_lease() {
    let (mut cluster, [leader, follower, _]) = start();
    cluster.stalled.insert([leader, follower]);
    let since = cluster.now;
    run_for(&mut cluster, ms(5000));
    assert!(cluster.leases[&follower] < Lease::Since(since + ms(2500)));
    assert!(!has_held_election(&cluster));
}

#[test]
fn leader_that_only_answers_probes_is_replaced_although_it_has_the_longest_log() {
    let (mut cluster, [leader, one, other]) = start();
    cluster.stalled.extend([[leader, one], [leader, other]]);
    cluster.propose(leader);
    run_for(&mut cluster, ms(1000));
    assert!(has_leader(&cluster, &[one, other]));

    // The leader's vote takes part if the election is slow.
    let (mut cluster, [leader, one, other]) = start();
    cluster.stalled.extend([[leader, one], [leader, other]]);
    cluster.hung.extend([one, other]);
    cluster.propose(leader);
    run_for(&mut cluster, ms(1200));
    assert_eq!(cluster.role(leader), Some(Role::Looking));
    cluster.hung.clear();
    run_for(&mut cluster, ms(500));
    assert!(has_leader(&cluster, &[one, other]));
}

/// A follower can rejoin at once, because the other one still reported that leader a moment ago.
#[test]
fn leader_that_a_quorum_suspects_steps_down_as_soon_as_a_follower_leaves() {
    let (mut cluster, [leader, one, other]) = start();
    cluster.call(one, |peer, _, out| {
        out.push(Output::Signal { to: leader, signal: Signal::Suspect(peer.current_epoch()) });
    });
    for is_shared in [false, true] {
        cluster.break_connections(one);
        run_for(&mut cluster, ms(300));
        assert_eq!(has_traced(&cluster, leader, "is looking"), is_shared);
        cluster.call(other, |peer, _, out| {
            out.push(Output::Signal { to: leader, signal: Signal::Suspect(peer.current_epoch()) });
        });
    }
}

#[test]
fn dead_election_connection_is_redialed() {
    for is_silent in [false, true] {
        let (mut cluster, [leader, one, other]) = start();
        cluster.dead.insert([one, other]);
        if is_silent {
            cut_off(&mut cluster, leader)
        } else {
            cluster.crash(leader)
        }
        run_for(&mut cluster, ms(1500));
        assert!(has_leader(&cluster, &[one, other]), "{is_silent}");
    }
}

#[test]
fn new_leader_that_goes_silent_at_any_step_is_replaced() {
    for steps in 0.. {
        let (mut cluster, ids) = start::<5>();
        cluster.crash(ids[0]);
        for _ in 0..steps {
            step(&mut cluster);
        }
        let is_done = has_leader(&cluster, &ids);
        cut_off(&mut cluster, ids[1]);
        run_for(&mut cluster, ms(1500));
        assert!(has_leader(&cluster, &ids[2..]), "after {steps} steps");
        if is_done {
            break;
        }
    }
}

#[test]
fn member_that_goes_silent_at_any_step_of_a_synchronization_is_left() {
    for steps in 0.. {
        let (mut cluster, [leader, joining, other]) = start();
        cluster.crash(joining);
        cluster.propose(leader);
        settle(&mut cluster);
        cluster.start(joining);
        for _ in 0..steps {
            step(&mut cluster);
        }
        let is_done = matches!(cluster.role(joining), Some(Role::Following { .. }));
        cut_off(&mut cluster, leader);
        run_for(&mut cluster, ms(1500));
        assert!(has_leader(&cluster, &[joining, other]), "after {steps} steps");
        if is_done {
            break;
        }
    }
}

#[test]
fn new_leader_gives_up_a_silent_elector_for_a_member_that_has_returned() {
    let (mut cluster, [old, elected, elector]) = start();
    cluster.stalled.insert([elected, elector]);
    cluster.crash(old);
    run_for(&mut cluster, ms(300));
    assert_eq!(cluster.role(elected), Some(Role::PreparingToLead));
    cut_off(&mut cluster, elector);
    cluster.start(old);
    run_for(&mut cluster, ms(2000));
    assert!(has_leader(&cluster, &[old, elected]));
}

/// The memory of two or three test transactions.
const UNFLUSHED_MAX: usize = 400;

fn is_backlogged(cluster: &mut Cluster, id: ServerId) -> bool {
    let mut is_backlogged = false;
    cluster.call(id, |peer, _, _| is_backlogged = peer.is_log_backlogged());
    is_backlogged
}

fn applied(cluster: &mut Cluster, id: ServerId) -> Zxid {
    let mut applied = Zxid::NONE;
    cluster.call(id, |peer, _, _| applied = peer.data.state.applied);
    applied
}

/// Proposes ten transactions, each after the previous one had time to commit. Returns the last.
fn write_slowly(cluster: &mut Cluster, leader: ServerId) -> Zxid {
    let write = |_| {
        let zxid = cluster.propose(leader).unwrap();
        settle(cluster);
        zxid
    };
    (0..10).map(write).fold(Zxid::NONE, Zxid::max)
}

#[test]
fn follower_stops_reading_only_while_its_log_is_behind_the_quorum() {
    let (mut cluster, [leader, one, other]) =
        start_with(|id| Options { unflushed_bytes_max: UNFLUSHED_MAX, ..testing::options(id) });
    cluster.hung.extend([one, other]);
    write_slowly(&mut cluster, leader);
    assert!(!is_backlogged(&mut cluster, one), "the leader waits for this follower");
    cluster.hung.remove(&other);
    run_for(&mut cluster, ms(10));
    assert_eq!([one, other].map(|id| is_backlogged(&mut cluster, id)), [true, false]);

    cluster.stalled.insert([leader, one]);
    run_for(&mut cluster, ms(3000));
    assert!(!has_traced(&cluster, one, "Shed(") && !has_traced(&cluster, one, "Suspect"));
    cluster.hung.clear();
    cluster.stalled.clear();
    run_for(&mut cluster, ms(10));
    assert!(!is_backlogged(&mut cluster, one) && !has_traced(&cluster, one, "is looking"));
}

#[test]
fn leader_stops_proposing_while_its_log_is_behind_the_quorum() {
    let (mut cluster, [leader, follower, _]) =
        start_with(|id| Options { unflushed_bytes_max: UNFLUSHED_MAX, ..testing::options(id) });
    cluster.hung.insert(leader);
    let last = write_slowly(&mut cluster, leader);
    assert!(applied(&mut cluster, follower).counter() < last.counter() - 5);
    cluster.hung.clear();
    run_for(&mut cluster, ms(10));
    assert_eq!(applied(&mut cluster, follower), last);
}

#[test]
fn leader_with_a_hung_disk_hands_over_although_proposals_wait() {
    let (mut cluster, [leader, one, other]) =
        start_with(|id| Options { unflushed_bytes_max: UNFLUSHED_MAX, ..testing::options(id) });
    cluster.hung.insert(leader);
    let last = write_slowly(&mut cluster, leader);
    run_for(&mut cluster, ms(6500));
    assert!(has_leader(&cluster, &[one, other]) && applied(&mut cluster, one) >= last);
}

#[test]
fn paused_follower_reports_its_sessions_every_half_tick() {
    let (mut cluster, [leader, follower, _]) =
        start_with(|id| Options { unflushed_bytes_max: UNFLUSHED_MAX, ..testing::options(id) });
    cluster.hung.insert(follower);
    write_slowly(&mut cluster, leader);
    cluster.stalled.insert([leader, follower]);
    let Some(Role::Following { link, .. }) = cluster.role(follower) else { panic!("it does not follow") };
    let reports = [0, 500, 600].map(|millis| {
        run_for(&mut cluster, ms(millis));
        let mut outputs = Vec::new();
        cluster.call(follower, |peer, now, _| peer.handle(now, Input::Progress(link), &mut outputs));
        outputs
            .iter()
            .any(|output| matches!(output, Output::FromLeader { packet, .. } if packet.zxid == Zxid::ZERO))
    });
    assert_eq!(reports, [true, false, true]);
}

#[test]
fn leader_whose_log_stays_behind_steps_down_without_fast_failover() {
    let options = |id| Options { unflushed_bytes_max: UNFLUSHED_MAX, ..testing::options(id) };
    let mut cluster = Cluster::new(testing::members(1..=3, []), options);
    heal(&mut cluster);
    let (old, others): (Vec<_>, Vec<_>) =
        cluster.running().into_iter().partition(|id| is_leader(&cluster, *id));
    cluster.hung.insert(old[0]);
    write_slowly(&mut cluster, old[0]);
    run_for(&mut cluster, ms(8000));
    assert!(is_leader(&cluster, old[0]));
    run_for(&mut cluster, ms(8000));
    assert!(has_leader(&cluster, &others));
}

#[test]
fn new_leader_with_a_hung_disk_resigns() {
    let (mut cluster, ids @ [old, ..]) = start::<3>();
    cluster.input(old, Input::StepDown);
    let elected = run_until_elected(&mut cluster, &ids);
    cluster.hung.insert(elected);
    run_for(&mut cluster, ms(1900));
    assert!(has_leader(&cluster, &cluster.running()));
}

#[test]
fn only_the_first_leader_resigns_if_all_disks_are_slow() {
    let (mut cluster, ids @ [old, ..]) = start::<3>();
    cluster.input(old, Input::StepDown);
    for must_resign in [true, false] {
        let elected = run_until_elected(&mut cluster, &ids);
        cluster.hung.insert(elected);
        cluster.trace.clear();
        let end = cluster.now + ms(3000);
        while !has_traced(&cluster, elected, "is looking") && cluster.now < end {
            step(&mut cluster);
        }
        assert_eq!(has_traced(&cluster, elected, "is looking"), must_resign);
        cluster.hung.clear();
    }
}

#[test]
fn leader_does_not_hand_over_to_an_idle_follower_with_a_hung_disk() {
    let (mut cluster, [leader, hung, healthy]) = start();
    cluster.hung.insert(hung);
    cluster.call(leader, |peer, now, out| assert_eq!(peer.transfer(now, Some(hung), out), Ok(hung)));
    run_for(&mut cluster, ms(3000));
    assert!(has_traced(&cluster, leader, "TransferAbandoned") && !has_held_election(&cluster));
    cluster.call(leader, |peer, now, out| assert_eq!(peer.transfer(now, None, out), Ok(healthy)));
    run_for(&mut cluster, ms(100));
    assert!(is_leader(&cluster, healthy));
}

#[test]
fn leader_whose_hand_over_is_lost_lets_another_voter_win() {
    let (mut cluster, ids @ [leader, one, other]) = start();
    cluster.call(leader, |peer, now, out| assert_eq!(peer.transfer(now, Some(one), out), Ok(one)));
    while !has_traced(&cluster, leader, "HoldWrites") {
        step(&mut cluster);
    }
    cluster.stalled.extend([[leader, one], [leader, other]]);
    while is_leader(&cluster, leader) {
        // The followers suspect nothing.
        cluster.trickle();
        step(&mut cluster);
    }
    cluster.stalled.clear();
    cluster.break_connections(leader);
    assert_ne!(run_until_elected(&mut cluster, &ids), leader);
}

#[test]
fn leader_does_not_hand_over_behind_waiting_proposals() {
    let (mut cluster, [leader, one, other]) =
        start_with(|id| Options { window_min: 1, window_max: 1, ..testing::options(id) });
    cluster.stalled.insert([one, leader]);
    cluster.call(leader, |peer, now, out| assert_eq!(peer.transfer(now, Some(one), out), Ok(one)));
    settle(&mut cluster);
    // The follower's answers arrive after the links have become busy.
    cluster.stalled = [[leader, one], [leader, other]].into();
    for _ in 0..5 {
        cluster.propose(leader);
    }
    for _ in 0..60 {
        cluster.trickle();
        run_for(&mut cluster, ms(50));
    }
    assert!(has_traced(&cluster, leader, "TransferAbandoned") && !has_held_election(&cluster));
}

/// TCP's backoff stalls the links for longer than the election connections, which are redialed.
#[test]
fn interruption_between_all_members_causes_no_election() {
    for (failure, late, backoff) in [(800, 0, 600), (1500, 0, 1500), (3100, 900, 3100)] {
        let (mut cluster, [leader, one, other]) = start();
        cluster.partitions.extend([[leader, one], [leader, other], [one, other]]);
        cluster.stalled.extend([[leader, one], [leader, other]]);
        run_for(&mut cluster, ms(failure));
        // The leader's attempts to connect have another rhythm.
        cluster.partitions.remove(&[one, other]);
        run_for(&mut cluster, ms(late));
        cluster.partitions.clear();
        run_for(&mut cluster, ms(backoff - late));
        cluster.stalled.clear();
        run_for(&mut cluster, ms(1000));
        assert!(!has_held_election(&cluster), "{failure} ms");
    }
}

#[test]
fn followers_that_were_paused_stay_with_their_leader() {
    let (mut cluster, [_, one, other]) = start();
    cluster.paused.extend([one, other]);
    run_for(&mut cluster, ms(8500));
    cluster.paused.clear();
    // Their timers run before the leader has seen their answers.
    cluster.stalled.extend(cluster.running().into_iter().flat_map(|id| [[one, id], [other, id]]));
    settle(&mut cluster);
    run_for(&mut cluster, ms(200));
    cluster.stalled.clear();
    run_for(&mut cluster, ms(5000));
    assert!(!has_held_election(&cluster));
}

#[test]
fn hiccups_of_one_link_do_not_slow_the_next_failover() {
    let (mut cluster, [leader, one, other]) = start();
    for _ in 0..12 {
        cluster.stalled.insert([one, leader]);
        run_for(&mut cluster, ms(1400));
        cluster.stalled.clear();
        run_for(&mut cluster, ms(1000));
    }
    cut_off(&mut cluster, leader);
    run_for(&mut cluster, ms(800));
    assert!(has_leader(&cluster, &[one, other]));
}

#[test]
fn only_a_leader_that_was_deposed_for_a_short_silence_raises_the_timeout() {
    let raised: Vec<_> = [1000, 4000]
        .into_iter()
        .map(|silence| {
            let (mut cluster, [leader, follower, _]) = start();
            cluster.paused.insert(leader);
            run_for(&mut cluster, ms(silence));
            cluster.paused.clear();
            run_for(&mut cluster, ms(1000));
            has_traced(&cluster, follower, "TimeoutRaised")
        })
        .collect();
    assert_eq!(raised, [true, false]);
}

#[test]
fn leader_that_runs_only_in_bursts_grants_fresh_leases_in_each() {
    for are_links_slow in [false, true] {
        let (mut cluster, ids @ [leader, one, other]) = start();
        for _ in 0..10 {
            cluster.paused.insert(leader);
            run_for(&mut cluster, ms(300));
            cluster.paused.clear();
            cluster.stalled.extend([[one, leader], [other, leader]].into_iter().filter(|_| are_links_slow));
            cluster.pass_time();
            settle(&mut cluster);
            assert_eq!(ids.map(|id| cluster.leases[&id]), [Lease::Since(cluster.now); 3], "{are_links_slow}");
            cluster.stalled.clear();
            settle(&mut cluster);
        }
        assert!(!has_held_election(&cluster));
    }
}

/// Lets all timers fire every `period`, while the answers to the leader take 50 ms.
fn run_with_slow_answers(cluster: &mut Cluster, leader: ServerId, period: Duration) {
    for _ in 0..60 {
        cluster.now = cluster.now + period.saturating_sub(ms(50));
        cut_off(cluster, leader);
        for id in cluster.running() {
            cluster.call(id, |peer, now, out| peer.handle_deadline(now, out));
        }
        settle(cluster);
        cluster.now = cluster.now + ms(50);
        cluster.partitions.clear();
        settle(cluster);
    }
}

#[test]
fn leader_blames_its_network_only_if_its_own_timer_is_on_time() {
    let transfers = [100, 150].map(|period| {
        let (mut cluster, [leader, _, _]) = start();
        run_with_slow_answers(&mut cluster, leader, ms(period));
        has_traced(&cluster, leader, "TransferStarted")
    });
    assert_eq!(transfers, [true, false]);
}
