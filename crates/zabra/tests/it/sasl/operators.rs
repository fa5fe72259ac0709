//! The admin commands and the console with a SASL login.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use zabra_auth::DigestAlgorithm;
use zabra_testkit::{EnsembleSpec, ServerProcess, ServerSpec, eventually, free_port};

use super::kdc::Kdc;
use super::rig::{Users, digest_md5, logged_in, reload, run, succeed};

fn required(users: &Users) -> ServerSpec {
    users.server().with("sessionRequireClientSASLAuth", "true").with("audit.enable", "true")
}

/// Starts a server with an admin port, and returns that port too.
fn with_admin_port(spec: ServerSpec) -> (ServerProcess, SocketAddr) {
    let port = free_port().unwrap();
    let spec = spec.with("admin.enableServer", "true").with("admin.serverAddress", "127.0.0.1");
    (spec.with("admin.serverPort", &port.to_string()).start().unwrap(), ([127, 0, 0, 1], port).into())
}

#[track_caller]
fn assert_fails(flags: &str, server: &str, line: &str, expected: &str) {
    let output = run(flags, server, line);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains(expected), "{line}: {output:?}");
}

/// Sends an HTTP request, and returns the status and the JSON body.
fn request(port: SocketAddr, line: &str, login: &str, body: &[u8]) -> (u16, Value) {
    request_on(TcpStream::connect(port).unwrap(), line, login, body)
}

fn request_on(mut stream: TcpStream, line: &str, login: &str, body: &[u8]) -> (u16, Value) {
    let head = format!("{line} HTTP/1.0\r\nAuthorization: {login}\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

/// Runs a SASL exchange. Returns the resulting `Authorization` header, or the status of the refusal.
fn log_in(port: SocketAddr, user: &str, password: &str) -> Result<String, u16> {
    let (mut login, mut header, mut message) =
        (digest_md5(user, password), "sasl".to_owned(), Some(Vec::new()));
    while let Some(next) = message {
        let (status, answer) = request(port, "POST /commands/sasl", &header, &next);
        header = format!("sasl {}", answer["token"].as_str().ok_or(status)?);
        message =
            login.answer(&BASE64_STANDARD.decode(answer["message"].as_str().unwrap()).unwrap()).unwrap();
    }
    Ok(header)
}

#[test]
fn sasl_super_user_runs_the_commands_without_an_admin_port() {
    let users = Users::new();
    let server = required(&users).start().unwrap();
    let (at, admin, file) = (server.addr().to_string(), users.flags("admin", "ADMIN"), users.file("backup"));
    let _app = logged_in(server.addr(), "app", "APP");
    let listed = zabra_testkit::four_letter(server.addr(), "cons", zabra_testkit::RECEIVE_TIMEOUT).unwrap();
    let session = listed.split_once("sid=").unwrap().1.split(',').next().unwrap();
    for line in [
        "shell setAcl / sasl:admin:cdrwa",
        "shell create /app before sasl:app:cdrwa",
        &format!("close-session {session}"),
        &format!("backup {file}"),
        "shell set /app after",
        &format!("restore {file} --yes -s {at}"),
        "limit set slow rate=1000",
        "limit list",
        "reload",
    ] {
        succeed(&admin, &at, line);
    }
    assert_eq!(succeed(&admin, &at, "shell get /app").trim(), "before");

    assert_fails(&users.flags("app", "APP"), &at, "limit list", "super user");
    assert_fails(&users.flags("admin", "wrong"), &at, "limit list", "the server refused the credentials");
    let log = server.log_tail(200);
    for result in ["success", "failure"] {
        assert!(
            log.contains(&format!(" user=admin\tip=127.0.0.1\toperation=login\tresult={result}")),
            "{log}"
        );
    }
}

#[test]
fn either_the_certificate_or_the_sasl_login_can_be_the_super_users() {
    let (users, port) = (Users::new(), free_port().unwrap());
    let spec = required(&users).with("X509AuthenticationProvider.superUser", "CN=other");
    let server = crate::secure::with_tls_port(spec, port).start().unwrap();
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../tls/tests/fixtures");
    let tls = format!(
        "-Dzookeeper.client.secure=true -Dzookeeper.ssl.keyStore.location={fixtures}/stores/client.pem \
         -Dzookeeper.ssl.trustStore.location={fixtures}/certificates/ca.pem"
    );
    let flags = |user: &str| format!("{tls} {}", users.flags(user, &user.to_uppercase()));
    let at = format!("127.0.0.1:{port}");
    succeed(&flags("admin"), &at, "limit list");
    assert_fails(&flags("app"), &at, "limit list", "super user");
    reload(&server, "CN=other", "CN=client");
    succeed(&flags("app"), &at, "limit list");
}

#[test]
fn super_digest_passes_on_the_client_port_while_sasl_is_required() {
    let (users, digest) = (Users::new(), DigestAlgorithm::Sha1.identity("super:secret"));
    let server = required(&users).with("DigestAuthenticationProvider.superDigest", &digest).start().unwrap();
    succeed("", &server.addr().to_string(), "limit list --auth digest:super:secret");
}

#[test]
fn sasl_backup_identity_downloads_but_does_not_restore() {
    let users = Users::new();
    let server = required(&users).with("admin.backupIdentities", "sasl:job").start().unwrap();
    let (at, job, file) = (server.addr().to_string(), users.flags("job", "JOB"), users.file("backup"));
    succeed(&users.flags("admin", "ADMIN"), &at, "shell setAcl / sasl:admin:cdrwa");
    succeed(&job, &at, &format!("backup {file}"));
    let header = log_in(server.addr(), "job", "JOB").unwrap();
    assert_eq!(request(server.addr(), "POST /commands/restore", &header, b"").0, 403);
    assert_fails(&users.flags("app", "APP"), &at, &format!("backup {file}2"), "super user");
}

#[test]
fn sasl_token_works_once_and_only_while_its_password_is_valid() {
    let users = Users::new();
    let server = required(&users).start().unwrap();
    let status = |header: &str| request(server.addr(), "GET /commands/limits", header, b"").0;
    let [first, second] = [(); 2].map(|()| log_in(server.addr(), "admin", "ADMIN").unwrap());
    assert_eq!((status(&first), status(&first)), (200, 401));
    let (_, unfinished) = request(server.addr(), "POST /commands/sasl", "sasl", b"");
    assert_eq!(status(&format!("sasl {}", unfinished["token"].as_str().unwrap())), 401);
    assert_eq!(status("sasl admin"), 401);
    users.list(r#"user_admin="changed""#);
    assert_eq!(status(&second), 401);
}

#[cfg(target_os = "linux")]
#[test]
fn sasl_token_is_neither_accepted_nor_used_up_at_another_address() {
    let users = Users::new();
    let server = required(&users).start().unwrap();
    let header = log_in(server.addr(), "admin", "ADMIN").unwrap();
    let other = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    other.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).unwrap();
    other.connect(&server.addr().into()).unwrap();
    assert_eq!(request_on(other.into(), "GET /commands/limits", &header, b"").0, 401);
    assert_eq!(request(server.addr(), "GET /commands/limits", &header, b"").0, 200);
}

#[test]
fn wrong_sasl_passwords_are_throttled_and_right_ones_are_not() {
    let users = Users::new();
    let server = required(&users).start().unwrap();
    for user in ["admin", "app"].repeat(15) {
        let header = log_in(server.addr(), user, &user.to_uppercase()).unwrap();
        assert_ne!(request(server.addr(), "GET /commands/limits", &header, b"").0, 429);
    }
    assert_eq!(log_in(server.addr(), "admin", "wrong"), Err(401));
    assert!((0..100).any(|_| log_in(server.addr(), "admin", "wrong") == Err(429)));
}

#[test]
fn console_link_of_the_sasl_super_user_changes_znodes_until_the_user_is_revoked() {
    let users = Users::new();
    let (server, port) = with_admin_port(required(&users));
    let (at, admin) = (server.addr().to_string(), users.flags("admin", "ADMIN"));
    succeed(&admin, &at, "shell setAcl / sasl:app:cdrwa");
    succeed(&admin, &at, &format!("status http://{port}"));
    succeed(&admin, &at, &format!("limit list -s http://{port}"));
    assert!(!succeed(&users.flags("app", "APP"), &at, "console").contains("#ticket="));

    let link = succeed(&admin, &at, "console");
    let ticket = format!("Bearer {}", link.trim().split_once("#ticket=").unwrap().1);
    let token =
        format!("Bearer {}", request(port, "POST /api/v1/enter", &ticket, b"").1["token"].as_str().unwrap());
    let create =
        |path: &str| request(port, "POST /api/v1/node", &token, format!(r#"{{"path":"{path}"}}"#).as_bytes());
    let (status, answer) = create("/a");
    assert_eq!(status, 200, "{answer}");
    reload(&server, "superUser=admin", "superUser=job");
    assert_eq!(create("/b").0, 403);
    users.list(r#"user_app="APP""#);
    assert_eq!(request(port, "GET /api/v1/server", &token, b"").0, 401);
}

#[test]
fn jaas_file_that_the_server_cannot_use_leaves_the_local_user_its_commands() {
    let users = Users::new();
    let (server, _) = with_admin_port(users.server());
    for (user, password) in [("app", "APP"), ("stranger", "wrong")] {
        succeed(&users.flags(user, password), &server.addr().to_string(), "reload");
    }
}

#[test]
fn command_names_the_release_that_a_sasl_login_needs() {
    let (users, listener) = (Users::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let at = listener.local_addr().unwrap().to_string();
    // The responses of release 0.1.5 to the login, and to the survey without a login.
    let old_server = std::thread::spawn(move || {
        for (status, body) in
            [(404, r#"{"error":"no such command"}"#), (401, r#"{"error":"no","admin_port":null}"#)]
        {
            let (mut stream, mut head) = (listener.accept().unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                head.extend(byte);
            }
            write!(stream, "HTTP/1.0 {status} Refused\r\n\r\n{body}").unwrap();
        }
    });
    assert_fails(&users.flags("admin", "ADMIN"), &at, "limit list", "upgrade it to Zabra 0.2.0");
    old_server.join().unwrap();
}

// Test tags: slow
#[test]
fn ensemble_obeys_the_sasl_super_user_with_and_without_a_quorum() {
    let users = Users::new();
    let mut ensemble = EnsembleSpec::new(required(&users).with("tickTime", "200"), 3).start().unwrap();
    let admin = users.flags("admin", "ADMIN");
    let all = [1, 2, 3].map(|id| ensemble.server(id).addr().to_string());
    succeed(&admin, &all.join(","), "shell create /app kept sasl:app:cdrwa");
    succeed(&admin, &all.join(","), "ensemble transfer-leader");
    eventually("server 1 has the znode", || run(&admin, &all[0], "shell get /app").status.success());

    (1..=3).for_each(|id| ensemble.server_mut(id).kill().unwrap());
    fs::remove_dir_all(ensemble.server(2).data_dir().join("version-2")).unwrap();
    (1..=2).for_each(|id| ensemble.server_mut(id).spawn().unwrap());
    // The command fails until the election has begun to wait.
    eventually("the loss is accepted, and a leader is elected", || {
        let output = run(&admin, &all[..2].join(","), "ensemble histories --accept-loss --yes");
        let is_served = run(&admin, &all[0], "shell get /app").stdout.trim_ascii() == b"kept";
        if output.status.success() && is_served { Ok(()) } else { Err(format!("{output:?}")) }
    });
}

#[test]
#[ignore = "needs a KDC"]
fn kerberos_super_user_runs_commands_and_keeps_its_connection_through_a_reload() {
    let (kdc, users) = (Kdc::start(&["zookeeper/localhost", "admin", "app"]), Users::new());
    fs::write(users.file("jaas.conf"), kdc.section("Server", "zookeeper/localhost")).unwrap();
    let spec = required(&users).with("kerberos.removeRealmFromPrincipal", "true");
    let (server, _) = with_admin_port(spec.with_property("java.security.krb5.conf", &kdc.config()));
    let flags = |user: &str| {
        fs::write(users.file(user), kdc.section("Client", user)).unwrap();
        format!(
            "-Djava.security.auth.login.config={} -Djava.security.krb5.conf={}",
            users.file(user),
            kdc.config()
        )
    };
    let (at, admin) = (format!("localhost:{}", server.addr().port()), flags("admin"));
    succeed(&admin, &at, "shell setAcl / sasl:admin:cdrwa");
    succeed(&admin, &at, &format!("backup {}", users.file("backup")));
    assert!(succeed(&admin, &at, "console").contains("#ticket="));
    assert_fails(&flags("app"), &at, "limit list", "super user");

    let mut shell = std::process::Command::new(crate::zabra_bin());
    shell.args(["shell", "-s", &at]).env("CLIENT_JVMFLAGS", flags("app"));
    let mut shell = shell.stdin(std::process::Stdio::piped()).spawn().unwrap();
    writeln!(shell.stdin.as_mut().unwrap(), "whoami").unwrap();
    eventually("the shell has logged in", || {
        server
            .log_tail(200)
            .lines()
            .any(|line| line.contains("a client logged in") && line.contains("\"app\""))
    });
    assert_eq!(reload(&server, "", ""), 0);
    assert!(shell.wait().unwrap().success());
}
