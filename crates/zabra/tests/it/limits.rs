//! `zabra limit` and `zabra close-session`, with the Rust client.

use std::net::SocketAddr;
use std::process::{Command, Output};

use serde_json::Value;
use zabra_client::Client;
use zabra_testkit::{EnsembleSpec, Program, RawClient, RawRequest, ServerSpec};

fn spec() -> ServerSpec {
    ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]))
        .with("DigestAuthenticationProvider.superDigest", "super:lK75jTNcA+U9vtVEw5vB51mj/w4=")
        .with("audit.enable", "true")
}

fn zabra(server: SocketAddr, password: &str, words: &str) -> Output {
    let mut command = Command::new(crate::zabra_bin());
    command.args(words.split(' ')).env("ZABRA_SERVER", server.to_string());
    command.env("ZABRA_AUTH", format!("digest:super:{password}")).output().unwrap()
}

#[track_caller]
fn succeed(server: SocketAddr, words: &str) -> String {
    let output = zabra(server, "secret", words);
    assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn only_the_super_user_sets_and_removes_a_temporary_rule_and_is_audited() {
    let server = spec().start().unwrap();
    let (addr, set) = (server.addr(), "limit set none address=127.0.0.1 ephemerals=0");
    let mut zk = RawClient::connect(addr, 10_000).unwrap().0;
    let mut creates = || zk.call(&RawRequest::create("/e", b"", 3)).unwrap().err == 0;
    assert!(!zabra(addr, "wrong", set).status.success() && creates());
    assert!(succeed(addr, set).contains("address=127.0.0.1/32 ephemerals=0"));
    assert!(!creates());
    let log = server.log_tail(50);
    assert!(log.lines().any(|line| line.contains("a limit rule refused") && line.contains("none")), "{log}");
    let listed: Value = serde_json::from_str(&succeed(addr, "limit list --json")).unwrap();
    assert_eq!(listed["servers"][0]["limits"][0]["connections"], 1);
    assert_eq!(succeed(addr, "limit remove none"), "No limit rules.\n");
    assert!(creates());
    assert!(!zabra(addr, "secret", "limit remove none").status.success());
    assert!(server.log_tail(50).contains("operation=removeLimit\ttarget=none\tresult=success"));
}

#[test]
fn any_ensemble_member_closes_the_session_of_any_other() {
    let ensemble = EnsembleSpec::new(spec(), 3).start().unwrap();
    for (home, asked) in [(1, 2), (2, 3), (3, 1)] {
        let (home, asked) = (ensemble.server(home).addr(), ensemble.server(asked).addr());
        let (mut victim, connected) = RawClient::connect(home, 20_000).unwrap();
        assert_eq!(victim.call(&RawRequest::create("/lock", b"", 1)).unwrap().err, 0);
        // The reply to this write shows that the asked member knows the session.
        let mut witness = RawClient::connect(asked, 20_000).unwrap().0;
        assert_ne!(witness.call(&RawRequest::create("/lock", b"", 1)).unwrap().err, 0);
        let close = format!("close-session {:#x}", connected.session);
        succeed(asked, &close);
        assert!(victim.call(&RawRequest::delete("/lock", -1)).is_err());
        assert!(!zabra(asked, "secret", &close).status.success(), "the session no longer exists");
    }
}

#[tokio::test]
#[ignore = "lasts for ten session timeouts"]
async fn delayed_client_keeps_its_order_and_its_session_through_ten_timeouts() {
    let spec = spec().with("tickTime", "100").with("limit.slow", "rate=1");
    let server = spec.start().unwrap();
    let builder = Client::builder().session_timeout(std::time::Duration::from_millis(800));
    let client = builder.connect(&server.addr().to_string()).await.unwrap();
    client.create("/e", b"").ephemeral().await.unwrap();
    // Each of these writes waits for a quarter of the timeout.
    let writes: Vec<_> = (0..44).map(|version| client.set("/e", b"x").version(version).send()).collect();
    for (version, write) in (1..).zip(writes) {
        assert_eq!(write.await.unwrap().version, version);
    }
    assert!(!server.log_tail(200).contains("a session expired"));
}

#[test]
fn frozen_client_with_delayed_requests_loses_its_lock() {
    let server = spec().with("tickTime", "100").with("limit.slow", "path=/lock rate=1").start().unwrap();
    let mut frozen = RawClient::connect(server.addr(), 2000).unwrap().0;
    let (lock, write) = (RawRequest::create("/lock", b"", 1), RawRequest::set_data("/lock", Some(b""), -1));
    // At two requests per second, these would keep the session alive for eight minutes.
    frozen.send_all((1..1000).map(|xid| (xid, if xid == 1 { &lock } else { &write }))).unwrap();
    let begun = std::time::Instant::now();
    while !server.log_tail(50).contains("a session expired") {
        assert!(begun.elapsed().as_secs() < 40, "the session is still alive");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}

#[test]
#[ignore = "needs root to mount a small file system"]
fn fast_writer_on_a_small_disk_is_refused_before_the_disk_is_full() {
    let dir = tempfile::TempDir::new().unwrap();
    let (dir, mount) = (dir.path().to_str().unwrap(), r#"mount -t tmpfs -o size=16m log "$0" && exec "$@""#);
    let mut command = ["unshare", "--mount", "sh", "-c", mount, dir].map(Into::into).to_vec();
    command.extend([crate::zabra_bin().into(), "server".into()]);
    let spec = ServerSpec::new(Program::Native(command)).with("dataLogDir", dir);
    let server = spec.with("diskReserveBytes", "6000000").start().unwrap();
    let mut zk = RawClient::connect(server.addr(), 10_000).unwrap().0;
    let data = vec![7; 200_000];
    let refused = (0..100).find(|_| zk.call(&RawRequest::create("/n", &data, 2)).unwrap().err != 0);
    assert!(refused.is_some_and(|written| written > 20), "{refused:?}");
}

#[test]
fn list_or_pattern_in_a_rule_is_refused_unless_it_is_escaped() {
    let server = spec().start().unwrap();
    for selector in [
        "path=/jobs/*",
        "path=/a,/b",
        "identity=sasl:a,sasl:b",
        "identity=digest:a,b",
        "identity=sasl:*",
        "identity=x509:CN=a,x509:CN=b",
    ] {
        let output = zabra(server.addr(), "secret", &format!("limit set a {selector} rate=1"));
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("without wildcards"),
            "{selector}: {output:?}"
        );
    }
    for selector in ["path=/jobs/%2A", "identity=sasl:a%2Cb", "identity=x509:CN=*.example.com,O=Example"] {
        assert!(succeed(server.addr(), &format!("limit set a {selector} rate=1")).contains(selector));
    }
}

#[test]
fn sizes_may_have_a_unit_in_the_settings_that_only_zabra_has() {
    let spec = spec().with("archive.keepLogBytes", "1G").with("admin.restore.maxBytes", "2GiB");
    let server =
        spec.with("diskReserveBytes", "1000000T").with("largeRequestMaxBytes", "4M").start().unwrap();
    assert!(succeed(server.addr(), "limit list").contains("its disk is nearly full"));
    assert!(server.log_tail(50).contains("write 4194304"), "{}", server.log_tail(50));
}
