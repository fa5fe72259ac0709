//! Tests of TLS ports: which clients are accepted, which identity they get, and that data arrives intact.
//!
//! The raw clients used by the other tests connect through a tunnel that handles TLS.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;
use zabra_config::{AuthProvider, ClientAuth, Config, Endpoint, ProviderClass, StoreOptions, TlsOptions};
use zabra_proto::{AclEntry, OpCode};
use zabra_server::Server;
use zabra_testkit::{Body, RawClient, RawRequest, Received, Shape, four_letter};
use zabra_tls::TlsContext;
use zabra_tls::rustls::pki_types::ServerName;
use zabra_types::Perms;

/// The timeout for waiting in tests. It is generous enough for a busy machine, so only a failing test reaches
/// it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a key store or trust store from the `zabra-tls` fixtures.
fn fixture(name: &str) -> StoreOptions {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tls/tests/fixtures").join(name);
    StoreOptions { location: Some(path), ..StoreOptions::default() }
}

fn server_tls(client_auth: ClientAuth) -> TlsOptions {
    TlsOptions {
        key_store: fixture("stores/plain.pem"),
        trust_store: fixture("certificates/ca.pem"),
        client_auth,
        ..TlsOptions::client()
    }
}

/// Returns the options of a client that trusts the server and presents the certificate in `key`, if given.
fn client_tls(key: Option<&str>) -> TlsOptions {
    let key_store = key.map_or_default(fixture);
    TlsOptions { key_store, hostname_verification: false, ..server_tls(ClientAuth::Need) }
}

fn config(dir: &Path, client_auth: ClientAuth) -> Config {
    let mut config = Config::default();
    config.listen.client = None;
    config.listen.secure_client = Some(Endpoint::loopback(0));
    config.client_tls = server_tls(client_auth);
    config.access.providers = vec![AuthProvider { suffix: "x509".to_owned(), class: ProviderClass::X509 }];
    config.admin.enabled = false;
    config.storage.data_dir = dir.to_owned();
    config.storage.data_log_dir = dir.to_owned();
    config
}

struct TestServer {
    runtime: Runtime,
    server: Server,
}

impl TestServer {
    fn start(config: Config) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let server = runtime.block_on(Server::start(config)).expect("the server starts");
        Self { runtime, server }
    }

    fn secure(&self) -> SocketAddr {
        self.server.secure_client_address().expect("it has a port for TLS")
    }

    /// Opens a plaintext port that forwards its connections to `to` over TLS.
    fn tunnel(&self, to: SocketAddr, tls: TlsOptions) -> SocketAddr {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        listener.set_nonblocking(true).expect("set");
        let address = listener.local_addr().expect("an address");
        self.runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).expect("in a runtime");
            while let Ok((mut plain, _)) = listener.accept().await {
                let tls = tls.clone();
                tokio::spawn(async move {
                    // Any error closes the connection, which is what the client observes.
                    let mut encrypted = connect(to, tls).await?;
                    copy_bidirectional(&mut plain, &mut encrypted).await
                });
            }
        });
        address
    }

    fn client(&self, key: Option<&str>) -> RawClient {
        let (client, connected) =
            RawClient::connect(self.tunnel(self.secure(), client_tls(key)), 10_000).expect("connected");
        assert!(connected.is_accepted());
        client
    }
}

async fn connect(to: SocketAddr, tls: TlsOptions) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let context = TlsContext::load(tls).expect("the fixtures can be read");
    let socket = TcpStream::connect(to).await?;
    TlsConnector::from(context.client_config()).connect(ServerName::from(to.ip()), socket).await
}

#[test]
fn client_certificate_grants_x509_identity() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::start(config(dir.path(), ClientAuth::Want));
    let mut owner = server.client(Some("stores/client.pem"));
    let created = owner.call(&create_for_subject("/mine", "CN=client")).unwrap();
    assert_eq!(created.err, 0);
    let read = RawRequest::read(OpCode::GetData, "/mine", false);
    assert_eq!(owner.call(&read).unwrap().err, 0);

    let mut anonymous = server.client(None);
    assert_eq!(anonymous.call(&read).unwrap().err, -102, "NoAuth");
    let mut other = server.client(Some("stores/rsa.pem"));
    assert_eq!(other.call(&read).unwrap().err, -102, "NoAuth");
}

#[test]
fn large_pipelined_replies_arrive_intact_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::start(config(dir.path(), ClientAuth::Need));
    let mut client = server.client(Some("stores/client.pem"));
    let data: Vec<u8> = (0..900_000_u32).map(|i| (i % 251) as u8).collect();
    assert_eq!(client.call(&RawRequest::create("/long", &data, 0)).unwrap().err, 0);
    // Request more than the socket buffers hold before reading anything.
    let read = RawRequest::read(OpCode::GetData, "/long", false);
    client.send_all((1..=40).map(|xid| (xid, &read))).unwrap();
    for _ in 1..=40 {
        let reply = client.receive_reply(Shape::of(read.op)).unwrap();
        let Body::DataStat(got, _) = &reply.body else { panic!("no data: {reply:?}") };
        assert!(got.0.as_deref() == Some(&data[..]), "the data was corrupted in transit");
    }
}

#[test]
fn client_without_trusted_certificate_is_refused() {
    let is_refused = |address| {
        let mut client = RawClient::open(address).unwrap();
        // The connection may already be closed.
        let _ = client.send_connect(&zabra_testkit::new_session_request(10_000));
        matches!(client.receive(TIMEOUT), Ok(Received::Closed) | Err(_))
    };
    let client = "stores/client.pem";
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let server = TestServer::start(config(dirs[0].path(), ClientAuth::Need));
    assert!(is_refused(server.tunnel(server.secure(), client_tls(None))), "without a certificate");
    assert!(is_refused(server.secure()), "without TLS");
    server.client(Some(client));

    let mut config = config(dirs[1].path(), ClientAuth::Need);
    config.client_tls.trust_store = fixture("certificates/other-ca.pem");
    let server = TestServer::start(config);
    assert!(
        is_refused(server.tunnel(server.secure(), client_tls(Some(client)))),
        "with a certificate from another CA"
    );
}

#[test]
fn port_unification_accepts_tls_and_plaintext() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), ClientAuth::None);
    config.listen.secure_client = None;
    config.listen.client = Some(Endpoint::loopback(0));
    config.listen.port_unification = true;
    let server = TestServer::start(config);
    let port = server.server.client_address().unwrap();
    for address in [port, server.tunnel(port, client_tls(None))] {
        let (mut client, _) = RawClient::connect(address, 10_000).unwrap();
        assert_eq!(client.call(&RawRequest::read(OpCode::Exists, "/", false)).unwrap().err, 0);
        assert!(four_letter(address, "srvr", TIMEOUT).unwrap().contains("Mode: standalone"));
    }
}

#[test]
fn certificate_is_reloaded_without_restart() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key.pem");
    let copy = |name: &str| std::fs::copy(location(&fixture(name)), &key).unwrap();
    copy("stores/plain.pem");
    let mut config = config(&dir.path().join("data"), ClientAuth::Want);
    config.client_tls.key_store.location = Some(key.clone());
    let server = TestServer::start(config);
    let mut early = server.client(None);
    let shown = || {
        server.runtime.block_on(async {
            let encrypted = connect(server.secure(), client_tls(None)).await.unwrap();
            encrypted.get_ref().1.peer_certificates().unwrap()[0].clone()
        })
    };
    let first = shown();
    copy("stores/rsa.pem");
    let begun = std::time::Instant::now();
    while shown() == first {
        assert!(begun.elapsed() < TIMEOUT, "the old certificate is still shown");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(
        early.call(&RawRequest::read(OpCode::Exists, "/", false)).unwrap().err,
        0,
        "existing connections stay open"
    );
}

#[test]
fn admin_port_unification_accepts_https_and_http() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), ClientAuth::None);
    config.quorum_tls = TlsOptions { prefix: TlsOptions::quorum().prefix, ..server_tls(ClientAuth::Need) };
    config.admin.enabled = true;
    config.admin.listen = Endpoint::loopback(0);
    config.admin.port_unification = true;
    let server = TestServer::start(config);
    let address = server.server.admin_address().unwrap();
    let request = b"GET /commands/ruok HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    server.runtime.block_on(async {
        let (mut plain, mut encrypted) = (String::new(), String::new());
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request).await.unwrap();
        stream.read_to_string(&mut plain).await.unwrap();
        let mut stream = connect(address, client_tls(None)).await.unwrap();
        stream.write_all(request).await.unwrap();
        stream.read_to_string(&mut encrypted).await.unwrap();
        for answer in [plain, encrypted] {
            assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"ruok\""), "{answer}");
        }
    });
}

#[test]
fn unusable_key_store_or_trust_store_for_the_admin_server_disables_only_the_admin_server() {
    let quorum = TlsOptions { prefix: TlsOptions::quorum().prefix, ..server_tls(ClientAuth::Need) };
    let no_key = TlsOptions { key_store: fixture("certificates/ca.pem"), ..quorum.clone() };
    let no_trust_store = TlsOptions { trust_store: StoreOptions::default(), ..quorum };
    for (stores, need_client_auth, has_admin) in
        [(no_key, false, false), (no_trust_store.clone(), true, false), (no_trust_store, false, true)]
    {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path(), ClientAuth::None);
        config.quorum_tls = stores;
        config.admin.enabled = true;
        config.admin.listen = Endpoint::loopback(0);
        config.admin.force_https = true;
        config.admin.need_client_auth = need_client_auth;
        let server = TestServer::start(config);
        assert_eq!(server.server.admin_address().is_some(), has_admin);
        server.client(None);
    }
}

fn location(store: &StoreOptions) -> PathBuf {
    store.location.clone().expect("a fixture is a file")
}

/// Returns a request that creates a znode accessible only to the certificate with this subject.
fn create_for_subject(path: &str, subject: &str) -> RawRequest {
    let holder = AclEntry { perms: Perms::ALL, scheme: Some("x509".into()), id: Some(subject.into()) };
    RawRequest::create_with(OpCode::Create, path, Some(b""), Some(&[holder]), 0, 0)
}

#[test]
fn pending_tls_handshakes_do_not_count_towards_the_connection_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), ClientAuth::Need);
    config.listen.connections_max = Some(1);
    let server = TestServer::start(config);
    let silent: Vec<_> = (0..3).map(|_| std::net::TcpStream::connect(server.secure()).unwrap()).collect();
    let mut client = server.client(Some("stores/client.pem"));
    assert_eq!(client.call(&RawRequest::read(OpCode::GetData, "/", false)).unwrap().err, 0);
    // Established connections still count towards the limit.
    let mut second =
        RawClient::open(server.tunnel(server.secure(), client_tls(Some("stores/client.pem")))).unwrap();
    let _ = second.send_connect(&zabra_testkit::new_session_request(10_000));
    assert!(matches!(second.receive(TIMEOUT), Ok(Received::Closed) | Err(_)));
    drop(silent);
}

#[test]
fn tls_port_serves_xid64_session() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::start(config(dir.path(), ClientAuth::None));
    crate::xid64::check_session(server.tunnel(server.secure(), client_tls(None)));
}
