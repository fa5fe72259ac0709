//! Members with different values of `jute.maxbuffer`.

use zabra_types::KeeperError;

use super::*;

const SMALL: u32 = 10_000;
const LARGE: u32 = 1_000_000;

fn set_limit(config: &mut Config, limit: u32) {
    (config.requests.packet_max, config.requests.extra_size) = (limit, limit);
}

/// Starts members with the limit `others`, and stops a follower, which will restart with the limit `own`. Returns the
/// indexes of the leader and of that follower.
fn with_stopped_follower(others: u32, own: u32, by_snapshot: bool) -> (Members, usize, usize) {
    let mut members = Members::start(|config| {
        set_limit(config, others);
        config.quorum.force_snapshot_sync = by_snapshot;
    });
    let leader = members.leader();
    let follower = (leader + 1) % 3;
    members.stop(follower);
    set_limit(&mut members.configs[follower], own);
    (members, leader, follower)
}

#[test]
fn follower_with_a_smaller_limit_receives_large_znodes() {
    for by_snapshot in [false, true] {
        let (mut members, leader, follower) = with_stopped_follower(LARGE, SMALL, by_snapshot);
        let (mut writer, _) = members.client(leader);
        assert_eq!(call(&mut writer, &RawRequest::create("/missed", &vec![1; 100_000], 0)).err, 0);
        members.run(follower);
        let (mut reader, _) = members.client(follower);
        assert_eq!(call(&mut writer, &RawRequest::create("/live", &vec![2; 100_000], 0)).err, 0);
        assert!(exists(&mut reader, "/missed") && exists(&mut reader, "/live"));
    }
}

#[test]
fn leader_with_a_smaller_limit_rejects_a_large_request_and_keeps_its_follower() {
    let (mut members, _, follower) = with_stopped_follower(SMALL, LARGE, false);
    members.run(follower);
    let (mut client, _) = members.client(follower);
    let reply = call(&mut client, &RawRequest::create("/large", &vec![1; 100_000], 0));
    assert_eq!(reply.err, KeeperError::MarshallingError.code());
    assert_eq!(call(&mut client, &RawRequest::create("/small", b"", 0)).err, 0);
}
