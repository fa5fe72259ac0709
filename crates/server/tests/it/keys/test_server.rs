//! An in-process test server, configured from `zoo.cfg` lines.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::runtime::Runtime;
use zabra_config::{Config, Flags, Loaded, ReloadScope, Source};
use zabra_proto::{AclEntry, OpCode};
use zabra_server::{ReloadTrigger, Server, StartError, Stopped};
use zabra_storage::{Disk, RealDisk};
use zabra_testkit::{Body, RawClient, RawRequest, Received, Reply, ZooCfg, eventually, four_letter};
use zabra_types::Perms;

/// The timeout for waiting in tests. It is generous enough for a busy machine, so only a failing test reaches
/// it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the base configuration. Each test appends its own `zoo.cfg` lines, which override these settings.
fn base(dir: &Path) -> ZooCfg {
    ZooCfg::new()
        .with_data_dir(dir)
        .with_loopback_client_port(0)
        .without_admin_server()
        .with_four_letter_words()
        .with("tickTime", 100)
        .with("minSessionTimeout", 200)
        .with("maxSessionTimeout", 60_000)
        .with("maxClientCnxns", 0)
        .with("preAllocSize", 64)
}

/// Loads the base configuration followed by `lines`. Lines that start with `-D` are passed as flags.
pub(crate) fn load(dir: &Path, lines: &str) -> Loaded {
    let (given, lines): (Vec<_>, Vec<_>) = lines.lines().partition(|line| line.starts_with("-D"));
    let flags = Flags::from_variables(|name| (name == "SERVER_JVMFLAGS").then(|| given.join(" ").into()));
    let file = base(dir).with_lines(&lines.join("\n")).to_string();
    Config::from_bytes(Path::new("zoo.cfg"), file.as_bytes(), &flags).expect("a valid configuration")
}

thread_local! {
    /// The number of keys that reloads have applied for this thread's test. `None` outside
    /// [`with_reloaded_keys`].
    static RELOADED_KEYS: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Runs `test` with servers that start without the keys that a reload can apply, and are then reloaded.
pub(crate) fn with_reloaded_keys(test: fn()) {
    RELOADED_KEYS.set(Some(0));
    test();
    assert!(RELOADED_KEYS.take() > Some(0), "the test sets no key that a reload applies");
}

async fn start_and_reload(dir: &Path, lines: &str, disk: Arc<dyn Disk>) -> Result<Server, StartError> {
    let wanted = load(dir, lines);
    let mut config = wanted.config.reloaded(&load(dir, ""), ReloadScope::All).expect("valid values").config;
    let file = tempfile::NamedTempFile::new().expect("a file");
    config.source = Source::File { path: file.path().to_owned(), text: String::new() };
    let server = Server::start_on(config, disk).await?;
    let reloader = server.enable_reload(Box::new(move |_| Ok(wanted.clone())));
    let report = reloader.reload(ReloadTrigger::Signal, false).await;
    assert_eq!((report.error, report.needs_restart), (None, Vec::new()));
    RELOADED_KEYS.set(RELOADED_KEYS.get().map(|count| count + report.applied.len()));
    Ok(server)
}

/// A running server and its runtime. Dropping it stops the server.
pub(crate) struct TestServer {
    runtime: Runtime,
    server: Option<Server>,
    _dir: Option<TempDir>,
}

impl TestServer {
    /// Starts a server on a new, empty data directory.
    pub(crate) fn start(lines: &str) -> Self {
        Self::start_on(lines, Arc::new(RealDisk))
    }

    /// Like [`Self::start`], but on the given disk.
    pub(crate) fn start_on(lines: &str, disk: Arc<dyn Disk>) -> Self {
        let dir = TempDir::new().expect("a directory");
        let mut server = Self::try_start(dir.path(), lines, disk).expect("the server starts");
        server._dir = Some(dir);
        server
    }

    /// Starts a server on the data in `dir`.
    pub(crate) fn start_in(dir: &Path, lines: &str) -> Self {
        Self::try_start(dir, lines, Arc::new(RealDisk)).expect("the server starts")
    }

    /// Starts a server, returning the error if it fails to start.
    pub(crate) fn try_start(dir: &Path, lines: &str, disk: Arc<dyn Disk>) -> Result<Self, StartError> {
        let runtime = Runtime::new().expect("a runtime");
        let server = match RELOADED_KEYS.get() {
            Some(_) => runtime.block_on(start_and_reload(dir, lines, disk))?,
            None => runtime.block_on(Server::start_on(load(dir, lines).config, disk))?,
        };
        Ok(Self { runtime, server: Some(server), _dir: None })
    }

    pub(crate) fn server(&self) -> &Server {
        self.server.as_ref().expect("running until dropped")
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.server().client_address().expect("it serves clients")
    }

    /// Shuts the server down cleanly.
    pub(crate) fn stop(mut self) -> Result<(), Stopped> {
        let server = self.server.take().expect("running until dropped");
        self.runtime.block_on(server.stop())
    }

    /// Connects a client with a 10-second session timeout.
    pub(crate) fn client(&self) -> RawClient {
        RawClient::connect(self.addr(), 10_000).expect("connected").0
    }

    /// Returns the value of a `mntr` metric. Retries while connection limits reject the command.
    pub(crate) fn mntr_value(&self, name: &str) -> String {
        let mut text = String::new();
        eventually("mntr answers", || {
            text = four_letter(self.addr(), "mntr", TIMEOUT).unwrap_or_default();
            !text.is_empty()
        });
        let mut lines = text.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
        let (_, value) =
            lines.find(|(key, _)| *key == name).unwrap_or_else(|| panic!("mntr does not report {name}"));
        value.to_owned()
    }

    /// Returns an integer `mntr` metric.
    pub(crate) fn metric(&self, name: &str) -> u64 {
        let value = self.mntr_value(name);
        value.parse().unwrap_or_else(|_| panic!("{name} is {value}"))
    }

    /// Waits until a `mntr` metric is at least `least`.
    pub(crate) fn wait_for_metric(&self, name: &str, least: u64) {
        eventually(name, || self.metric(name) >= least);
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            let stopped = self.runtime.block_on(server.stop());
            assert!(stopped.is_ok() || std::thread::panicking(), "{stopped:?}");
        }
    }
}

pub(crate) fn create(zk: &mut RawClient, path: &str, data: &[u8]) -> Reply {
    zk.call(&RawRequest::create(path, data, 0)).expect("a reply")
}

/// Creates a znode with the given ACL.
pub(crate) fn create_with(zk: &mut RawClient, path: &str, acl: &[AclEntry<'_>]) -> Reply {
    zk.call(&RawRequest::create_with(OpCode::Create, path, Some(b""), Some(acl), 0, 0)).expect("a reply")
}

pub(crate) fn entry<'a>(perms: Perms, scheme: &'a str, id: &'a str) -> AclEntry<'a> {
    AclEntry { perms, scheme: Some(scheme.into()), id: Some(id.into()) }
}

pub(crate) fn set(path: &str, data: &[u8]) -> RawRequest {
    RawRequest::set_data(path, Some(data), -1)
}

pub(crate) fn get(path: &str) -> RawRequest {
    RawRequest::read(OpCode::GetData, path, false)
}

/// Sends a request and returns its error code, which is 0 on success.
pub(crate) fn err(zk: &mut RawClient, request: &RawRequest) -> i32 {
    zk.call(request).expect("a reply").err
}

/// Returns a znode's data.
pub(crate) fn data(zk: &mut RawClient, path: &str) -> Option<Vec<u8>> {
    match zk.call(&get(path)).expect("a reply").body {
        Body::DataStat(data, _) => data.0,
        _ => None,
    }
}

/// Returns whether the server closes the connection without sending anything more.
pub(crate) fn closes(zk: &mut RawClient) -> bool {
    matches!(zk.receive(TIMEOUT), Ok(Received::Closed))
}

/// Returns whether another client can establish a session.
pub(crate) fn can_connect(server: &TestServer) -> bool {
    RawClient::connect(server.addr(), 10_000).is_ok()
}
