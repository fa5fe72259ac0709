//! Tests of the client, the shell and the tools over TLS, using the same TLS settings as Java clients.
//!
//! Test tags: serial, suite=security

mod certificates;
mod check;
mod cves;
mod host_names;
mod joining;
mod lines;
mod listeners;
mod members;
mod operators;
mod revocation;
mod test_ca;
mod third_party;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use zabra_client::{Acl, Client, ClientBuilder, Perms, StoreOptions, Tls, TlsOptions};
use zabra_testkit::{JvmOptions, Program, ServerSpec, ZooCfg, ZooKeeperInstall, eventually, free_port};

/// Returns the path of a test store or certificate. The `make` script in that directory generates them.
fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tls/tests/fixtures").join(name).canonicalize().unwrap()
}

fn store(name: &str) -> StoreOptions {
    StoreOptions { location: Some(fixture(name)), ..StoreOptions::default() }
}

fn builder(options: TlsOptions) -> ClientBuilder {
    Client::builder().connect_within(Duration::from_secs(10)).dial(Tls::new(options).unwrap())
}

fn zabra(words: &[&str], flags: &str) -> Output {
    Command::new(crate::zabra_bin())
        .args(words)
        .env_remove("ZABRA_SERVER")
        .env("CLIENT_JVMFLAGS", flags)
        .output()
        .unwrap()
}

/// Returns the command that runs a Zabra server.
fn zabra_program() -> Program {
    Program::Native(vec![crate::zabra_bin().into(), "server".into()])
}

/// Returns an error unless `text` contains `words`.
fn check_contains(text: &str, words: &str) -> Result<(), String> {
    if text.contains(words) { Ok(()) } else { Err(format!("no {words:?} in:\n{text}")) }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// Adds a TLS port to `spec`, with a certificate for 127.0.0.1.
pub(crate) fn with_tls_port(spec: ServerSpec, port: u16) -> ServerSpec {
    spec.with("secureClientPort", &port.to_string())
        .with("secureClientPortAddress", "127.0.0.1")
        .with("serverCnxnFactory", "org.apache.zookeeper.server.NettyServerCnxnFactory")
        .with("ssl.keyStore.location", fixture("stores/keytool.jks").to_str().unwrap())
        .with("ssl.keyStore.password", "secret")
        .with("ssl.trustStore.location", fixture("certificates/ca.pem").to_str().unwrap())
}

// The test takes too long for the gate's `security` step.
// Test tags: suite=external
#[test]
#[ignore = "needs ZooKeeper"]
fn tls_clients_work_with_zookeeper() {
    let zookeeper = ZooKeeperInstall::require();
    let port = free_port().unwrap();
    let server =
        with_tls_port(ServerSpec::new(zookeeper.program(&JvmOptions::small())), port).start().unwrap();
    check_tls_clients(port);

    // Netty waits for the five bytes of a TLS record header, so a four-letter word gets no alert.
    let done = zabra(&["status", &format!("127.0.0.1:{port}")], "");
    assert!(text(&done.stdout).contains("add --secure"), "{done:?}");
    assert!(text(&done.stderr).contains("state unknown"), "{done:?}");
    assert_eq!(done.status.code(), Some(1));
    drop(server);
}

#[test]
fn clients_connect_to_zabra_over_tls_and_the_config_check_describes_the_certificate() {
    let port = free_port().unwrap();
    let server = with_tls_port(ServerSpec::new(zabra_program()), port).start().unwrap();
    check_tls_clients(port);

    let done = zabra(&["status", &format!("127.0.0.1:{port}"), &format!("localhost:{port}")], "");
    let summary = text(&done.stderr);
    assert!(
        summary.starts_with("the state of the ensemble is unknown") && !summary.contains("not serving"),
        "{done:?}"
    );
    assert_eq!(done.status.code(), Some(1));

    // `--check` describes the certificate without starting the server.
    let config = server.home().join("zoo.cfg");
    let done = zabra(&["server", "--check", config.to_str().unwrap()], "");
    let expected = "secureClientPort: certificate CN=zk1.example.com for zk1.example.com, 127.0.0.1, issued by CN=Test \
                    CA,O=Zabra, valid until 2124-01-01 00:00 UTC\n";
    assert!(done.status.success() && text(&done.stderr).contains(expected), "{done:?}");
}

#[test]
fn server_check_reports_key_and_trust_store_problems() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("zoo.cfg");
    let check = |key: &str, trusted: &str| {
        ZooCfg::new()
            .with_data_dir(folder.path())
            .with("secureClientPort", 1)
            .with("ssl.keyStore.location", fixture(key).display())
            .with("ssl.trustStore.location", fixture(trusted).display())
            .write(&config)
            .unwrap();
        let done = zabra(&["server", "--check", config.to_str().unwrap()], "");
        (done.status.success(), text(&done.stderr).to_owned())
    };
    let (is_good, reported) = check("stores/mismatch.pem", "certificates/ca.pem");
    assert!(
        !is_good && reported.contains("the private key 'key' does not match its certificate"),
        "{reported}"
    );
    let (is_good, reported) = check("stores/plain.pem", "certificates/expired.pem");
    let expected = "warning: the trusted certificate CN=expired expired on 2020-01-01 00:00 UTC";
    assert!(is_good && reported.contains(expected), "{reported}");
}

/// Runs the client, the shell and the tools against a server configured by `with_tls_port`.
fn check_tls_clients(port: u16) {
    let server = format!("127.0.0.1:{port}");
    let known = TlsOptions {
        key_store: store("stores/client.pem"),
        trust_store: store("certificates/ca.pem"),
        ..TlsOptions::client()
    };
    // ZooKeeper opens the TLS port some time after the plaintext port.
    let client = eventually("the client connects", || builder(known.clone()).connect_blocking(&server));
    client.create("/hers", "x").acl([Acl::new(Perms::ALL, "x509", "CN=client")]).wait().unwrap();
    assert_eq!(client.get("/hers").wait().unwrap().0, "x");
    // A value that spans several TLS records.
    let long = vec![7; 500_000];
    client.set("/hers", long.clone()).wait().unwrap();
    assert_eq!(client.get("/hers").wait().unwrap().0, long);

    let refused = |options: TlsOptions, server: &str| {
        let builder = builder(options).connect_within(Duration::from_secs(2));
        builder.connect_blocking(server).unwrap_err().to_string()
    };
    let cases = [
        (
            TlsOptions { trust_store: store("certificates/other-ca.pem"), ..known.clone() },
            &server,
            "CN=zk1.example.com was issued by CN=Test CA,O=Zabra, which is not in the trust store",
        ),
        (
            known.clone(),
            &format!("localhost:{port}"),
            "the certificate CN=zk1.example.com is for zk1.example.com, 127.0.0.1, not for localhost",
        ),
        (
            TlsOptions { key_store: StoreOptions::default(), ..known.clone() },
            &server,
            "the peer rejected the connection: it requires a client certificate",
        ),
        (
            TlsOptions { key_store: store("stores/sha1.pem"), ..known.clone() },
            &server,
            "from a CA in its trust store",
        ),
    ];
    // Each client retries until its timeout, so all of them wait at the same time.
    std::thread::scope(|scope| {
        for (options, server, expected) in cases {
            scope.spawn(move || {
                let error = refused(options, server);
                assert!(error.contains(expected), "{error}");
            });
        }
    });

    // The command-line tools, configured by JVM flags or by a properties file.
    let properties = [
        "zookeeper.client.secure=true".to_owned(),
        "zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty".to_owned(),
        format!("zookeeper.ssl.keyStore.location={}", fixture("stores/client.pem").display()),
        format!("zookeeper.ssl.trustStore.location={}", fixture("stores/trust.jks").display()),
        "zookeeper.ssl.trustStore.password=secret".to_owned(),
    ];
    let flags = properties.iter().map(|property| format!("-D{property} ")).collect::<String>();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("client.cfg");
    std::fs::write(&file, properties.join("\n")).unwrap();
    let file = file.to_str().unwrap();
    let stores = flags.replace("-Dzookeeper.client.secure=true", "");
    for (words, flags, expected) in [
        (
            &["shell", "--secure", "--auth", "digest:ann:x", "-s", &server, "whoami"][..],
            stores.as_str(),
            "digest: ann",
        ),
        (&["zkcli", "--secure=true", "-server", &server, "ls", "/"], &stores, "[hers, zookeeper]"),
        (&["connection-check", "--secure", "-s", &server], &stores, "mode: standalone"),
        (&["shell", "-s", &server, "getAcl", "/hers"], &flags, "'x509,'CN=client"),
        (&["shell", "-client-configuration", file, "-s", &server, "ls", "/"], "", "hers"),
        (&["zkcli", "-client-configuration", file, "-server", &server, "ls", "/"], "", "[hers, zookeeper]"),
        (&["status", &server], &flags, "standalone"),
        (&["status", "--client-configuration", file, &server], "", "standalone"),
        (&["ask", "--server", &server, "ruok"], &flags, "imok"),
    ] {
        let done = zabra(words, flags);
        assert!(text(&done.stdout).contains(expected), "{words:?}: {done:?}");
        assert!(done.status.success(), "{words:?}: {done:?}");
    }
    // Values that span many TLS records, with more data in flight than the socket buffer holds.
    for more in ["--size 200000 --load 2x8", "--rate 50 --load 2x1"] {
        let line = format!("bench run {server} --nodes 2 --warm-up 0 --seconds 0.2 {more}");
        let done = zabra(&line.split(' ').collect::<Vec<_>>(), &flags);
        assert!(done.status.success() && !text(&done.stdout).contains("ERRORS"), "{done:?}");
    }
    let client = eventually("the client connects", || builder(known.clone()).connect_blocking(&server));
    assert_eq!(client.get(zabra_load::node(1)).wait().unwrap().0.len(), 100);
    let done = zabra(&["ask", "--secure=false", "--server", &server, "ruok"], &flags);
    assert!(!done.status.success() && done.stdout.is_empty(), "{done:?}");

    // `tls-check` reports each step of the connection.
    let check = |server: &str, flags: &str| {
        let done = zabra(&["tls-check", server], flags);
        (done.status.success(), text(&done.stdout).to_owned() + text(&done.stderr))
    };
    let (is_good, reported) = check(&server, &flags);
    assert!(
        is_good
            && reported.contains("ok    answer       the server accepted the connection; mode: standalone"),
        "{reported}"
    );
    let (is_good, reported) = check(&format!("localhost:{port}"), &flags);
    assert!(
        !is_good && reported.contains("ok    certificate  CN=zk1") && reported.contains("FAIL  host"),
        "{reported}"
    );
    let anonymous = flags.replace("-Dzookeeper.ssl.keyStore.location", "-Dx");
    let (is_good, reported) = check(&server, &anonymous);
    let expected = "FAIL  answer       the peer rejected the connection: it requires a client certificate";
    assert!(!is_good && reported.contains(expected), "{reported}");
}

/// A server must never reveal passwords in its log or in command output. This applies to every way of
/// configuring a password, even under a misspelt key.
#[test]
fn passwords_never_appear_in_logs_or_responses() {
    const SECRET: &str = "hunter2";
    let folder = tempfile::tempdir().unwrap();
    let users = folder.path().join("jaas.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    std::fs::write(&users, format!("Server {{ {module} user_bob=\"{SECRET}\"; }};")).unwrap();
    let (client, admin) = (free_port().unwrap(), free_port().unwrap());
    let config = folder.path().join("zoo.cfg");
    let lines = format!(
        "DigestAuthenticationProvider.superDigest=super:{SECRET}\n\
         ssl.keyStore.password={SECRET}\nssl.trustStore.password {SECRET}\n\
         ssl.quorum.keyStore.password=\\\n  {SECRET}\nssl.keystore.password={SECRET}\n\
         ssl.keyStore.pasword={SECRET}\nSASLAuthenticationProvider.superPassword={SECRET}\n\
         ssl.keyStore.location=-----BEGIN PRIVATE KEY----- {SECRET} -----END PRIVATE KEY-----\n\
         ssl.quorum.keyStore.location=-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----\n"
    );
    ZooCfg::new()
        .with_data_dir(folder.path().join("data"))
        .with("clientPort", client)
        .with("admin.serverAddress", "127.0.0.1")
        .with("admin.serverPort", admin)
        .with_four_letter_words()
        .with_lines(&lines)
        .write(&config)
        .unwrap();
    let flags = format!(
        "-Djava.security.auth.login.config={} -Dzookeeper.ssl.keyStore.password={SECRET} \
         -Dzookeeper.ssl.keystore.pasword={SECRET} -Djavax.net.ssl.keyStorePassword={SECRET}",
        users.display()
    );
    let log = folder.path().join("log");
    let mut server = Command::new(crate::zabra_bin())
        .args(["server", config.to_str().unwrap()])
        .env("SERVER_JVMFLAGS", flags)
        .env("RUST_LOG", "debug")
        .env("TMPDIR", folder.path())
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let get = |path: &str| {
        use std::io::{Read, Write};
        let mut answer = Vec::new();
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", admin))?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        stream.read_to_end(&mut answer)?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&answer).into_owned())
    };
    let begun = std::time::Instant::now();
    let list = loop {
        match get("/commands") {
            Ok(list) => break list,
            Err(_) => {
                assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", std::fs::read_to_string(&log))
            }
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let mut outputs: Vec<_> = list
        .split('"')
        .filter(|link| link.starts_with("/commands/"))
        .map(|path| (path, get(path).unwrap()))
        .collect();
    assert!(outputs.len() > 20 && outputs.iter().any(|(_, answer)| answer.contains("superDigest=***")));
    let process = format!("/proc/{}/cmdline", server.id());
    outputs.push(("the command line", std::fs::read_to_string(process).unwrap()));
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], client));
    for word in ["conf", "envi", "mntr", "srvr"] {
        outputs.push((word, zabra_testkit::four_letter(address, word, Duration::from_secs(10)).unwrap()));
    }
    server.kill().unwrap();
    server.wait().unwrap();
    outputs.push(("the log", std::fs::read_to_string(&log).unwrap()));
    for (place, text) in outputs {
        assert!(!text.contains(SECRET), "{place}: {text}");
    }
}
