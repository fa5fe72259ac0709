//! Tests of archiving with a wrong clock, and with long intervals.

use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use zabra_testkit::{EnsembleSpec, Program, RawClient, RawRequest, ServerProcess};

use super::{archiving_server, file_url, metric, succeed, wait_for_metric, wait_until_archived, zabra};

fn write(server: &ServerProcess) {
    let (mut client, _) = RawClient::connect(server.addr(), 30_000).unwrap();
    assert_eq!(client.call(&RawRequest::create("/n", b"", 2)).unwrap().err, 0);
}

#[test]
#[ignore = "needs faketime"]
fn clock_that_is_far_ahead_neither_expires_the_history_nor_stops_base_snapshots() {
    // The faketime command would run the server as its child, out of reach of the harness's signals.
    let library =
        succeed(std::process::Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"]));
    let dir = TempDir::new().unwrap();
    let url = file_url(dir.path());
    let mut server = archiving_server(&url).create().unwrap();
    let bases = || {
        let info = succeed(&mut zabra(&["archive", "info", "--json", &url]));
        serde_json::from_str::<Value>(&info).unwrap()["timelines"][0]["bases"].as_array().unwrap().len()
    };
    for (count, days) in (1..).zip([0, 1, 400, 2]) {
        let variables = [
            format!("LD_PRELOAD={}", library.trim()),
            format!("FAKETIME=+{days}d"),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        ];
        let words = ["env".into()].into_iter().chain(variables.map(Into::into));
        server.spec_mut().program =
            Program::Native(words.chain([crate::zabra_bin().into(), "server".into()]).collect());
        server.start().unwrap();
        wait_for_metric(&server, "archive_base_age_ms", |age| age >= 0);
        write(&server);
        wait_for_metric(&server, "archive_bases", |bases| bases > 0);
        wait_until_archived(&server);
        server.stop().unwrap();
        assert_eq!(bases(), count, "on day {days}");
    }
}

#[test]
fn leader_of_an_ensemble_keeps_archiving_if_the_interval_exceeds_the_takeover_time() {
    let dir = TempDir::new().unwrap();
    let spec = archiving_server(&file_url(dir.path()))
        .with("archive.interval", "1h")
        .with("archive.takeover", "200ms");
    let ensemble = EnsembleSpec::new(spec, 3).start().unwrap();
    let leader = ensemble.wait_leader().unwrap();
    wait_for_metric(ensemble.server(leader), "archive_base_age_ms", |age| age >= 0);
    write(ensemble.server(leader));
    wait_for_metric(ensemble.server(leader), "archive_pieces", |pieces| pieces > 1);
    write(ensemble.server(leader));
    std::thread::sleep(Duration::from_secs(1));
    for member in ensemble.members().filter(|member| member.id() != leader) {
        assert_eq!(metric(member.server(), "archive_pieces"), Some(0));
    }
}
