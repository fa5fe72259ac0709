//! Shared test helpers: servers, clients, timeouts and fault injection.

mod wire;

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use zabra_client::{Client, ClientBuilder};
use zabra_embedded::Server;
use zabra_recipes::cache::CacheEvent;
use zabra_testkit::{JvmOptions, ServerProcess, ServerSpec, ZooKeeperInstall};
use zabra_types::SessionId;

pub(crate) use wire::Wire;

/// The timeout for anything that a test waits for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Sessions must outlast a restart of ZooKeeper's JVM on a busy machine.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);
/// The interval at which the server checks for expired containers and TTL nodes, in milliseconds.
const CONTAINER_CHECK_INTERVAL_MS: &str = "100";

/// Awaits `future`, and fails the test if it times out.
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(WAIT_TIMEOUT, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what}: timed out after {WAIT_TIMEOUT:?}"),
    }
}

/// Starts a client and waits for its first connection. Use this for clients with a short connect timeout
/// (`connect_within`), because the first connection can take longer than that on a loaded machine.
pub(crate) async fn start_and_wait_connected(builder: ClientBuilder, server: &Server) -> Client {
    let client = builder.start(&server.connect_string()).unwrap();
    soon("a connection", async { while client.sync("/").await.is_err() {} }).await;
    client
}

/// Formats a cache event as a short string.
pub(crate) fn format_event(event: &CacheEvent) -> String {
    let text = |data: &[u8]| String::from_utf8_lossy(data).into_owned();
    match event {
        CacheEvent::Created(node) => format!("+{}={}", node.path, text(&node.data)),
        CacheEvent::Changed { old, new } => format!("{}={}->{}", new.path, text(&old.data), text(&new.data)),
        CacheEvent::Deleted(old) => format!("-{}={}", old.path, text(&old.data)),
        CacheEvent::Failed { path, error } => format!("!{path} {:?}", error.keeper()),
        other => format!("{other:?}"),
    }
}

/// The test fixture: a Zabra or ZooKeeper server, and a chroot path that isolates one test's znodes.
pub(crate) struct World {
    server: AnyServer,
    chroot: String,
    clients: Mutex<Vec<Client>>,
}

#[derive(Clone)]
pub(crate) enum AnyServer {
    Zabra(Arc<Server>),
    ZooKeeper(Arc<Mutex<ServerProcess>>),
}

impl AnyServer {
    /// Starts a Zabra server with TTL nodes enabled and a short expiry check interval.
    pub(crate) async fn zabra() -> Self {
        let server = Server::builder()
            .set("extendedTypesEnabled", "true")
            .set("znode.container.checkIntervalMs", CONTAINER_CHECK_INTERVAL_MS);
        Self::Zabra(Arc::new(server.start().await.unwrap()))
    }

    /// Starts an Apache ZooKeeper server with TTL nodes enabled and a short expiry check interval.
    pub(crate) async fn zookeeper() -> Self {
        let install = ZooKeeperInstall::require();
        let spec = ServerSpec::new(install.program(&JvmOptions::small()))
            .with_property("zookeeper.extendedTypesEnabled", "true")
            .with_property("znode.container.checkIntervalMs", CONTAINER_CHECK_INTERVAL_MS);
        let server = tokio::task::spawn_blocking(move || spec.start()).await.unwrap().unwrap();
        Self::ZooKeeper(Arc::new(Mutex::new(server)))
    }

    fn hosts(&self) -> String {
        match self {
            Self::Zabra(server) => server.connect_string(),
            Self::ZooKeeper(server) => server.lock().unwrap().addr().to_string(),
        }
    }
}

impl World {
    pub(crate) fn new(server: &AnyServer, body: &str) -> Self {
        Self { server: server.clone(), chroot: format!("/{body}"), clients: Mutex::default() }
    }

    /// Connects a new client, chrooted to this test's own node.
    pub(crate) async fn client(&self) -> Client {
        self.connect(Client::builder()).await
    }

    /// Connects a new client whose requests wait only one second for a connection.
    pub(crate) async fn impatient_client(&self) -> Client {
        self.connect(Client::builder().connect_within(Duration::from_secs(1))).await
    }

    async fn connect(&self, builder: ClientBuilder) -> Client {
        let hosts = self.server.hosts();
        let connected = builder.session_timeout(SESSION_TIMEOUT).connect(&hosts);
        let client = soon("a session", connected).await.unwrap();
        client.ensure_path(&self.chroot).await.unwrap();
        self.clients.lock().unwrap().push(client.clone());
        client.chroot(&self.chroot).unwrap()
    }

    /// Ends a session as if it had timed out.
    pub(crate) async fn expire(&self, session: SessionId) {
        match &self.server {
            AnyServer::Zabra(server) => match server.expire(session).await {
                // The session has already ended.
                Ok(()) | Err(zabra_embedded::Error::NoSession(_)) => {}
                Err(error) => panic!("{error}"),
            },
            AnyServer::ZooKeeper(_) => {
                let tickets: Vec<_> = self.clients.lock().unwrap().iter().map(Client::ticket).collect();
                let ticket = tickets.into_iter().find(|ticket| ticket.id == session).unwrap();
                let hosts = self.server.hosts();
                let taken = Client::builder().session(ticket).connect(&hosts);
                match soon("the session", taken).await {
                    Ok(taken) => taken.close().await.unwrap(),
                    // The session has already ended.
                    Err(zabra_client::Error::SessionExpired { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    /// Breaks a session's connection without ending the session. Only the embedded Zabra server supports
    /// this, so it does nothing when the test runs against ZooKeeper.
    pub(crate) async fn cut(&self, session: SessionId) {
        if let AnyServer::Zabra(server) = &self.server {
            // The client may already be disconnected.
            let _ = server.cut(session).await;
        }
    }

    /// Breaks all connections. See [`cut`](Self::cut).
    pub(crate) async fn cut_all(&self) {
        if let AnyServer::Zabra(server) = &self.server {
            server.cut_all().await;
        }
    }

    /// Kills the server, like `kill -9`.
    pub(crate) async fn kill(&self) {
        match &self.server {
            AnyServer::Zabra(server) => server.kill().await,
            AnyServer::ZooKeeper(server) => blocking(server, |server| server.kill().unwrap()).await,
        }
    }

    pub(crate) async fn restart(&self) {
        match &self.server {
            AnyServer::Zabra(server) => server.restart().await.unwrap(),
            AnyServer::ZooKeeper(server) => blocking(server, |server| server.start().unwrap()).await,
        }
    }
}

async fn blocking(server: &Arc<Mutex<ServerProcess>>, act: impl FnOnce(&mut ServerProcess) + Send + 'static) {
    let server = server.clone();
    let act = move || act(&mut server.lock().unwrap_or_else(PoisonError::into_inner));
    tokio::task::spawn_blocking(act).await.unwrap();
}
