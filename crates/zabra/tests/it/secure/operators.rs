//! Monitoring and administration of servers that use TLS or authentication.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use zabra_auth::DigestAlgorithm;
use zabra_client::{Acl, Client, Perms};
use zabra_testkit::{
    EnsembleSpec, JvmOptions, Program, ServerSpec, ZooCfg, ZooKeeperInstall, eventually, four_letter,
    free_port,
};

use crate::secure::test_ca::TestCa;
use crate::secure::{builder, check_contains, text, zabra, zabra_program};

#[test]
#[ignore = "needs openssl and curl"]
fn server_reports_when_its_certificates_expire_and_records_certificate_logins() {
    let ca = TestCa::new();
    ca.issue_with("long", "subjectAltName=IP:127.0.0.1", "-enddate 21000101000000Z");
    ca.self_signed("stranger", "");
    let [admin, metrics, plain_metrics] = [(); 3].map(|()| free_port().unwrap().to_string());
    let (key, trusted) = (ca.file("long.store.pem"), ca.file("ca.pem"));
    let server = ca.serve(zabra_program(), |spec| {
        spec.with("ssl.keyStore.location", &key)
            .with("audit.enable", "true")
            .with("X509AuthenticationProvider.superUser", "CN=long")
            .with("admin.enableServer", "true")
            .with("admin.serverAddress", "127.0.0.1")
            .with("admin.serverPort", &admin)
            .with(
                "metricsProvider.className",
                "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
            )
            .with("metricsProvider.httpHost", "127.0.0.1")
            .with("metricsProvider.httpPort", &plain_metrics)
            .with("metricsProvider.httpsPort", &metrics)
            .with("metricsProvider.ssl.keyStore.location", &key)
            .with("metricsProvider.ssl.keyStore.type", "PEM")
            .with("metricsProvider.ssl.trustStore.location", &trusted)
            .with("metricsProvider.ssl.trustStore.type", "PEM")
    });
    for (url, expected) in [
        (format!("http://127.0.0.1:{admin}/commands"), "/commands/certificates"),
        (format!("http://127.0.0.1:{admin}/commands/certificates"), "\"2100-01-01 00:00 UTC\""),
        (
            format!("https://127.0.0.1:{metrics}/metrics"),
            "zabra_certificate_expiry_timestamp_seconds{key=\"secureClientPort\"",
        ),
    ] {
        let words = ["-s", "-m", "30", "--noproxy", "*", "--cacert", &trusted, "--cert", &key, &url];
        eventually("the response has the expected text", || {
            check_contains(text(&Command::new("curl").args(words).output().unwrap().stdout), expected)
        });
    }

    let client = eventually("the client connects", || {
        builder(ca.client("long")).connect_blocking(&server.address.to_string())
    });
    client.create("/other", "").acl([Acl::new(Perms::ALL, "x509", "CN=other")]).wait().unwrap();
    client.get("/other").wait().expect("the super user bypasses every ACL");
    server.try_connect(ca.client("stranger")).unwrap_err();
    eventually("the login is audited", || {
        server.has_logged("user=CN=long\tip=127.0.0.1\toperation=login\tresult=success")
    });
    eventually("the failed login is audited", || {
        server.has_logged("ip=127.0.0.1\toperation=login\tresult=failure")
    });
}

#[test]
#[ignore = "needs openssl"]
fn concurrent_tls_handshakes_are_limited() {
    let ca = TestCa::new();
    let server = ca.serve(zabra_program(), |spec| spec.with("netty.server.outstandingHandshake.limit", "1"));
    eventually("a second handshake is refused", || {
        let _silent = TcpStream::connect(server.address).unwrap();
        server.try_connect(ca.client("server")).err().ok_or("a second concurrent handshake was accepted")
    });
    let metrics = four_letter(server.process.addr(), "mntr", Duration::from_secs(60)).unwrap();
    assert!(
        metrics.lines().any(|line| line.starts_with("zk_tls_handshake_exceeded") && !line.ends_with("\t0"))
    );
    eventually("the client connects", || server.try_connect(ca.client("server")));
}

#[test]
fn super_user_password_can_be_changed_without_restarting_the_server() {
    let [old, new] = ["super:old", "super:new"].map(|login| DigestAlgorithm::Sha1.identity(login));
    let key = "DigestAuthenticationProvider.superDigest";
    let server =
        ServerSpec::new(zabra_program()).with(key, &old).with("audit.enable", "true").start().unwrap();
    let connect = |login: &str| {
        let builder = Client::builder().connect_within(Duration::from_secs(60));
        builder.auth("digest", login.to_owned()).connect_blocking(&server.addr().to_string()).unwrap()
    };
    connect("a:b").create("/locked", "").acl([Acl::new(Perms::ALL, "auth", "")]).wait().unwrap();
    let file = server.home().join("zoo.cfg");
    let first = fs::read_to_string(&file).unwrap();
    for (line, expected) in [
        (format!("{key}={old}"), [true, false]),
        (format!("{key}={old}, {new}"), [true, true]),
        (format!("{key}={new}"), [false, true]),
        (String::new(), [false, false]),
    ] {
        fs::write(&file, first.replace(&format!("{key}={old}"), &line)).unwrap();
        let pass = || ["super:old", "super:new"].map(|login| connect(login).get("/locked").wait().is_ok());
        eventually("the result is as expected", || (pass() == expected).then_some(()).ok_or(&line));
    }
    for result in ["success", "failure"] {
        check_contains(
            &server.log_tail(5000),
            &format!("user=super\tip=127.0.0.1\toperation=login\tresult={result}"),
        )
        .unwrap();
    }
    assert!(!server.log_tail(5000).contains(&new));
}

/// Checks that the `zabra ensemble` commands work over TLS, using a single-server ensemble whose `server.N`
/// line has no client address.
#[test]
#[ignore = "needs openssl"]
fn ensemble_tools_connect_over_tls() {
    let ca = TestCa::new();
    ca.issue("elsewhere", "subjectAltName=DNS:elsewhere.invalid");
    let port = free_port().unwrap();
    let mut ensemble = EnsembleSpec::new(ServerSpec::new(zabra_program()), 1)
        .with("standaloneEnabled", "false")
        .with("secureClientPort", &port.to_string())
        .with("secureClientPortAddress", "127.0.0.1")
        .with("ssl.keyStore.location", &ca.file("server.store.pem"))
        .with("ssl.trustStore.location", &ca.file("ca.pem"))
        .create()
        .unwrap();
    let member = ensemble.member_mut(1);
    member.set_address_of(1, &format!("127.0.0.1:{}:{}", member.quorum_port(), member.election_port()));
    ensemble.start().unwrap();
    let output_of = |words: &[&str], flags: &str| format!("{:?}", zabra(words, flags));
    let flags = ca.flags("server");
    eventually("a leader is elected", || {
        check_contains(
            &output_of(&["ensemble", "plan", "--json", "-s", &format!("127.0.0.1:{port}")], &flags),
            "leader",
        )
    });

    // `recover` refuses to create a second ensemble from a copy of the data, even though nothing listens on
    // the plaintext port in the copy's configuration.
    let server = ensemble.server(1);
    assert!(
        Command::new("cp").arg("-r").arg(server.data_dir()).arg(ca.file("copy")).status().unwrap().success()
    );
    let lines = fs::read_to_string(server.home().join("zoo.cfg")).unwrap();
    let overrides = ZooCfg::new().with_data_dir(ca.file("copy")).with("clientPort", free_port().unwrap());
    let copy = ca.write("copy.cfg", &format!("{lines}{overrides}"));
    let recover = ["ensemble", "recover", &copy, "--to", &ca.file("new")];
    check_contains(&output_of(&recover, ""), "cannot be queried for its status").unwrap();
    eventually("the recovery is refused", || {
        check_contains(&output_of(&recover, &flags), "the ensemble is not lost")
    });

    let check = ["server", "--check", &copy];
    assert!(!output_of(&check, "").contains("not for"));
    ca.write("copy.cfg", &lines.replace("server.store", "elsewhere.store"));
    check_contains(&output_of(&check, ""), "CN=elsewhere is for elsewhere.invalid, not for 127.0.0.1")
        .unwrap();
}

#[test]
#[ignore = "needs openssl and curl"]
fn zabra_uses_the_client_certificate_to_decide_who_may_download_a_snapshot() {
    check_snapshot_authorization(zabra_program());
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_authorizes_snapshot_download_by_certificate() {
    let zookeeper = ZooKeeperInstall::require();
    check_snapshot_authorization(zookeeper.program(&JvmOptions::small()));
}

fn check_snapshot_authorization(program: Program) {
    let ca = TestCa::new();
    ca.issue("backup", "");
    ca.issue("app", "");
    // A self-signed certificate with the same subject as `backup`. It is trusted only for quorum connections,
    // not for clients.
    ca.self_signed("namesake", "-subj /CN=backup");
    let port = free_port().unwrap();
    let server = ca.serve(program, |spec| {
        spec.with("admin.enableServer", "true")
            .with("admin.serverAddress", "127.0.0.1")
            .with("admin.serverPort", &port.to_string())
            .with("admin.forceHttps", "true")
            .with("admin.needClientAuth", "true")
            .with("admin.rateLimiterIntervalInMS", "0")
            .with("ssl.quorum.keyStore.location", &ca.file("server.store.pem"))
            .with(
                "ssl.quorum.trustStore.location",
                &ca.concat_files("servers.pem", &["ca.pem", "namesake.pem"]),
            )
    });
    let client = eventually("the client connects", || {
        builder(ca.client("backup")).connect_blocking(&server.address.to_string())
    });
    client.set_acl("/", [Acl::new(Perms::ALL, "x509", "CN=backup")]).wait().unwrap();
    for (name, status) in [("backup", 200), ("app", 403), ("namesake", 401)] {
        let mut curl = Command::new("curl");
        curl.args([
            "-si",
            "-m",
            "60",
            "--noproxy",
            "*",
            "-H",
            "Authorization: x509",
            "--cacert",
            &ca.file("ca.pem"),
        ])
        .args(["--cert", &ca.file(&format!("{name}.store.pem"))])
        .arg(format!("https://127.0.0.1:{port}/commands/snapshot?streaming=false"));
        eventually("the response has the expected status", || {
            check_contains(text(&curl.output().unwrap().stdout), &format!("HTTP/1.1 {status}"))
        });
    }
}

#[test]
#[ignore = "needs openssl and curl"]
fn one_metrics_port_serves_both_http_and_https() {
    let ca = TestCa::new();
    ca.issue_with("metrics", "subjectAltName=IP:127.0.0.1", "-enddate 21000101000000Z");
    let (key, trusted, port) =
        (ca.file("metrics.store.pem"), ca.file("ca.pem"), free_port().unwrap().to_string());
    let _server = ServerSpec::new(zabra_program())
        .with(
            "metricsProvider.className",
            "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        )
        .with("metricsProvider.httpHost", "127.0.0.1")
        .with("metricsProvider.httpPort", &port)
        .with("metricsProvider.httpsPort", &port)
        .with("metricsProvider.ssl.keyStore.location", &key)
        .with("metricsProvider.ssl.keyStore.type", "PEM")
        .with("metricsProvider.ssl.trustStore.location", &trusted)
        .with("metricsProvider.ssl.trustStore.type", "PEM")
        .start()
        .unwrap();
    for scheme in ["http", "https"] {
        let url = format!("{scheme}://127.0.0.1:{port}/metrics");
        let words = ["-s", "-m", "30", "--noproxy", "*", "--cacert", &trusted, "--cert", &key, &url];
        let output = Command::new("curl").args(words).output().unwrap();
        assert!(text(&output.stdout).contains("zabra_serving 1.0"), "{url}: {output:?}");
    }
}
