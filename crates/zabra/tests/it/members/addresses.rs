//! Tests of members with several addresses (`multiAddress.enabled`).

use std::net::{TcpListener, TcpStream};

use zabra_testkit::{JvmOptions, ZooKeeperInstall, free_port};

use crate::members::helpers::{has, set_address, start, voters, wait_for_metric, wait_until, write};

/// Returns the address part of a multi-address `server.N` line: the member's quorum and election ports on
/// each of `hosts`, separated by `|`.
fn line(hosts: [&str; 2], member: &zabra_testkit::Member) -> String {
    hosts.map(|host| format!("{host}:{}:{}", member.quorum_port(), member.election_port())).join("|")
}

#[test]
#[ignore = "needs ZooKeeper"]
fn mixed_ensemble_works_when_each_server_has_two_addresses() {
    let zookeeper = ZooKeeperInstall::require();
    let spec = voters(3).with_property("zookeeper.multiAddress.enabled", "true");
    let mut ensemble = spec.with("multiAddress.reachabilityCheckEnabled", "false").create().unwrap();
    for id in 1..=3 {
        let line = line(["127.0.0.1", "127.0.0.2"], ensemble.member(id));
        set_address(&mut ensemble, id, &line);
    }
    ensemble.member_mut(2).set_program(zookeeper.program(&JvmOptions::small()));
    start(&mut ensemble, &[2, 3]);
    write(ensemble.server(2), "/under-ours");
    ensemble.server_mut(3).kill().unwrap();
    start(&mut ensemble, &[1]);
    wait_for_metric(ensemble.server(2), "server_state", "leader");
    assert!(has(ensemble.server(1), "/under-ours"));
}

#[test]
fn multi_address_server_starts_with_one_port_busy_and_binds_it_later() {
    let mut ensemble =
        voters(2).with("multiAddress.enabled", "true").with("electionPortBindRetry", "1").create().unwrap();
    for id in [1, 2] {
        // Nothing listens at the first address that the peer is given.
        let known = line(["127.0.0.2", "127.0.0.1"], ensemble.member(id));
        ensemble.member_mut(3 - id).set_address_of(id, &known);
    }
    // Server 2 cannot bind its second address, because the port is in use.
    let (member, port) = (ensemble.member(2), free_port().unwrap());
    let own = member.address(member.quorum_port(), member.election_port());
    ensemble.member_mut(2).set_address_of(2, &format!("{own}|127.0.0.3:{port}:{}", free_port().unwrap()));
    let taken = TcpListener::bind(("127.0.0.3", port)).unwrap();
    start(&mut ensemble, &[1, 2]);
    write(ensemble.server(1), "/one-is-enough");
    drop(taken);
    wait_until(ensemble.server(2), "it listens", |_| TcpStream::connect(("127.0.0.3", port)).is_ok());
}
