//! Tests of TLS for the ensemble, and of the switch to encryption. `corral/testing/run networks.encryption` tests
//! the tunnel.
//!
//! Test tags: slow

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use corral_store::Store;
use zabra_client::{Client, StoreOptions, Tls, TlsOptions};
use zabra_testkit::{free_port, free_ports};

use crate::cloud::{Cloud, corral};

/// A cloud key in the format of earlier releases, without the prefix that indicates TLS support.
const OLD_KEY: &str = "0123456789ab4def0123456789abcdef0123456789ab4def0123456789abcdef";

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn pem(file: PathBuf) -> StoreOptions {
    StoreOptions { location: Some(file), ..StoreOptions::default() }
}

/// Connects to an embedded ensemble, using the TLS certificate in a host's data directory. Uses plaintext if
/// the directory was written by a release without TLS support.
pub(crate) async fn connect(data: &Path, server: &str, key: &str) -> Store {
    let mut client = Client::builder();
    if data.join("tls").exists() {
        let options = TlsOptions {
            key_store: pem(data.join("tls/ensemble.pem")),
            trust_store: pem(data.join("tls/ensemble-ca.pem")),
            hostname_verification: false,
            ..TlsOptions::client()
        };
        client = client.dial(Tls::new(options).unwrap());
    }
    Store::connect_with(client, server, "/corral", key).await.unwrap()
}

/// Returns an ensemble server's answer to a plaintext `srvr` request, in lower case.
pub(crate) fn plaintext_status(server: &str) -> String {
    status_over(TcpStream::connect(server).unwrap())
}

/// Like [`plaintext_status`], for an open connection.
pub(crate) fn status_over(mut stream: TcpStream) -> String {
    let mut answer = Vec::new();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let _ = stream.write_all(b"srvr\n").and_then(|()| stream.read_to_end(&mut answer));
    String::from_utf8_lossy(&answer).to_lowercase()
}

pub(crate) fn answers_plaintext(server: &str) -> bool {
    plaintext_status(server).contains("zookeeper")
}

fn status(cloud: &Cloud) -> String {
    let listed = cloud.api(&["listConfigurations", "name=network.encryption.status"]);
    listed["configuration"][0]["value"].as_str().unwrap().to_owned()
}

/// The data directories and the key file of a cloud's hosts.
struct Site(tempfile::TempDir);

impl Site {
    fn with_key(key: &str) -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        fs::write(site.file("key"), key).unwrap();
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn options<'a>(&self, up: &'a mut Command, arguments: &[&str]) -> &'a mut Command {
        up.args(["--pretend", "--session-timeout", "10", "--key"]).arg(self.file("key")).args(arguments)
    }

    fn spawn(&self, name: &str, arguments: &[&str]) -> Cloud {
        Cloud::spawn(&self.file(name), |up| self.options(up, arguments))
    }

    /// Runs `corral up`, expects it to refuse to start, and returns its stderr.
    fn refusal(&self, name: &str, arguments: &[&str]) -> String {
        let mut up = Command::new("timeout");
        up.args(["60", crate::corral_bin(), "up", "--port", "0"]).env("CORRAL_DATA", self.file(name));
        let output = self.options(&mut up, arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Makes the host `name` join a server that has no TLS. Returns whether the host falls back to plaintext.
    fn uses_plaintext(&self, name: &str, arguments: &[&str]) -> bool {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap().to_string();
        let _host = Cloud::spawn(&self.file(name), |up| {
            self.options(up, arguments).args(["--join", &address]).stderr(Stdio::null())
        });
        // A host that allows plaintext uses it for the connection after the failed handshake. Every TLS
        // handshake starts with the byte 0x16.
        let (sender, first_bytes) = mpsc::channel();
        thread::spawn(move || {
            for stream in server.incoming().take(2) {
                let mut first = [0];
                let _ = sender.send(stream.unwrap().read_exact(&mut first).map(|()| first[0]));
            }
        });
        (0..2).any(|_| first_bytes.recv_timeout(TIMEOUT).expect("the host did not connect").unwrap() != 0x16)
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(5).unwrap().start)
}

#[test]
fn new_cloud_accepts_only_tls_connections_from_hosts_that_have_the_cloud_key() {
    let (site, address) = (Site::with_key(OLD_KEY), free_address());
    let first = site.spawn("first", &["--hosts", &address, "--address", &address]).ready();
    assert!(first.greeting.contains("hosts     encrypted\n"), "{}", first.greeting);
    assert!(!answers_plaintext(&address));
    let second = site.spawn("second", &["--join", &address]).ready();
    assert_eq!(status(&second), "on");
    assert!(second.run(&["hosts"]).stderr.is_empty());
    assert!(first.run_err(&["set", "network.encryption", "false"]).contains("cannot be turned off"));

    let stranger = Site::with_key("another key").refusal("host", &["--join", &address]);
    assert!(stranger.contains("--key"), "{stranger}");
    // The host remembers the real voter. If that voter still ran, the host might never try the test's listener.
    assert!(second.end("TERM") && first.end("TERM"));
    assert!(
        !site.uses_plaintext("second", &["--no-encryption"]),
        "a host that has encrypted must not go back"
    );
}

#[test]
fn new_host_refuses_an_empty_key_file() {
    let refusal = Site::with_key("\n").refusal("host", &["--join", &free_address()]);
    assert!(refusal.contains("is empty; create a key"), "{refusal}");
}

#[test]
fn new_host_falls_back_to_plaintext_only_on_request() {
    let generated = corral(Path::new("/")).arg("key").output().unwrap().stdout;
    assert!(!Site::with_key(&String::from_utf8(generated).unwrap()).uses_plaintext("host", &[]));
    assert!(!Site::with_key(OLD_KEY).uses_plaintext("host", &[]));
    assert!(Site::with_key(OLD_KEY).uses_plaintext("host", &["--no-encryption"]));
}

#[test]
fn host_that_is_older_than_encryption_keeps_plaintext_but_one_that_has_lost_its_record_does_not() {
    let site = Site::with_key(OLD_KEY);
    for name in ["old", "damaged"] {
        fs::create_dir(site.file(name)).unwrap();
        for file in ["host.id", "zone.id"] {
            fs::write(site.file(name).join(file), "01234567-89ab-4def-8123-456789abcdef").unwrap();
        }
    }
    assert!(site.uses_plaintext("old", &[]));
    fs::write(site.file("damaged/encryption.json"), "{").unwrap();
    assert!(site.refusal("damaged", &["--join", &free_address()]).contains("sends no plaintext"));
    fs::remove_file(site.file("damaged/encryption.json")).unwrap();
    assert!(!site.uses_plaintext("damaged", &[]));
}

#[test]
fn unencrypted_cloud_prints_a_warning_and_one_command_enables_encryption() {
    let (site, address) = (Site::with_key(OLD_KEY), free_address());
    let first = site.spawn("first", &["--hosts", &address, "--address", &address, "--no-encryption"]).ready();
    assert!(first.greeting.contains("NOT ENCRYPTED") && answers_plaintext(&address), "{}", first.greeting);
    assert!(
        site.refusal("strict", &["--join", &address, "--require-encryption"]).contains("is not encrypted")
    );
    let start = |name, roles| site.spawn(name, &["--join", &address, "--only", roles]).ready();
    let (agent, api) = (start("agent", "agent"), start("api", "api"));
    assert!(String::from_utf8(first.run(&["hosts"]).stderr).unwrap().contains("is not encrypted"));

    assert!(agent.end("TERM") && api.end("TERM"));
    assert!(first.run_err(&["set", "network.encryption", "true"]).contains("is offline"));
    let _agent = start("agent", "agent");
    assert!(
        first
            .run_ok(&["set", "network.encryption", "true"])
            .contains("All traffic between hosts is encrypted")
    );
    assert!(!answers_plaintext(&address));
    // This host missed the switch.
    assert_eq!(status(&start("api", "api")), "on");
}

#[test]
fn external_ensemble_is_reached_with_tls() {
    let site = Site::with_key(OLD_KEY);
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(site.file("both.pem"), issued.signing_key.serialize_pem() + &issued.cert.pem()).unwrap();
    let (file, port) = (site.file("both.pem").display().to_string(), free_port().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = zabra_embedded::Server::builder()
        .set("secureClientPort", port.to_string())
        .set("secureClientPortAddress", "127.0.0.1")
        .set("ssl.keyStore.location", &file)
        .set("ssl.trustStore.location", &file);
    let _server = runtime.block_on(server.start()).unwrap();
    let ensemble = format!("127.0.0.1:{port}");
    let tls =
        ["--ensemble", &ensemble, "--ensemble-ca", &file, "--ensemble-cert", &file, "--require-encryption"];
    assert_eq!(status(&site.spawn("host", &tls).ready()), "on");
    let missing = site.refusal("other", &["--ensemble", &ensemble, "--ensemble-ca", "/no/such/file"]);
    assert!(missing.contains("--ensemble-ca"), "{missing}");
}
