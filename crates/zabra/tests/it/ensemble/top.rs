//! Tests of `zabra top` against a running ensemble.

use std::time::Instant;

use zabra_testkit::{EnsembleSpec, Program, ServerSpec};

use super::*;

/// Returns the first frame for which `wanted` is true, and whether the command succeeded.
fn frame_where(server: &str, wanted: impl Fn(&Value) -> bool) -> (Value, bool) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let output = zabra(&["top", "--json", server]).output().unwrap();
        let frame: Value = serde_json::from_slice(&output.stdout).unwrap();
        if wanted(&frame) {
            return (frame, output.status.success());
        }
        assert!(Instant::now() < deadline, "{frame:#}");
        thread::sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "waits several seconds for samples and elections"]
fn top_shows_all_members_from_one_and_reports_their_loss() {
    let temp = TempDir::new().unwrap();
    let up = Up::create(&temp.path().join("ensemble"), &["--servers", "3"]);
    let state = up.wait_for(|state| count(state, "follower") == 2 && count(state, "leader") == 1);
    let [first, second, third] = servers(&state) else { panic!("{state}") };
    let (address, console) = (first["clients"].as_str().unwrap(), first["console"].as_str().unwrap());

    // The busiest client is connected to another member than the one that is asked.
    write(third, "/hot");
    let mut busy = client_of(third);
    for _ in 0..500 {
        assert_eq!(busy.call(&RawRequest::read(OpCode::GetData, "/hot", false)).unwrap().err, 0);
    }
    for server in [address, console] {
        let (frame, is_healthy) = frame_where(server, |frame| frame["paths"][0]["path"] == "/hot");
        assert!(is_healthy && frame["state"] == "serving" && frame["may_fail"] == 1, "{frame:#}");
        assert_eq!(frame["clients"][0]["server"], third["id"], "{frame:#}");
        assert_eq!(servers(&frame).len(), 3, "{frame:#}");
        for (shown, real) in servers(&frame).iter().zip(servers(&state)) {
            assert_eq!((&shown["id"], &shown["role"]), (&real["id"], &real["mode"]), "{frame:#}");
            assert!(shown["lag"].is_u64() && shown["incomplete"].is_null(), "{frame:#}");
        }
    }
    let text = stdout(&zabra(&["top", address]).output().unwrap());
    assert!(
        text.starts_with("SERVING: 3 of 3 voters are up; 1 can fail") && text.contains("  /hot"),
        "{text}"
    );

    kill("KILL", third["pid"].as_u64().unwrap());
    let (frame, is_healthy) =
        frame_where(address, |frame| frame["may_fail"] == 0 && frame["state"] == "serving");
    assert!(is_healthy && frame["servers"][2]["unreachable"] == "nobody listens", "{frame:#}");

    kill("KILL", second["pid"].as_u64().unwrap());
    let (frame, is_healthy) = frame_where(address, |frame| frame["state"] == "no-quorum");
    assert!(!is_healthy && servers(&frame).len() == 3, "{frame:#}");

    up.stop();
    let output = zabra(&["top", address]).output().unwrap();
    assert!(output.status.code() == Some(1) && stdout(&output).starts_with("UNREACHABLE"), "{output:?}");
}

#[test]
fn top_shows_each_member_once_if_the_member_list_has_no_client_ports() {
    let program = Program::Native(vec![crate::zabra_bin().into(), "server".into()]);
    let mut ensemble = EnsembleSpec::new(ServerSpec::new(program), 3).create().unwrap();
    let lines: Vec<_> =
        ensemble.members().map(|it| (it.id(), it.address(it.quorum_port(), it.election_port()))).collect();
    for member in ensemble.members_mut() {
        lines.iter().for_each(|(id, address)| member.set_address_of(*id, address));
    }
    ensemble.start().unwrap();
    let addresses = [3, 1, 2].map(|id| ensemble.server(id).addr().to_string()).join(",");
    let (frame, _) =
        frame_where(&addresses, |frame| count_with(frame, "lag") == 3 && count_with(frame, "votes") == 3);
    assert_eq!(servers(&frame).len(), 3, "{frame:#}");
    for (id, row) in (1..).zip(servers(&frame)) {
        assert!(row["id"] == id && row["address"] == ensemble.server(id).addr().to_string(), "{frame:#}");
    }
    let text = stdout(&zabra(&["top", &addresses]).output().unwrap());
    assert!(text.starts_with("SERVING: 3 of 3 voters are up") && !text.contains("--server"), "{text}");
}

/// Returns the number of servers in a frame that have a value for `field`.
fn count_with(frame: &Value, field: &str) -> usize {
    servers(frame).iter().filter(|server| !server[field].is_null()).count()
}
