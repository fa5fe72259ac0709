//! Tests of restoring a running ensemble through its leader.
//!
//! Test tags: slow

use std::path::Path;
use std::sync::Arc;

use zabra_proto::FieldLimit;
use zabra_storage::{DataDirs, Disk, RealDisk, SnapshotOptions, StagedRestore, read_snapshot, restored_zxid};
use zabra_testkit::eventually;
use zabra_tree::TreeOptions;
use zabra_types::{Epoch, Zxid};

use super::*;
use crate::operators::backup::{SUPER_USER, allow_backups, exact_snapshot, json};
use crate::operators::http::{HttpResponse, request, try_request};

fn restore(members: &Members, at: usize, snapshot: &[u8]) -> HttpResponse {
    request(members.addr(at), "POST", "/commands/restore?ensemble=true", &[SUPER_USER], snapshot)
}

/// Returns `None` if the connection ends. A member that loses its role closes connections without a session.
fn survey(members: &Members, at: usize) -> Option<serde_json::Value> {
    try_request(members.addr(at), "GET", "/commands/survey", &[SUPER_USER], b"").as_ref().map(json)
}

/// Starts an ensemble that has `/saved`, an ephemeral znode and `/later`. Returns a snapshot from before
/// `/later`, and the session that owns the ephemeral znode.
fn start() -> (Members, Vec<u8>, Connected) {
    let members = Members::start(allow_backups);
    let follower = (members.leader() + 1) % 3;
    let (mut client, session) = members.client(follower);
    for (path, flags) in [("/saved", 0), ("/ephemeral", 1)] {
        assert_eq!(call(&mut client, &RawRequest::create(path, b"", flags)).err, 0);
    }
    let snapshot = exact_snapshot(members.addr(follower));
    assert_eq!(call(&mut client, &RawRequest::create("/later", b"", 0)).err, 0);
    (members, snapshot, session)
}

/// Checks that every member has the restored data, or that every member has the old data.
fn check(members: &Members, session: &Connected, is_restored: bool) {
    for at in 0..3 {
        let (mut client, _) = members.client(at);
        let found = ["/saved", "/ephemeral", "/later"].map(|path| exists(&mut client, path));
        assert_eq!(found, [true, !is_restored, !is_restored], "member {at}");
        let id = SessionId::from_raw(session.session);
        assert_eq!(RawClient::renew(members.addr(at), 10_000, id, &session.password).is_ok(), !is_restored);
        assert_eq!(survey(members, at).unwrap()["current_epoch"].as_u64().unwrap() > 1 << 16, is_restored);
    }
}

#[test]
fn restore_on_the_leader_reaches_all_members_including_one_that_was_down() {
    let (mut members, snapshot, session) = start();
    let leader = members.leader();
    let (follower, absent) = ((leader + 1) % 3, (leader + 2) % 3);
    assert_eq!(restore(&members, follower, &snapshot).status, 409);
    assert_eq!(survey(&members, follower).unwrap()["leader_id"], leader + 1);
    assert_eq!(
        request(members.addr(leader), "POST", "/commands/restore", &[SUPER_USER], &snapshot).status,
        500
    );
    assert_eq!(restore(&members, leader, &snapshot[..snapshot.len() / 2]).status, 500);
    check(&members, &session, false);

    members.stop(absent);
    let response = restore(&members, leader, &snapshot);
    assert_eq!(response.status, 200, "{}", response.text());
    assert_eq!(json(&response)["ephemerals_removed"], 1);
    // The member that was down gets the restored data from a server that did not run the restore.
    members.stop(leader);
    members.run(absent);
    members.client(absent);
    members.run(leader);
    check(&members, &session, true);
    (0..3).for_each(|at| members.stop(at));
    (0..3).for_each(|at| members.run(at));
    check(&members, &session, true);
}

#[test]
fn leader_that_restored_a_snapshot_is_reelected_even_if_other_servers_have_higher_ids() {
    let (mut members, snapshot, session) = start();
    // With equal data, the highest id would win.
    let highest = members.leader();
    members.stop(highest);
    let leader = members.leader();
    members.run(highest);
    for _ in 0..5 {
        (0..3).for_each(|at| drop(members.client(at)));
        let response = restore(&members, leader, &snapshot);
        assert_eq!(response.status, 200, "{}", response.text());
    }
    check(&members, &session, true);
}

/// Leaves a stopped member's directory as if it had crashed right after switching to the restored data.
fn switch_on_disk(dir: &Path, snapshot: &[u8], epoch: Epoch) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let mut tree = read_snapshot(snapshot, None, TreeOptions::default(), FieldLimit::default()).unwrap().tree;
    let options = zabra_storage::TimelineOptions {
        known_epoch: epoch,
        jitter: 0,
        time: zabra_types::WallTime::from_millis(0),
        replaced: None,
        keep_sessions: false,
    };
    let above = zabra_storage::begin_timeline(&mut tree, options).unwrap().epoch;
    tree.renumber(restored_zxid(epoch));
    let staged = StagedRestore::write(&disk, &DataDirs::new(dir, dir), &tree, SnapshotOptions::default());
    staged.unwrap().commit(above, "old", FieldLimit::default()).unwrap();
}

#[test]
fn restore_interrupted_by_a_crash_takes_effect_everywhere_or_nowhere() {
    for returns_first in [true, false] {
        let (mut members, snapshot, session) = start();
        let leader = members.leader();
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        others.into_iter().for_each(|at| members.stop(at));
        // The followers can commit the writes before the leader's own log has any of them.
        let is_settled =
            |survey: &serde_json::Value| survey["state"] == "looking" && survey["last_zxid"] != 0;
        let leaderless = eventually("the survey settles", || survey(&members, leader).filter(is_settled));
        let epoch = Zxid::from_raw(leaderless["last_zxid"].as_i64().unwrap()).epoch();
        assert!(leaderless["last_write_ms"].is_i64() && leaderless["leader_id"].is_null(), "{leaderless}");
        members.stop(leader);
        switch_on_disk(&members.configs[leader].storage.data_dir, &snapshot, epoch);
        let order =
            if returns_first { [leader, others[0], others[1]] } else { [others[0], others[1], leader] };
        members.run(order[0]);
        members.run(order[1]);
        members.client(order[1]);
        members.run(order[2]);
        check(&members, &session, returns_first);
    }
}
