//! Tests of in-process ensembles, using raw protocol clients.
//!
//! Test tags: serial

mod catch_up;
mod monitor;
mod outages;
mod reconfig;
mod repair;
mod restore;
mod sessions;
mod shutdown;
mod size_limits;

use std::net::SocketAddr;
use std::time::Duration;

use tempfile::TempDir;
use tokio::runtime::Runtime;
use zabra_config::{
    Config, Endpoint, Ensemble, Host, Members as MemberList, Mode, PeerAddress, PeerRole, ServerSpec,
};
use zabra_proto::OpCode;
use zabra_server::Server;
use zabra_testkit::{Connected, RawClient, RawRequest, Received, Reply, eventually, free_port};
use zabra_types::{ServerId, SessionId};

/// The timeout for waiting in tests. It is generous enough for a busy machine, so only a failing test reaches
/// it.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An in-process ensemble of three voters.
struct Members {
    runtime: Runtime,
    /// The data directories, deleted on drop.
    _dirs: Vec<TempDir>,
    configs: Vec<Config>,
    servers: Vec<Option<Server>>,
}

impl Members {
    /// Starts all three members, each with `edit` applied to its configuration, and waits until all are
    /// serving.
    fn start(edit: impl Fn(&mut Config)) -> Self {
        let mut members = Self::configured(edit);
        (0..3).for_each(|at| members.run(at));
        for at in 0..3 {
            members.client(at);
        }
        members
    }

    /// Configures three members without starting them.
    fn configured(edit: impl Fn(&mut Config)) -> Self {
        let port = || free_port().expect("a free port");
        let servers = (1..=3).map(|number| {
            let id = ServerId::new(number);
            let address =
                PeerAddress { host: Host::new("127.0.0.1"), quorum_port: port(), election_port: port() };
            let spec = ServerSpec {
                id,
                addresses: vec![address],
                role: PeerRole::Participant,
                client: None,
                secure_client: None,
            };
            (id, spec)
        });
        let list = MemberList { servers: servers.collect(), ..MemberList::default() };
        let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().expect("a directory")).collect();
        let configs = dirs.iter().zip(1..).map(|(dir, number)| {
            let mode = Mode::Ensemble(Box::new(Ensemble {
                id: ServerId::new(number),
                init_limit_ticks: 50,
                sync_limit_ticks: 50,
                connect_limit_ticks: None,
                members: list.clone(),
                proposed_members: None,
                dynamic_file: None,
            }));
            let mut config = Config { mode, ..Config::default() };
            config.listen.client = Some(Endpoint::loopback(port()));
            config.listen.connections_per_host_max = None;
            config.admin.enabled = false;
            config.storage.data_dir = dir.path().to_owned();
            config.storage.data_log_dir = dir.path().to_owned();
            config.sessions.tick_time = Duration::from_millis(100);
            config.sessions.timeout_min = Duration::from_millis(200);
            config.sessions.timeout_max = Duration::from_secs(60);
            edit(&mut config);
            config
        });
        let configs: Vec<_> = configs.collect();
        let runtime = Runtime::new().expect("a runtime");
        Self { runtime, _dirs: dirs, configs, servers: (0..3).map(|_| None).collect() }
    }

    /// Starts the member at zero-based index `at`.
    fn run(&mut self, at: usize) {
        let server = self.runtime.block_on(Server::start(self.configs[at].clone()));
        self.servers[at] = Some(server.expect("the member starts"));
    }

    /// Stops a member.
    fn stop(&mut self, at: usize) {
        stop_member(&self.runtime, self.servers[at].take().expect("the member is running"));
    }

    fn addr(&self, at: usize) -> SocketAddr {
        self.servers[at].as_ref().expect("the member is running").client_address().expect("it serves clients")
    }

    /// Connects a client with a new 10-second session, waiting until the member is serving.
    fn client(&self, at: usize) -> (RawClient, Connected) {
        eventually("the server accepts a session", || RawClient::connect(self.addr(at), 10_000).ok())
    }

    /// Reconnects an existing session to the member, waiting until it is serving.
    fn resume_session(&self, at: usize, session: &Connected) -> RawClient {
        let id = SessionId::from_raw(session.session);
        eventually("the server renews the session", || {
            RawClient::renew(self.addr(at), 10_000, id, &session.password).ok()
        })
        .0
    }

    /// Waits for a leader and returns its index.
    fn leader(&self) -> usize {
        eventually("a leader is elected", || {
            let leads = |at: &usize| {
                self.servers[*at].is_some()
                    && zabra_testkit::four_letter(self.addr(*at), "srvr", TIMEOUT)
                        .is_ok_and(|told| told.contains("Mode: leader"))
            };
            (0..3).find(leads)
        })
    }
}

fn stop_member(runtime: &Runtime, server: Server) {
    runtime.block_on(server.stop()).expect("the member stops cleanly");
}

fn call(client: &mut RawClient, request: &RawRequest) -> Reply {
    client.call(request).expect("a reply")
}

/// Returns whether a znode exists, after a `sync` so that the answer is up to date.
fn exists(client: &mut RawClient, path: &str) -> bool {
    assert_eq!(call(client, &RawRequest::path(OpCode::Sync, path)).err, 0);
    call(client, &RawRequest::read(OpCode::Exists, path, false)).err == 0
}

/// Returns whether the server closes the connection without sending anything more.
fn closes(client: &mut RawClient) -> bool {
    matches!(client.receive(TIMEOUT), Ok(Received::Closed))
}
