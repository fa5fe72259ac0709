//! Two-voter ensembles in which an oracle (`oraclePath`) lets one server continue without the other.

use std::fs;

use zabra_testkit::{Ensemble, JvmOptions, ZooKeeperInstall};

use crate::members::TEST_TIMEOUT;
use crate::members::helpers::{connect, has, set_address, start, voters, wait_for_metric, wait_until, write};

fn pair() -> Ensemble {
    let mut ensemble = voters(2).create().unwrap();
    for member in ensemble.members_mut() {
        let file = member.server().home().join("oracle").display().to_string();
        member.server_mut().spec_mut().config.set("oraclePath", file);
    }
    ensemble
}

fn set_oracle(ensemble: &Ensemble, id: u8, word: &str) {
    fs::write(ensemble.server(id).home().join("oracle"), word).unwrap();
}

/// Tests two voters with a quorum oracle, where server 1 runs ZooKeeper. Each server in turn keeps serving
/// while the other is down.
#[test]
#[ignore = "needs ZooKeeper"]
fn mixed_ensemble_of_two_voters_with_a_quorum_oracle_survives_the_loss_of_either_voter() {
    let zookeeper = ZooKeeperInstall::require();
    let mut ensemble = pair();
    ensemble.member_mut(1).set_program(zookeeper.program(&JvmOptions::small()));
    set_oracle(&ensemble, 1, "0");
    set_oracle(&ensemble, 2, "1\n");
    start(&mut ensemble, &[2]);
    write(ensemble.server(2), "/0");
    start(&mut ensemble, &[1]);
    assert!(has(ensemble.server(1), "/0"));
    for (step, stays) in (1..).zip([1, 2]) {
        let goes = 3 - stays;
        set_oracle(&ensemble, goes, "0");
        set_oracle(&ensemble, stays, "1");
        ensemble.server_mut(goes).kill().unwrap();
        wait_for_metric(ensemble.server(stays), "server_state", "leader");
        write(ensemble.server(stays), &format!("/{step}"));
        if goes == 2 {
            start(&mut ensemble, &[goes]);
        }
        assert!((0..=step).all(|step| has(ensemble.server(2), &format!("/{step}"))));
    }
}

#[test]
fn last_running_voter_of_two_serves_clients_only_while_the_quorum_oracle_permits_it() {
    let mut ensemble = pair();
    // The oracle is not needed while both servers are up.
    start(&mut ensemble, &[1, 2]);
    write(ensemble.server(1), "/together");
    ensemble.server_mut(1).kill().unwrap();
    let server = ensemble.server(2);
    wait_until(server, "the server stops serving without the oracle file", |server| server.mode().is_none());
    wait_until(server, "the server logs the reason", |server| {
        server.log_tail(200).contains("cannot read oraclePath")
    });
    for (step, no) in ["0", "", "yes"].into_iter().enumerate() {
        set_oracle(&ensemble, 2, "1");
        write(server, &format!("/alone-{step}"));
        set_oracle(&ensemble, 2, no);
        wait_until(server, "the server stops serving", |server| server.mode().is_none());
    }
    start(&mut ensemble, &[1]);
    assert!(has(ensemble.server(1), "/together") && has(ensemble.server(1), "/alone-2"));
}

#[test]
fn leader_with_quorum_oracle_survives_voter_loss_and_removes_that_voter() {
    let mut ensemble = pair();
    for id in [1, 2] {
        let member = ensemble.member(id);
        let line = format!(
            "{};{}",
            member.address(member.quorum_port(), member.election_port()),
            member.server().addr()
        );
        set_address(&mut ensemble, id, &line);
        let config = &mut ensemble.server_mut(id).spec_mut().config;
        *config = config.clone().with_reconfig().with("skipACL", "yes");
    }
    set_oracle(&ensemble, 2, "1");
    start(&mut ensemble, &[2]);
    start(&mut ensemble, &[1]);
    let client = connect(ensemble.server(2), TEST_TIMEOUT);
    let epoch = || client.set("/", "").idempotent().wait().unwrap().mzxid >> 32;
    let before = epoch();
    ensemble.server_mut(1).kill().unwrap();
    assert_eq!(epoch(), before);
    client.reconfig().leaving("1").wait().unwrap();
    set_oracle(&ensemble, 2, "0");
    assert_eq!(epoch(), before);
}
