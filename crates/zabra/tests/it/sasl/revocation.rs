//! Open connections after a change of the JAAS file or of `zoo.cfg`.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use zabra_client::sasl::DigestMd5;
use zabra_client::{Acl, Client, Perms};
use zabra_testkit::{RawClient, Received, ServerSpec, eventually};

use super::rig::{Users, digest_md5, is_served, logged_in, reload, sasl_step, succeed};
use super::zabra;

fn is_closed(zk: &mut RawClient) -> bool {
    matches!(zk.receive(Duration::from_secs(20)), Ok(Received::Closed))
}

// Test tags: slow
#[test]
fn changed_jaas_file_closes_the_connections_of_removed_users_and_passwords() {
    let users = Users::new();
    users.list(r#"user_gone="GONE" user_app="old" also_user_app="new" user_job="old" also_user_job="new""#);
    let server = users.server().start().unwrap();
    let log_in = |(user, password)| logged_in(server.addr(), user, password);
    let mut revoked = [("gone", "GONE"), ("app", "old"), ("job", "new")].map(log_in);
    let mut kept = [("app", "new"), ("job", "old")].map(log_in);
    let mut anonymous = RawClient::connect(server.addr(), 40_000).unwrap().0;
    users.list(r#"user_app="new" user_job="old""#);
    assert!(revoked.iter_mut().all(is_closed), "{}", server.log_tail(20));
    assert!(kept.iter_mut().all(is_served) && is_served(&mut anonymous));
}

#[test]
fn jaas_file_that_is_extended_or_half_written_closes_no_connection() {
    let users = Users::new();
    let server = users.server().start().unwrap();
    let mut app = logged_in(server.addr(), "app", "APP");
    let file = users.file("jaas.conf");
    let whole = fs::read_to_string(&file).unwrap();
    for text in [&whole, &whole.replace("user_app", r#"user_new="NEW" also_user_app="2" user_app"#)] {
        fs::write(&file, text).unwrap();
        assert_eq!(reload(&server, "", ""), 0, "{text}");
    }
    // A reload refuses a file that it cannot parse, but another user's login reads it.
    fs::write(&file, whole.split_once("user_app").unwrap().0).unwrap();
    assert!(is_served(&mut logged_in(server.addr(), "job", "JOB")));
    for text in ["", "QuorumServer { a.DigestLoginModule required user_servers=\"x\"; };"] {
        fs::write(&file, text).unwrap();
        assert_eq!(reload(&server, "", ""), 0, "{text}");
    }
    assert!(is_served(&mut app));
}

#[test]
fn requiring_a_login_closes_anonymous_connections_but_not_a_login_in_progress() {
    let users = Users::new();
    let server = users.server().with("sessionRequireClientSASLAuth", "false").start().unwrap();
    let connect = || RawClient::connect(server.addr(), 40_000).unwrap().0;
    let (mut anonymous, mut silent, mut slow) = (connect(), connect(), connect());
    let (mut app, mut login) = (logged_in(server.addr(), "app", "APP"), digest_md5("app", "APP"));
    assert!(is_served(&mut anonymous) && is_served(&mut app));
    let proof = sasl_step(&mut slow, &mut login, b"").unwrap();

    assert_eq!(reload(&server, "SASLAuth=false", "SASLAuth=true"), 1);
    assert!(is_closed(&mut anonymous) && !is_served(&mut silent));
    assert_eq!(sasl_step(&mut slow, &mut login, &proof), None);
    assert!(is_served(&mut slow) && is_served(&mut app));
}

#[test]
fn session_of_a_removed_sasl_super_user_continues_without_its_rights() {
    let users = Users::new();
    let server = users.server().start().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let builder = Client::builder().sasl(DigestMd5::new("admin", "ADMIN"));
    let admin = runtime.block_on(builder.connect(&server.addr().to_string())).unwrap();
    let read = || runtime.block_on(async { admin.get("/his").await });
    let acl = [Acl::new(Perms::ALL, "sasl", "app")];
    runtime.block_on(async { admin.create("/his", "x").acl(acl).await }).unwrap();
    let session = admin.session_id();

    assert_eq!(reload(&server, "superUser=admin", "superUser.1=admin\nsuperUser=job"), 0);
    read().unwrap();
    assert_eq!(reload(&server, "superUser.1=admin\n", ""), 1);
    eventually("the session has reconnected", || read().is_err_and(|error| error.is_no_auth()));
    assert_eq!(admin.session_id(), session);
}

#[test]
fn restore_is_refused_if_its_super_user_is_removed_during_the_upload() {
    const OLD: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
    let server =
        ServerSpec::new(zabra()).with("DigestAuthenticationProvider.superDigest", OLD).start().unwrap();
    let address = server.addr().to_string();
    let snapshot = fs::read(server.data_dir().join("version-2/snapshot.0")).unwrap();
    succeed("", &address, "shell create /later");

    let mut upload = TcpStream::connect(server.addr()).unwrap();
    let head =
        "Host: test\r\nAuthorization: digest super:secret\r\nExpect: 100-continue\r\nConnection: close";
    write!(upload, "POST /commands/restore HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n", snapshot.len())
        .unwrap();
    let mut consent = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
    upload.read_exact(&mut consent).unwrap();
    assert!(consent.starts_with(b"HTTP/1.1 100"), "{}", consent.escape_ascii());
    reload(&server, "super:lK75", "other:lK75");
    upload.write_all(&snapshot).unwrap();
    let response = io::read_to_string(upload).unwrap();
    assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    succeed("", &address, "shell get /later");
}
