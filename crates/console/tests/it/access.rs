//! Tests that the console shows no data to callers without the required login.

use std::path::Path;

use serde_json::{Value, json};
use zabra_config::{ClientAuth, Config, ConsoleMode, Endpoint, Secret};

use crate::{ANN, BOB, REMOTE_CLIENT, TestServer};

/// Configures only the TLS client port, and makes `bob:secret` the super user.
fn tls_only(config: &mut Config, client_auth: ClientAuth) {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tls/tests/fixtures");
    config.listen.client = None;
    config.listen.secure_client = Some(Endpoint::loopback(0));
    config.client_tls.key_store.location = Some(fixtures.join("stores/plain.pem"));
    config.client_tls.trust_store.location = Some(fixtures.join("certificates/ca.pem"));
    config.client_tls.client_auth = client_auth;
    config.access.digest.super_digest = Some(Secret::new("bob:fyVmFCwVbTJYrznoSu1koqYEYF0=".to_owned()));
}

#[test]
fn console_data_needs_admin_login_when_client_certificates_are_required() {
    let running = TestServer::start_with(|config| tls_only(config, ClientAuth::Need));
    for route in ["node", "children", "export", "search?text=z", "sessions", "queues", "traffic", "login"] {
        let status = |headers| running.request("GET", &format!("/api/v1/{route}"), headers, &Value::Null).0;
        assert_eq!(status(&[]), 401, "{route}");
        assert_eq!(status(&[("Authorization", "ip")]), 401, "{route}");
        assert_eq!(status(&[ANN]), 403, "{route}: an unverified digest login is not enough");
        assert_eq!(status(&[("Authorization", "digest bob:secret")]), 200, "{route}");
    }
    // The `ensemble` route stays open without a login, because `zabra status` needs it and it returns no
    // znodes.
    running.get("ensemble");
    assert_eq!(running.request("GET", "/api/v1/ensemble", &[REMOTE_CLIENT], &Value::Null).0, 401);
}

#[test]
fn change_with_an_unknown_parameter_or_field_is_refused() {
    let running = TestServer::start_with(|_| {});
    assert_eq!(running.change("POST", "node", json!({ "path": "/kept", "data": "" })).0, 200);
    let own = json!([{ "scheme": "auth", "id": "", "perms": "cdrwa" }]);
    for (method, route, body, unknown) in [
        ("DELETE", "node?path=/kept&recursive=true&dryRun=true", Value::Null, "dryRun"),
        ("DELETE", "node?path=/kept&Version=7", Value::Null, "Version"),
        ("POST", "node", json!({ "path": "/secret", "acls": own }), "acls"),
        ("POST", "import?dryRun=true", json!({ "nodes": [{ "path": "/secret" }] }), "dryRun"),
    ] {
        let (status, refusal) = running.change(method, route, body);
        assert!(status == 400 && refusal["error"].as_str().unwrap().contains(unknown), "{route}: {refusal}");
    }
    assert_eq!(running.get("node?path=/kept&unknown=1")["data"], "");
    assert_eq!(running.request("GET", "/api/v1/node?path=/secret", &[], &Value::Null).0, 404);
}

#[test]
fn page_of_an_export_can_be_imported_unchanged() {
    let running = TestServer::start_with(|_| {});
    assert_eq!(running.change("POST", "node", json!({ "path": "/a", "data": "kept" })).0, 200);
    let page = running.get("export?path=/a");
    assert_eq!(running.change("DELETE", "node?path=/a", Value::Null).0, 200);
    let (status, counts) = running.change("POST", "import", page);
    assert_eq!(status, 200, "{counts}");
    assert_eq!(running.get("node?path=/a")["data"], "kept");
}

#[test]
fn web_console_can_be_read_without_logging_in_when_client_certificates_are_optional() {
    TestServer::start_with(|config| tls_only(config, ClientAuth::Want)).get("node");
    let with_plain_port = TestServer::start_with(|config| {
        tls_only(config, ClientAuth::Need);
        config.listen.client = Some(Endpoint::loopback(0));
    });
    with_plain_port.get("node");
}

#[test]
fn acl_for_the_loopback_address_grants_no_access_to_requests_sent_through_a_proxy_or_dns_rebinding() {
    let running = TestServer::start_with(|config| config.admin.set_console_password("word").unwrap());
    let loopback = json!({ "scheme": "ip", "id": "127.0.0.1", "perms": "cdrwa" });
    let here = json!({ "path": "/here", "data": "old", "acl": [loopback] });
    assert_eq!(running.request("POST", "/api/v1/node", &[CONSOLE_USER], &here).0, 200);

    let set = json!({ "path": "/here", "data": "new", "version": -1 });
    let rebound = [("Host", "other.example"), ("Origin", "http://other.example")];
    for origin in [&rebound[..], &[REMOTE_CLIENT]] {
        // The console's user may view from anywhere, but the znode's ACL does not name it.
        for (login, expected) in
            [(&[][..], 401), (&[("Authorization", "ip")], 401), (&[BOB], 403), (&[CONSOLE_USER], 403)]
        {
            let headers = [origin, login].concat();
            let read = running.request("GET", "/api/v1/node?path=/here", &headers, &Value::Null).0;
            let written = running.request("PUT", "/api/v1/node", &headers, &set).0;
            assert_eq!((read, written), (expected, expected), "{headers:?}");
        }
    }
    assert_eq!(running.get("node?path=/here")["data"], "old");
}

#[test]
fn closing_a_session_needs_a_verified_login() {
    let running = TestServer::start_with(|config| {
        config.access.digest.super_digest = Some(Secret::new("bob:fyVmFCwVbTJYrznoSu1koqYEYF0=".to_owned()));
    });
    let (_client, connected) = zabra_testkit::RawClient::connect(running.clients(), 10_000).unwrap();
    let target = format!("/api/v1/session?id={:#x}", connected.session);
    let status = |headers| running.request("DELETE", &target, headers, &Value::Null).0;
    let as_super = [("Authorization", "digest bob:secret")];
    assert_eq!([status(&[]), status(&[ANN]), status(&as_super), status(&as_super)], [401, 403, 200, 404]);
}

pub(crate) const CONSOLE_USER: (&str, &str) = ("Authorization", "digest admin:word");
pub(crate) const SUPER_USER: (&str, &str) = ("Authorization", "digest bob:secret");

fn start_with_super_user() -> TestServer {
    TestServer::start_with(|config| {
        config.access.digest.super_digest = Some(Secret::new("bob:fyVmFCwVbTJYrznoSu1koqYEYF0=".to_owned()));
    })
}

impl TestServer {
    /// Asks `route` for a token. Returns the `Authorization` header for that token, or the status of the refusal.
    fn token(&self, route: &str, headers: &[(&str, &str)]) -> Result<String, u16> {
        let (status, body) = self.request("POST", &format!("/api/v1/{route}"), headers, &Value::Null);
        body["token"].as_str().map(|token| format!("Bearer {token}")).ok_or(status)
    }

    fn login(&self, header: &str) -> (u16, Value) {
        self.request("GET", "/api/v1/login", &[("Authorization", header), REMOTE_CLIENT], &Value::Null)
    }
}

#[test]
fn login_link_needs_a_verified_password_and_works_once() {
    let running = start_with_super_user();
    assert_eq!([running.token("ticket", &[]), running.token("ticket", &[ANN])], [Err(401), Err(403)]);
    assert_eq!(running.token("enter", &[SUPER_USER]), Err(401));
    let ticket = running.token("ticket", &[SUPER_USER]).unwrap();
    assert_eq!(running.login(&ticket).0, 401, "a ticket is not a login");
    let with_ticket = ("Authorization", ticket.as_str());
    assert_eq!(running.token("enter", &[with_ticket, ("Sec-Fetch-Site", "cross-site")]), Err(403));
    let session = running.token("enter", &[with_ticket]).unwrap();
    assert_eq!(running.token("enter", &[with_ticket]), Err(401));

    assert_eq!(running.login(&session).1["mayBackUp"], true);
    let with_session = [("Authorization", session.as_str())];
    let private = json!({ "path": "/a", "data": "", "acl": [{ "scheme": "auth", "id": "", "perms": "r" }] });
    assert_eq!(running.request("POST", "/api/v1/node", &with_session, &private).0, 200);
    let renewed = ["ticket", "enter"].map(|route| running.token(route, &with_session));
    assert_eq!(renewed, [Err(403), Err(401)]);
    assert_eq!(running.login("Bearer ").0, 401);
}

#[test]
fn name_in_the_acl_of_the_root_verifies_no_login() {
    let running = TestServer::start(ConsoleMode::Full);
    let acl =
        json!({ "path": "/", "acl": [{ "scheme": "auth", "id": "", "perms": "cdrwa" }], "version": -1 });
    assert_eq!(running.change("PUT", "acl", acl).0, 200);
    assert_eq!(running.login(ANN.1).0, 403);
    for (method, route) in [("POST", "ticket"), ("POST", "reload"), ("POST", "backup"), ("GET", "limits")] {
        assert_eq!(running.change(method, route, json!({})).0, 403, "{route}");
    }
}

#[test]
fn wrong_password_gets_the_same_answer_whether_or_not_the_user_exists_and_is_throttled() {
    let (with, without) = (start_with_super_user(), TestServer::start(ConsoleMode::Full));
    for origin in [&[][..], &[REMOTE_CLIENT]] {
        let ask = |running: &TestServer, login: &str| {
            running.request(
                "POST",
                "/api/v1/ticket",
                &[origin, &[("Authorization", login)]].concat(),
                &Value::Null,
            )
        };
        let refusal = ask(&with, "digest bob:wrong");
        assert!(refusal.1["error"].as_str().unwrap().starts_with("Wrong password"), "{refusal:?}");
        assert_eq!([&ask(&with, "digest eve:wrong"), &ask(&without, "digest bob:wrong")], [&refusal; 2]);
        assert!((0..300).any(|guess| ask(&with, &format!("digest bob:{guess}")).0 == 429));
    }
}

#[test]
fn logging_out_revokes_only_the_callers_token() {
    let running = start_with_super_user();
    let enter = || {
        let ticket = running.token("ticket", &[SUPER_USER]).unwrap();
        running.token("enter", &[("Authorization", &ticket)]).unwrap()
    };
    let log_out =
        |login: &str| running.request("POST", "/api/v1/logout", &[("Authorization", login)], &Value::Null);
    let (ended, other) = (enter(), enter());
    assert_eq!(log_out(&ended), (200, json!({ "isRevoked": true })));
    assert_eq!(log_out(SUPER_USER.1), (200, json!({ "isRevoked": false })));
    assert_eq!([running.login(&ended).0, log_out(&ended).0, running.login(&other).0], [401, 401, 200]);
}

#[test]
fn backup_needs_the_super_user_a_backup_identity_or_the_servers_own_user() {
    let running = TestServer::start_with(|config| {
        config.admin.set_console_password("word").unwrap();
        config.admin.rate_limiter_interval = std::time::Duration::ZERO;
        config.access.digest.super_digest = Some(Secret::new("bob:fyVmFCwVbTJYrznoSu1koqYEYF0=".to_owned()));
        let ann = config.access.digest.algorithm.identity("ann:secret");
        config.admin.backup_identities = format!("digest:{ann}").parse().unwrap();
    });
    let may_back_up = |headers: &[(&str, &str)]| {
        let login = running.request("GET", "/api/v1/login", headers, &Value::Null).1;
        let (status, body) = running.request("POST", "/api/v1/backup", headers, &Value::Null);
        assert_eq!((&login["mayBackUp"], &login["whyNotBackUp"]), (&json!(status == 200), &body["error"]));
        status
    };
    assert_eq!([may_back_up(&[CONSOLE_USER, REMOTE_CLIENT]), may_back_up(&[BOB])], [403; 2]);
    assert_eq!([may_back_up(&[CONSOLE_USER]), may_back_up(&[SUPER_USER, REMOTE_CLIENT])], [200; 2]);
    let as_remote_ann = |method, route: &str| {
        running.request(method, &format!("/api/v1/{route}"), &[ANN, REMOTE_CLIENT], &json!({})).0
    };
    assert_eq!(as_remote_ann("POST", "backup"), 200);
    assert_eq!([as_remote_ann("POST", "reload"), as_remote_ann("GET", "sessions")], [403; 2]);
}

#[test]
fn paths_below_an_unreadable_znode_need_an_administrator() {
    let running = TestServer::start_with(|config| config.admin.set_console_password("word").unwrap());
    let (_client, connected) = zabra_testkit::RawClient::connect(running.clients(), 10_000).unwrap();
    let session = format!("session?id={:#x}&", connected.session);
    let statuses = |headers: &[(&str, &str)]| {
        let routes = [session.as_str(), "queues?", "groups?", "traffic?"];
        let targets =
            routes.iter().flat_map(|route| ["", "server=all"].map(|all| format!("/api/v1/{route}{all}")));
        targets.map(|target| running.request("GET", &target, headers, &Value::Null).0).collect::<Vec<_>>()
    };
    let entry = |scheme, id, perms| json!({ "scheme": scheme, "id": id, "perms": perms });
    // The server's own user, which runs this test, counts only with all permissions on the root.
    let acl = json!([entry("world", "anyone", "r"), entry("auth", "", "cdrwa")]);
    let root = json!({ "path": "/", "acl": acl, "version": -1 });
    assert_eq!(running.request("PUT", "/api/v1/acl", &[CONSOLE_USER], &root).0, 200);
    assert_eq!(statuses(&[]), [200; 8]);
    let private = json!({ "path": "/private", "data": "", "acl": [entry("ip", "10.0.0.9", "cdrwa")] });
    assert_eq!(running.request("POST", "/api/v1/node", &[CONSOLE_USER], &private).0, 200);
    assert_eq!([statuses(&[]), statuses(&[ANN])], [[403; 8]; 2]);
    assert_eq!(statuses(&[CONSOLE_USER, REMOTE_CLIENT]), [200; 8]);
}

#[test]
fn description_of_the_ports_is_shown_only_to_viewers() {
    let running = TestServer::start(ConsoleMode::Full);
    let ports = running.get("ports")["ports"].as_array().unwrap().clone();
    let exposures: Value = ports.iter().map(|port| json!([port["kind"], port["exposure"]])).collect();
    assert_eq!(exposures, json!([["client", "unprotected-znodes"], ["admin", "unprotected-znodes"]]));
    assert_eq!(running.request("GET", "/api/v1/ports", &[REMOTE_CLIENT], &Value::Null).0, 401);
}
