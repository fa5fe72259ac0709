//! The size of a namespace: across restarts, under a memory limit, and in restores and imports.
//!
//! Test tags: slow

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use zabra_proto::OpCode;
use zabra_testkit::{Body, MultiBuilder, RawRequest, ServerProcess, eventually};

use super::rig::{
    EPHEMERAL, FULL, NO_AUTH, NO_NODE, PAY, SHOP, SUPER, Team, assert_has, create_pay, ensemble, identity,
    listed, spec, zabra, zabra_as,
};

/// Fills the namespace `pay`, which has room for 60 znodes, and returns its description.
fn fill(server: &ServerProcess) -> Value {
    create_pay(server.addr(), "--znodes 60 --bytes 1M");
    let mut team = Team::connect(server.addr(), PAY);
    assert_eq!(team.err(&RawRequest::create("/pay/lock", b"", EPHEMERAL)), 0);
    (0..58).for_each(|index| assert_eq!(team.create(&format!("/pay/{index}"), b"data"), 0));
    let namespace = listed(server.addr(), "pay");
    assert_eq!(namespace["znodes"], 60);
    namespace
}

fn assert_still_full(server: &ServerProcess, before: &Value) {
    let mut team = Team::connect(server.addr(), PAY);
    assert_eq!(team.get("/pay/57"), 0);
    let after = listed(server.addr(), "pay");
    for key in ["path", "members", "readers", "znodes", "znodesMax", "bytes", "bytesMax"] {
        assert_eq!(after[key], before[key], "{key}");
    }
    assert_eq!(
        [team.create("/pay/more", b""), Team::connect(server.addr(), SHOP).get("/pay/0")],
        [FULL, NO_AUTH]
    );
}

#[test]
fn namespace_and_its_size_survive_a_restart_from_a_snapshot() {
    let mut server = spec().with("snapCount", "10").start().unwrap();
    let before = fill(&server);
    eventually("a snapshot has the namespace", || {
        let files =
            fs::read_dir(server.data_dir().join("version-2")).unwrap().map(|entry| entry.unwrap().path());
        let mut snapshots = files.filter(|path| path.file_stem().is_some_and(|stem| stem == "snapshot"));
        snapshots.any(|path| fs::read(path).is_ok_and(|bytes| bytes.windows(7).any(|it| it == b"/pay/0\0")))
    });
    server.restart().unwrap();
    assert_still_full(&server, &before);
}

#[test]
fn namespace_and_its_size_survive_the_death_of_an_ensembles_leader() {
    let (mut ensemble, [leader, one, other]) = ensemble(spec());
    let before = fill(ensemble.server(one));
    ensemble.server_mut(leader).kill().unwrap();
    eventually("the others have a leader", || {
        let mut modes = [one, other].map(|id| ensemble.server(id).mode().unwrap_or_default());
        modes.sort();
        modes == ["follower", "leader"]
    });
    for id in [one, other] {
        assert_still_full(ensemble.server(id), &before);
    }
    // A change needs no more than a quorum, and says who is missing.
    let missing = format!("Server {leader} has not answered");
    assert_has(
        &zabra(ensemble.server(one).addr(), "namespace set pay --znodes 61").unwrap(),
        &["60 of 61", &missing],
    );
    assert_has(
        &zabra(ensemble.server(one).addr(), "namespace create shop").unwrap_err(),
        &[&format!("server {leader}")],
    );
    assert_eq!(Team::connect(ensemble.server(other).addr(), PAY).create("/pay/more", b""), 0);
}

#[test]
fn team_that_fills_its_namespace_does_not_disturb_another() {
    let server = spec().with("memoryLimitBytes", "96M").start().unwrap();
    create_pay(server.addr(), "--bytes 4M");
    zabra(server.addr(), &format!("namespace create shop --member {} --bytes 4M", identity(SHOP))).unwrap();
    let (mut pay, mut shop) = (Team::connect(server.addr(), PAY), Team::connect(server.addr(), SHOP));
    // Each kind of request asks for more than the server's memory limit in all.
    let long_name = |round: usize| format!("/pay/{round}{}", "n".repeat(500_000));
    for round in 0..200 {
        assert_eq!(pay.create(&long_name(round), b""), if round < 8 { 0 } else { FULL }, "{round}");
        assert_eq!(shop.create(&format!("/shop/a{round}"), &[7; 1000]), 0);
    }
    (0..8).for_each(|round| assert_eq!(pay.err(&RawRequest::delete(&long_name(round), -1)), 0));
    for round in 0..120 {
        let mut multi = MultiBuilder::new();
        for index in 0..100 {
            multi.push(&RawRequest::create(&format!("/pay/{round}-{index}"), &[7; 9000], 0));
        }
        let Body::Results(results) = pay.raw.call(&multi.finish(OpCode::Multi)).unwrap().body else {
            panic!()
        };
        assert_eq!(results.iter().any(|result| result.err == FULL), round >= 4, "{round}");
        assert_eq!(shop.create(&format!("/shop/b{round}"), &[7; 1000]), 0);
    }
    let namespace = listed(server.addr(), "pay");
    assert_eq!([&namespace["znodes"], &namespace["refusedSize"]], [401, 192 + 116]);
    assert_eq!(listed(server.addr(), "shop")["refusedSize"], 0);
}

#[test]
fn restore_and_import_of_one_team_fit_its_namespace_or_write_nothing() {
    let (server, dir) = (spec().start().unwrap(), TempDir::new().unwrap());
    let address = server.addr();
    let [backup, export] = ["zk.backup", "pay.json"].map(|name| dir.path().join(name).display().to_string());
    let shell = |login: &str, words: &str| zabra(address, &format!("shell --auth digest:{login} {words}"));
    create_pay(address, "");
    let mut team = Team::connect(address, PAY);
    assert_eq!([team.create("/pay/a", &[1; 1000]), team.create("/pay/z", b"")], [0; 2]);
    shell(PAY, "create /pay/private x auth::cdrwa").unwrap();
    let needed = listed(address, "pay")["bytes"].as_u64().unwrap();
    zabra(address, &format!("backup {backup}")).unwrap();
    shell(PAY, &format!("export /pay {export}")).unwrap();

    // The restore fits only if it shrinks /pay/z before it enlarges /pay/a.
    assert_eq!(team.err(&RawRequest::set_data("/pay/a", Some(b""), -1)), 0);
    assert_eq!(team.err(&RawRequest::set_data("/pay/z", Some(&[1; 900]), -1)), 0);
    assert_eq!(team.err(&RawRequest::delete("/pay/private", -1)), 0);
    assert_eq!([team.create("/pay/later", b""), team.create("/shop", b"")], [0; 2]);
    zabra(address, &format!("namespace set pay --bytes {}", needed - 1)).unwrap();
    let (before, restore) =
        (listed(address, "pay"), format!("restore {backup} --path /pay --yes --accept-exposure"));
    let advice = format!("zabra namespace set pay --bytes {needed}`");
    for options in ["", " --force", " --dry-run"] {
        assert_has(
            &zabra(address, &format!("{restore}{options}")).unwrap_err(),
            &["nothing was changed", &advice],
        );
    }
    let import = format!("import --overwrite --accept-exposure {export}");
    assert_has(
        &shell(SUPER, &import).unwrap_err(),
        &["nothing was imported", "the namespace pay would need"],
    );
    assert_eq!(listed(address, "pay"), before);

    zabra(address, &format!("namespace set pay --bytes {needed} --znodes 5")).unwrap();
    assert_has(&zabra(address, &restore).unwrap(), &["1 created, 2 changed, 1 deleted"]);
    assert_eq!(listed(address, "pay")["bytes"], needed);
    assert_eq!([team.get("/pay/private"), team.get("/pay/later"), team.get("/shop")], [0, NO_NODE, 0]);

    // A member cannot learn the limit.
    assert_eq!(team.err(&RawRequest::delete("/pay/a", -1)), 0);
    zabra(address, "namespace set pay --bytes 500").unwrap();
    assert_has(&zabra_as(PAY, &address.to_string(), &restore).unwrap_err(), &["size of a namespace"]);
    assert_has(&shell(PAY, &import).unwrap_err(), &["namespace is full"]);
}
