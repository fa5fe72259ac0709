//! The console's actions on a standalone server: who may take them, their effects, and their audit records.

use std::fs;
use std::io::Read;

use serde_json::json;
use zabra_testkit::{RawClient, RawRequest};

use super::{Server, TEST_TIMEOUT, head, send};

const SETTINGS: &str = "audit.enable=true\nadmin.consolePassword=s3cret\n";
const ADMIN: &str = "Authorization: digest admin:s3cret\r\n";
const UNVERIFIED: &str = "Authorization: digest eve:invented\r\n";
const EPHEMERAL: i32 = 1;

/// Each action's request line, body, and operation in the audit log.
const ACTIONS: [(&str, &str, &str); 7] = [
    ("DELETE /api/v1/session?id=0x1", "", "closeSession"),
    ("PUT /api/v1/limit", r#"{"name":"slow","rule":"rate=5"}"#, "setLimit"),
    ("DELETE /api/v1/limit?name=slow", "", "removeLimit"),
    ("DELETE /api/v1/lock?path=/lock/x-1-0000000000", "", "releaseLock"),
    ("POST /api/v1/backup", "", "backup"),
    ("POST /api/v1/reload", "{}", "reload"),
    ("PUT /api/v1/leader", "{}", "transferLeader"),
];

#[test]
fn actions_need_a_verified_login_even_on_loopback_and_are_refused_by_a_read_only_console() {
    let server = Server::start("", "audit.enable=true");
    let read_only = Server::start("", &format!("{SETTINGS}admin.console=read-only"));
    for (line, body, operation) in ACTIONS {
        assert_eq!(server.request(line, "", body).status, 401, "{line}");
        assert_eq!(server.request(line, "Authorization: ip\r\n", body).status, 401, "{line}");
        assert_eq!(server.request(line, UNVERIFIED, body).status, 403, "{line}");
        let record = server.wait_for_log_line(&format!("operation={operation}\t"));
        assert!(record.contains("eve\t") && record.contains("result=failure"), "{record}");
        let refused = read_only.request(line, ADMIN, body);
        assert!(refused.status == 403 && refused.text.contains("read-only"), "{refused:?}");
    }
    assert_eq!(server.request("GET /api/v1/limits", UNVERIFIED, "").status, 403);
    assert_eq!(read_only.request("GET /api/v1/limits", ADMIN, "").json()["limits"], json!([]));
    let login = server.request("GET /api/v1/login", UNVERIFIED, "").json();
    assert_eq!((&login["mayChange"], &login["mayAct"]), (&json!(true), &json!(false)));
}

#[test]
fn action_with_a_wrong_password_or_an_unverified_remote_login_is_audited() {
    let server = Server::start("", SETTINGS);
    let remote = format!("{UNVERIFIED}X-Forwarded-For: 192.0.2.7\r\n");
    for (name, headers, status, user) in
        [("a", "Authorization: digest admin:wrong\r\n", 401, "admin\t"), ("b", remote.as_str(), 403, "eve\t")]
    {
        let target = format!("/api/v1/limit?name={name}");
        assert_eq!(server.request(&format!("DELETE {target}"), headers, "").status, status);
        let record = server.wait_for_log_line(&format!("operation=removeLimit\ttarget={target}\t"));
        assert!(record.contains(user) && record.contains("result=failure"), "{record}");
    }
}

#[test]
fn closing_a_session_is_audited_even_if_the_caller_disconnects_before_the_response() {
    let digest = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
    let server = Server::start("", &format!("{SETTINGS}{digest}"));
    let headers = "Authorization: digest super:secret\r\nContent-Length: 0\r\n";
    // The response follows the end of the session within milliseconds, so one attempt could be too slow.
    for line in ["DELETE /api/v1/session?id=", "POST /commands/close_session?session="].repeat(3) {
        let (mut client, connected) = RawClient::connect(server.clients, 60_000).unwrap();
        let id = format!("{:#x}", connected.session);
        let request = send(server.admin, &head(&format!("{line}{id}"), headers));
        client.receive_to_end(TEST_TIMEOUT).unwrap();
        drop(request);
        server.wait_for_log_line(&format!("operation=closeSession\ttarget={id}\tresult=success"));
    }
}

#[test]
fn releasing_a_lock_deletes_only_a_contender_and_respects_the_acl() {
    let server = Server::start("", SETTINGS);
    let (mut client, connected) = RawClient::connect(server.clients, 60_000).unwrap();
    let holder = "/lock/_c_0e5f0c6e-7d2b-4c3a-9a41-3f8c2d1b6a70-lock-0000000000";
    for (path, flags) in [("/lock", 0), (holder, EPHEMERAL), ("/lock/other", EPHEMERAL)] {
        assert_eq!(client.call(&RawRequest::create(path, b"", flags)).unwrap().err, 0);
    }
    let release = |path: &str| server.request(&format!("DELETE /api/v1/lock?path={path}"), ADMIN, "");
    let allow = |perms: &str| {
        let acl = json!([{ "scheme": "world", "id": "anyone", "perms": perms }]);
        let body = json!({ "path": "/lock", "acl": acl, "version": -1 }).to_string();
        assert_eq!(server.request("PUT /api/v1/acl", ADMIN, &body).status, 200);
    };
    allow("ra");
    assert_eq!(release(holder).status, 403);
    allow("rda");
    assert_eq!([release("/lock/other").status, release("/lock").status], [400, 400]);
    assert_eq!(release(holder).json()["session"], format!("{:#x}", connected.session));
    assert_eq!(release(holder).status, 404);
    let record = server.wait_for_log_line(&format!("operation=releaseLock\ttarget={holder}\tresult=success"));
    assert!(record.contains("admin\t"), "{record}");
}

#[test]
fn backup_from_the_console_is_a_backup_file_and_needs_all_permissions_on_the_root() {
    let server = Server::start("", SETTINGS);
    assert_eq!(server.request("POST /api/v1/node", ADMIN, r#"{"path":"/kept","data":"yes"}"#).status, 200);
    let mut response = Vec::new();
    send(server.admin, &head("POST /api/v1/backup", ADMIN)).read_to_end(&mut response).unwrap();
    let start = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
    let headers = String::from_utf8_lossy(&response[..start]);
    assert!(headers.contains("application/octet-stream") && headers.contains("attachment;"), "{headers}");
    let (_, tree) = zabra_archive::backup::read(std::io::Cursor::new(&response[start..]), &|_| ()).unwrap();
    assert_eq!(tree.get("/kept").unwrap().data(), Some(&b"yes"[..]));
    assert!(server.wait_for_log_line("operation=backup\ttarget=/\tresult=success").contains("admin\t"));
    assert_eq!(server.request("POST /api/v1/backup", ADMIN, "").status, 429);

    let acl =
        json!({ "path": "/", "acl": [{ "scheme": "world", "id": "anyone", "perms": "r" }], "version": -1 });
    assert_eq!(server.request("PUT /api/v1/acl", ADMIN, &acl.to_string()).status, 200);
    assert_eq!(server.request("POST /api/v1/backup", ADMIN, "").status, 403);
    assert_eq!(server.request("GET /api/v1/login", ADMIN, "").json()["mayBackUp"], false);
}

#[test]
fn reload_from_the_console_can_be_previewed() {
    let server = Server::start("", SETTINGS);
    let file = server.dir.path().join("zoo.cfg");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "\nmaxClientCnxns=7\n").unwrap();
    let reload = |body: &str| server.request("POST /api/v1/reload", ADMIN, body);
    assert_eq!([reload(r#"{"dry_run":true}"#).status, reload(r#"{"server":9}"#).status], [400, 404]);
    for (body, changes) in [(r#"{"dryRun":true}"#, 1), ("{}", 1), ("{}", 0)] {
        let report = reload(body).json();
        assert_eq!(report["servers"][0]["applied"].as_array().unwrap().len(), changes, "{body}: {report}");
    }
    assert!(server.wait_for_log_line("operation=reload\tchanges=maxClientCnxns").contains("admin\t"));
}

#[test]
fn resolution_of_the_history_follows_the_range() {
    let server = Server::start("", "");
    for route in ["history", "series"] {
        let get = |range: &str| server.request(&format!("GET /api/v1/{route}?{range}"), "", "");
        for (range, interval) in [("", 1000), ("range=601", 10_000), ("range=86400", 120_000)] {
            assert_eq!(get(range).json()["intervalMs"], interval, "{route}?{range}");
        }
        assert_eq!([get("range=86401").status, get("range=-1").status], [400, 400]);
    }
}
