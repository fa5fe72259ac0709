//! Regression tests for published ZooKeeper vulnerabilities. More are in other modules; run
//! `git grep CVE- crates` to find them.

use std::process::Command;
use std::time::Duration;

use zabra_proto::{AclEntry, OpCode};
use zabra_testkit::{Body, RawClient, RawRequest, ServerProcess, ServerSpec, Shape, four_letter};
use zabra_types::Perms;

use crate::secure::test_ca::TestCa;
use crate::secure::zabra_program;

fn connect(server: &ServerProcess) -> RawClient {
    RawClient::connect(server.addr(), 40_000).unwrap().0
}

/// Creates a znode owned by another user, and grants the permissions `world_perms` to `world:anyone`.
fn create(server: &ServerProcess, path: &str, world_perms: Perms) {
    let acl = [(Perms::ALL, "digest", "ann:hash"), (world_perms, "world", "anyone")]
        .map(|(perms, scheme, id)| AclEntry { perms, scheme: Some(scheme.into()), id: Some(id.into()) });
    let request = RawRequest::create_with(OpCode::Create, path, Some(b""), Some(&acl), 0, 0);
    assert_eq!(connect(server).call(&request).unwrap().err, 0);
}

/// CVE-2026-24308: clients logged their configuration values.
#[test]
#[ignore = "needs openssl"]
fn client_does_not_log_passwords() {
    let ca = TestCa::new();
    let server = ca.serve(zabra_program(), |spec| spec);
    let file =
        ca.write("client.cfg", "zookeeper.ssl.keyStore.password=hunter2\nssl.keyStore.password=hunter2\n");
    let done = Command::new(crate::zabra_bin())
        .args(["zkcli", "-client-configuration", &file, "-server", &server.address.to_string(), "ls", "/"])
        .env("CLIENT_JVMFLAGS", ca.flags("server") + " -Dzookeeper.ssl.trustStore.password=hunter2")
        .env("ZABRA_LOG", "trace")
        .output()
        .unwrap();
    let reported = format!("{done:?}");
    assert!(
        reported.contains("[zookeeper]")
            && reported.contains("ssl.keyStore.password")
            && !reported.contains("hunter2"),
        "{reported}"
    );
}

/// CVE-2024-23944: persistent watches revealed the paths of znodes that the client may not read.
#[test]
fn persistent_watch_sends_no_events_for_znodes_that_the_client_cannot_read() {
    let server = ServerSpec::new(zabra_program()).start().unwrap();
    let mut watcher = connect(&server);
    assert_eq!(watcher.call(&RawRequest::path_and_number(OpCode::AddWatch, "/", 1)).unwrap().err, 0);
    create(&server, "/hidden", Perms::WRITE);
    create(&server, "/open", Perms::READ);
    let first = watcher.receive_reply(Shape::Nothing).unwrap();
    assert_eq!(first.event().unwrap().path.0.as_deref(), Some(&b"/open"[..]));
}

/// CVE-2019-0201: `getAcl` revealed password hashes to any client.
#[test]
fn get_acl_shows_password_hashes_only_to_clients_with_admin_permission() {
    let server = ServerSpec::new(zabra_program()).start().unwrap();
    for (path, everybody, expected) in [
        ("/a", Perms::ADMIN, Some("ann:hash")),
        ("/r", Perms::READ, Some("ann:x")),
        ("/w", Perms::WRITE, None),
    ] {
        create(&server, path, everybody);
        let first_id = match connect(&server).call(&RawRequest::path(OpCode::GetAcl, path)).unwrap().body {
            Body::AclStat(Some(rows), _) => rows[0].id.0.clone(),
            _ => None,
        };
        assert_eq!(first_id.as_deref(), expected.map(str::as_bytes), "{path}");
    }
}

/// CVE-2017-5637: any client could overload a server by listing all watches.
#[test]
fn wchp_and_wchc_are_disabled_by_default() {
    let mut spec = ServerSpec::new(zabra_program());
    spec.config.remove("4lw.commands.whitelist");
    let server = spec.start().unwrap();
    for word in ["wchp", "wchc"] {
        let reported = four_letter(server.addr(), word, Duration::from_secs(60)).unwrap();
        assert!(reported.contains("is not executed"), "{reported}");
    }
}
