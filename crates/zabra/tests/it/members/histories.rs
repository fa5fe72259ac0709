//! Replaced disks, returning old members, and `zabra ensemble histories`.
//!
//! Test tags: slow

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Output;

use serde_json::{Value, json};
use zabra_testkit::{Ensemble, ServerProcess, free_port};

use super::helpers::{connect, has, start, voters, wait_for_metric, wait_until, write};
use super::{SUPER_DIGEST_FLAG, TEST_TIMEOUT, output_text, zabra};

/// Creates voters that have an admin server and no super user, as by default.
pub(super) fn create(count: u8) -> Ensemble {
    let spec = voters(count).with("admin.enableServer", "true").with("admin.serverAddress", "127.0.0.1");
    let mut ensemble = spec.create().unwrap();
    for member in ensemble.members_mut() {
        member.server_mut().spec_mut().config.set("admin.serverPort", free_port().unwrap());
    }
    ensemble
}

pub(super) fn admin_address(server: &ServerProcess) -> String {
    let config = fs::read_to_string(server.home().join("zoo.cfg")).unwrap();
    format!("127.0.0.1:{}", config.lines().find_map(|line| line.strip_prefix("admin.serverPort=")).unwrap())
}

pub(super) fn kill(ensemble: &mut Ensemble, ids: &[u8]) {
    ids.iter().for_each(|id| ensemble.server_mut(*id).kill().unwrap());
}

pub(super) fn spawn(ensemble: &mut Ensemble, ids: &[u8]) {
    ids.iter().for_each(|id| ensemble.server_mut(*id).spawn().unwrap());
}

pub(super) fn empty_disk(server: &ServerProcess) {
    fs::remove_dir_all(server.data_dir().join("version-2")).unwrap();
}

/// Starts two of the three voters, so that both must log the write, and stops them again. The clean
/// shutdown of the first one records that the write was committed.
pub(super) fn write_on(ensemble: &mut Ensemble, ids: [u8; 2], path: &str) {
    start(ensemble, &ids);
    write(ensemble.server(ids[0]), path);
    ensemble.server_mut(ids[0]).stop().unwrap();
    kill(ensemble, &ids[1..]);
}

/// Lets all three voters hold the data once.
pub(super) fn found(ensemble: &mut Ensemble) {
    start(ensemble, &[1, 2, 3]);
    if !has(ensemble.server(1), "/first") {
        write(ensemble.server(1), "/first");
    }
    assert_znodes(ensemble, &[1, 2, 3], &["first"]);
    (1..=3).for_each(|id| ensemble.server_mut(id).stop().unwrap());
}

#[track_caller]
pub(super) fn assert_znodes(ensemble: &Ensemble, ids: &[u8], expected: &[&str]) {
    for id in ids {
        let client = connect(ensemble.server(*id), TEST_TIMEOUT);
        client.sync("/").wait().unwrap();
        let mut names = client.children("/").wait().unwrap();
        names.retain(|name| name != "zookeeper");
        names.sort();
        assert_eq!(names, expected, "server {id}");
    }
}

pub(super) fn status(address: &str) -> String {
    output_text(&zabra(&["status", address]).env_remove("ZABRA_AUTH").output().unwrap())
}

pub(super) fn wait_for_status(server: &ServerProcess, text: &str) {
    wait_until(server, text, |server| status(&server.addr().to_string()).contains(text));
}

fn http(server: &ServerProcess, line: &str, headers: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(admin_address(server)).unwrap(), String::new());
    stream.write_all(format!("{line} HTTP/1.0\r\n{headers}\r\n").as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

pub(super) fn histories(ensemble: &Ensemble, options: &[&str]) -> Output {
    let addresses: Vec<_> = ensemble.members().map(|member| member.server().addr().to_string()).collect();
    let mut command = zabra(&["ensemble", "histories", "-s", &addresses.join(",")]);
    if !has_super_user(ensemble.server(1)) {
        command.env_remove("ZABRA_AUTH");
    }
    command.args(options).output().unwrap()
}

fn has_super_user(server: &ServerProcess) -> bool {
    fs::read_to_string(server.home().join("zoo.cfg")).unwrap().contains("superDigest")
}

/// Keeps the history of member `id`, and then copies the znode `path` back from the other history's files.
fn keep_and_restore(ensemble: &Ensemble, id: u8, kept: &[&str], path: &str) {
    let output = histories(ensemble, &["--keep", &id.to_string(), "--yes", "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));
    assert_znodes(ensemble, &[1, 2, 3], kept);
    wait_until(ensemble.server(1), "the end of the conflict", |_| histories(ensemble, &[]).status.success());

    let outcome: Value = serde_json::from_slice(&output.stdout).unwrap();
    let (dir, address) = (outcome["old_files"][0]["directory"].as_str().unwrap(), ensemble.server(1).addr());
    let output =
        zabra(&["restore", dir, "--path", path, "--yes", "-s", &address.to_string()]).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
    assert!(has(ensemble.server(1), path));
}

/// Rebuilds the ensemble on servers 1 and 2, and starts server 3 with the old data, which is from `epoch`.
fn rebuild_without_server_3(ensemble: &mut Ensemble, epoch: u32) {
    (1..epoch).for_each(|_| found(ensemble));
    write_on(ensemble, [3, 2], "/old");
    for id in [1, 2] {
        if ensemble.server(id).data_dir().join("version-2").exists() {
            empty_disk(ensemble.server(id));
        }
    }
    start(ensemble, &[1, 2]);
    write(ensemble.server(1), "/new");
    spawn(ensemble, &[3]);
    wait_for_status(ensemble.server(3), "history differs from that of servers 1 and 2");
    [1, 2].into_iter().for_each(|id| wait_for_metric(ensemble.server(id), "3_history_conflict", 1));
    assert_eq!(ensemble.server(3).mode(), None);
    assert_znodes(ensemble, &[1, 2], &["new"]);
}

#[test]
fn returning_member_with_a_higher_epoch_stays_out_until_its_history_is_abandoned() {
    let mut ensemble = create(3);
    rebuild_without_server_3(&mut ensemble, 3);
    kill(&mut ensemble, &[1, 2]);
    start(&mut ensemble, &[1, 2]);
    wait_for_status(ensemble.server(1), "history differs from that of server 3");
    wait_for_status(ensemble.server(3), "history differs from that of servers 1 and 2");
    let text = status(&format!("http://{}", admin_address(ensemble.server(1))));
    assert!(text.contains("zabra ensemble histories") && text.contains("unhealthy"), "{text}");
    let text = [1, 2].map(|id| status(&ensemble.server(id).addr().to_string())).concat();
    assert!(!text.contains("never joined"), "{text}");
    assert!(http(ensemble.server(3), "GET /metrics", "").contains("\nhistory_conflict{key=\"1\"} 1"));

    // This session is the serving side's last transaction, but changes no znode.
    let (_, stat) = connect(ensemble.server(1), TEST_TIMEOUT).get("/new").wait().unwrap();
    let output = histories(&ensemble, &["--json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(report["conflicts"], json!([{ "server": 3, "differs_from": [1, 2], "common_zxid": null }]));
    let [new, old] = [0, 2].map(|at| &report["servers"][at]);
    assert!(old["nodes"].as_u64() > new["nodes"].as_u64() && old["last_change_ms"].is_i64(), "{report}");
    assert_eq!(new["last_change_ms"], stat.mtime);
    keep_and_restore(&ensemble, 1, &["new"], "/old");
}

#[test]
fn survivor_of_an_emptied_majority_can_be_kept() {
    let mut ensemble = create(3);
    rebuild_without_server_3(&mut ensemble, 1);
    keep_and_restore(&ensemble, 3, &["old"], "/new");
}

#[test]
fn super_user_keeps_a_history_without_the_admin_server() {
    let (key, digest) = SUPER_DIGEST_FLAG.trim_start_matches("-Dzookeeper.").split_once('=').unwrap();
    let mut ensemble = voters(3).with(key, digest).create().unwrap();
    rebuild_without_server_3(&mut ensemble, 2);
    keep_and_restore(&ensemble, 3, &["first", "old"], "/new");
}

#[test]
fn history_is_not_abandoned_without_authorization_and_confirmation() {
    let mut ensemble = create(3);
    rebuild_without_server_3(&mut ensemble, 1);
    let (local, proxied) = ("Authorization: ip\r\n", "Authorization: digest x:y\r\nX-Real-IP: 192.0.2.1\r\n");
    let (abandon, backup) =
        ("POST /commands/abandon_history?last_zxid=0x1", "GET /commands/backup_conflicting");
    for (id, line, headers, code) in [
        (3, abandon, "", "401"),
        (3, backup, "", "401"),
        (3, abandon, proxied, "403"),
        (3, backup, proxied, "403"),
        (3, abandon, local, "409"),
        (1, backup, local, "409"),
        (3, "GET /commands/backup", local, "503"),
    ] {
        let response = http(ensemble.server(id), line, headers);
        assert_eq!(response.split(' ').nth(1), Some(code), "{line}: {response}");
    }
    for options in [&["--keep", "1"][..], &["--keep", "3"], &["--keep", "9", "--yes"]] {
        let output = histories(&ensemble, options);
        assert!(
            !output.status.success() && output_text(&output).contains("nothing was changed"),
            "{output:?}"
        );
    }
    wait_for_status(ensemble.server(3), "history differs");
    assert_znodes(&ensemble, &[1, 2], &["new"]);
}

#[test]
fn data_directory_of_another_ensemble_is_not_mixed_in() {
    let (mut ensemble, mut other) = (create(3), create(3));
    ["/a", "/b", "/foreign"].into_iter().for_each(|path| write_on(&mut other, [3, 2], path));
    found(&mut ensemble);
    empty_disk(ensemble.server(3));
    let [from, to] = [&other, &ensemble].map(|it| it.server(3).data_dir().join("version-2"));
    zabra_system::file::rename(from, to).unwrap();
    spawn(&mut ensemble, &[1, 3]);
    wait_for_status(ensemble.server(1), "history differs from that of server 3");
    assert_eq!(ensemble.leader(), None);
    start(&mut ensemble, &[2]);
    assert_znodes(&ensemble, &[1, 2], &["first"]);
    assert_eq!(ensemble.server(3).mode(), None);
    wait_for_status(ensemble.server(1), "history differs from that of server 3");
    keep_and_restore(&ensemble, 1, &["first"], "/foreign");
}

#[test]
fn members_of_two_serving_ensembles_are_not_reported_as_one_history() {
    let (mut first, mut second) = (create(2), create(3));
    start(&mut first, &[1, 2]);
    start(&mut second, &[2, 3]);
    // With equal data, the highest id leads.
    let leaders = format!("{},{}", first.server(2).addr(), second.server(3).addr());
    for options in [&[][..], &["--keep", "2", "--yes"]] {
        let mut command = zabra(&["ensemble", "histories", "-s", &leaders]);
        let output = command.args(options).env_remove("ZABRA_AUTH").output().unwrap();
        let text = output_text(&output);
        assert!(output.status.code() == Some(1) && text.contains("servers 2 and 3 lead separate"), "{text}");
    }
    let output = zabra(&["status", &leaders]).output().unwrap();
    assert!(output.status.success(), "the ensembles are unrelated: {}", output_text(&output));
}

#[test]
fn status_fails_if_a_leader_lists_another_leader_as_its_member() {
    let mut ensemble = create(3);
    let config = &mut ensemble.server_mut(1).spec_mut().config;
    config.set("standaloneEnabled", false);
    ["server.2", "server.3"].into_iter().for_each(|key| config.remove(key));
    start(&mut ensemble, &[2, 3]);
    start(&mut ensemble, &[1]);
    let [one, three] = [1, 3].map(|id| ensemble.server(id).addr());
    let output = zabra(&["status", &format!("{one},{three}")]).env_remove("ZABRA_AUTH").output().unwrap();
    let text = output_text(&output);
    assert!(output.status.code() == Some(1) && text.contains("lead separate ensembles"), "{text}");
    let twice = format!("{three},localhost:{}", three.port());
    let output = zabra(&["status", &twice]).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn lone_member_names_the_voters_that_it_cannot_reach() {
    let mut ensemble = create(3);
    spawn(&mut ensemble, &[1]);
    wait_for_status(ensemble.server(1), "no leader, because it cannot reach servers 2 and 3");
    wait_for_status(ensemble.server(1), "lost for good, stop this server and run zabra ensemble recover");
}

#[test]
fn single_voter_grows_by_editing_the_configuration() {
    let mut ensemble = create(3);
    let config = &mut ensemble.server_mut(1).spec_mut().config;
    config.set("standaloneEnabled", false);
    let listed = config.clone();
    ["server.2", "server.3"].into_iter().for_each(|key| config.remove(key));
    start(&mut ensemble, &[1]);
    write(ensemble.server(1), "/x");
    kill(&mut ensemble, &[1]);
    ensemble.server_mut(1).spec_mut().config = listed;
    start(&mut ensemble, &[1, 2]);
    start(&mut ensemble, &[3]);
    assert_znodes(&ensemble, &[1, 2, 3], &["x"]);
    kill(&mut ensemble, &[1]);
    ensemble.wait_leader().unwrap();
    assert_znodes(&ensemble, &[2, 3], &["x"]);
}

#[test]
fn one_of_three_histories_is_kept_although_there_is_no_leader() {
    let mut ensemble = create(3);
    for id in 1..=3 {
        let mut other = create(3);
        write_on(&mut other, [1, 2], &format!("/from-{id}"));
        let [from, to] = [other.server(1), ensemble.server(id)].map(|it| it.data_dir().join("version-2"));
        zabra_system::file::rename(from, to).unwrap();
    }
    spawn(&mut ensemble, &[1, 2, 3]);
    wait_for_status(ensemble.server(1), "history differs from that of servers 2 and 3");
    keep_and_restore(&ensemble, 1, &["from-1"], "/from-2");
}

/// Leaves all servers stopped, server 2 empty, and `/x` only on server 1.
fn lose_one_of_two_copies(ensemble: &mut Ensemble) {
    found(ensemble);
    write_on(ensemble, [1, 2], "/x");
    empty_disk(ensemble.server(2));
}

fn assert_election_waits_for_server_1(ensemble: &mut Ensemble, empty: u8) {
    spawn(ensemble, &[empty, 3]);
    for id in [empty, 3] {
        wait_for_status(
            ensemble.server(id),
            "Start server 1. If that data is lost too, run zabra ensemble histories --accept-loss.",
        );
    }
    assert!(http(ensemble.server(3), "GET /metrics", "").contains("\nvoter_awaited{key=\"1\"} 1"));
    assert_eq!(ensemble.leader(), None);
    start(ensemble, &[1]);
    assert_znodes(ensemble, &[1, empty, 3], &["first", "x"]);
}

#[test]
fn emptied_voter_does_not_elect_a_member_that_lacks_a_write() {
    let mut ensemble = create(3);
    lose_one_of_two_copies(&mut ensemble);
    assert_election_waits_for_server_1(&mut ensemble, 2);
}

#[test]
fn replacement_with_a_new_id_does_not_elect_a_member_that_lacks_a_write() {
    let mut ensemble = create(4);
    ensemble.members_mut().for_each(|member| member.server_mut().spec_mut().config.remove("server.4"));
    lose_one_of_two_copies(&mut ensemble);
    let new = ensemble.member(4);
    let address = new.address(new.quorum_port(), new.election_port());
    for member in ensemble.members_mut() {
        member.server_mut().spec_mut().config.remove("server.2");
        member.set_address_of(4, &address);
    }
    assert_election_waits_for_server_1(&mut ensemble, 4);
}

#[test]
fn empty_members_vote_setting_elects_without_the_missing_voter() {
    let mut ensemble = create(3);
    lose_one_of_two_copies(&mut ensemble);
    ensemble.server_mut(2).spec_mut().config.set("election.emptyMembersVote", true);
    start(&mut ensemble, &[2, 3]);
    assert_znodes(&ensemble, &[2, 3], &["first"]);

    spawn(&mut ensemble, &[1]);
    wait_for_status(ensemble.server(1), "history differs from that of servers 2 and 3");
    let text = output_text(&histories(&ensemble, &[]));
    assert!(text.contains("Server 1 diverged from servers 2 and 3 after zxid 0x"), "{text}");
}

#[test]
fn voter_that_has_never_joined_is_reported_until_it_joins() {
    let mut ensemble = create(3);
    start(&mut ensemble, &[1, 2]);
    let leader = ensemble.wait_leader().unwrap();
    write(ensemble.server(leader), "/x");
    wait_for_status(ensemble.server(leader), "Server 3 is a voter, but has never joined");
    wait_for_metric(ensemble.server(leader), "3_voter_never_joined", 1);
    start(&mut ensemble, &[3]);
    wait_for_metric(ensemble.server(leader), "3_voter_never_joined", 0);
}
