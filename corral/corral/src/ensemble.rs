//! Starts or connects to the ensemble that stores the cluster state: an embedded standalone server, servers
//! on several hosts, or an external ensemble.

use std::fmt::Write as _;
use std::fs::Permissions;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs as _, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use clap::{Args, ValueEnum};
use corral_store::Store;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use zabra_config::{Config, Flags};

use crate::failure::Failure;

/// The default base port for traffic between hosts, used as the ensemble's client port. The next four ports
/// are the quorum port, the election port, the port for disks and images, and the port for incoming live
/// migrations.
const PORT: u16 = 8091;

/// The default root znode of the cluster state, used unless `--ensemble` includes a path.
const ROOT: &str = "/corral";

/// How long to try connecting before printing that Corral is waiting for the other servers.
const WAITING_NOTICE_DELAY: Duration = Duration::from_secs(5);

/// Options for a cloud with several hosts.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ClusterOptions {
    /// The hosts that store the cluster state (1, 3 or 5), as comma-separated ADDRESS or ADDRESS:PORT. Pass
    /// the same list on each
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', conflicts_with_all = ["join", "ensemble"])]
    pub(crate) hosts: Vec<String>,
    /// Joins an existing cloud. Pass the same list of addresses that was passed to --hosts when the cloud was
    /// started
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', conflicts_with = "ensemble")]
    pub(crate) join: Vec<String>,
    /// Stores the cluster state in an external Apache ZooKeeper or Zabra ensemble: HOST:PORT,.../PATH
    #[arg(long, value_name = "SERVERS")]
    pub(crate) ensemble: Option<String>,
    /// The file with the cloud's secret, which must be the same on all hosts (default: generated in the data
    /// directory)
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<std::path::PathBuf>,
    /// The address at which other hosts reach this one, as ADDRESS or ADDRESS:PORT (default: detected)
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) address: Option<String>,
    /// How many seconds this host may be unreachable before it is considered lost, from 2 to 20. Use the same
    /// value on all hosts
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(2..=20))]
    pub(crate) session_timeout: u64,
    /// The roles of this host (default: all except storage)
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    pub(crate) only: Vec<HostRole>,
}

/// A role that a host can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HostRole {
    /// Runs VMs
    Agent,
    /// Serves the API
    Api,
    /// Acts as the cloud's controller if no other host does
    Controller,
    /// Stores the disks of all new VMs, so that they can run on any host
    Storage,
}

impl ClusterOptions {
    /// Returns whether the `--only` option gives this host the role `part`. By default a host has every role
    /// except storage.
    pub(crate) fn has_role(&self, part: HostRole) -> bool {
        if self.only.is_empty() { part != HostRole::Storage } else { self.only.contains(&part) }
    }
}

/// The address of the ensemble that stores the cluster state, and this host's server if it runs one.
pub(crate) struct Ensemble {
    server: Option<Member>,
    servers: String,
    root: String,
    /// The address at which other hosts reach this one. `None` in a single-host cloud.
    pub(crate) address: Option<SocketAddr>,
}

enum Member {
    /// A standalone server that only this machine uses.
    Standalone(Box<zabra_embedded::Server>),
    /// A server that other hosts connect to.
    Shared { end: oneshot::Sender<()>, ended: JoinHandle<()> },
}

impl Ensemble {
    pub(crate) async fn open(data: &Path, hosts: &ClusterOptions) -> Result<Self, Failure> {
        let own = hosts.address.as_deref().map(resolve).transpose()?;
        let root = ROOT.to_owned();
        if let Some(ensemble) = &hosts.ensemble {
            let (servers, path) = ensemble.split_once('/').unwrap_or((ensemble, ""));
            let root = if path.is_empty() { root } else { format!("/{path}") };
            let first = servers.split(',').next().unwrap_or_default();
            let first = if first.contains(':') { first.to_owned() } else { format!("{first}:2181") };
            let address = own.map_or_else(|| address_towards(&first), Ok)?;
            return Ok(Self { server: None, servers: servers.to_owned(), root, address: Some(address) });
        }
        if !hosts.join.is_empty() {
            let servers = join(&resolve_all(&hosts.join)?);
            let address = own.map_or_else(|| address_towards(&hosts.join[0]), Ok)?;
            return Ok(Self { server: None, servers, root, address: Some(address) });
        }
        if !hosts.hosts.is_empty() {
            let members = resolve_all(&hosts.hosts)?;
            let number = own_number(&members, own)?;
            let server = Some(start(&data.join("records"), &members, number).await?);
            return Ok(Self { server, servers: join(&members), root, address: Some(members[number]) });
        }
        let directory = data.join("records");
        make_private(&directory)?;
        let server = zabra_embedded::Server::builder().data_dir(directory).durable();
        let server = server.set("autopurge.purgeInterval", "1").tick_time(Duration::from_secs(1));
        let server = server.start().await.map_err(Failure::local)?;
        Ok(Self {
            servers: server.connect_string(),
            server: Some(Member::Standalone(Box::new(server))),
            root,
            address: own,
        })
    }

    /// Connects to the ensemble, waiting until it has a quorum.
    pub(crate) async fn connect(&self, secret: &str, session_timeout: Duration) -> Result<Store, Failure> {
        let connecting = Store::connect(&self.servers, &self.root, secret, session_timeout);
        tokio::pin!(connecting);
        if let Ok(connected) = timeout(WAITING_NOTICE_DELAY, &mut connecting).await {
            return connected.map_err(connect_failure);
        }
        say!("Waiting for the servers at {}: more than half of them must be running.", self.servers);
        connecting.await.map_err(connect_failure)
    }

    /// Gracefully shuts down the ensemble server that runs on this host, if there is one.
    pub(crate) async fn stop(self) {
        match self.server {
            None => {}
            Some(Member::Standalone(server)) => server.stop().await,
            Some(Member::Shared { end, ended }) => {
                let _ = end.send(());
                let _ = ended.await;
            }
        }
    }
}

/// Converts an error from connecting to the ensemble into a `Failure`. If access was denied, the message
/// advises passing the same `--key` file as on the other hosts.
fn connect_failure(error: corral_store::Error) -> Failure {
    if error.is_denied() {
        return Failure::Local(
            "access to the cluster state was denied because it was created with another key; pass the same --key file as on the other hosts".into(),
        );
    }
    error.into()
}

/// Creates the server's data directory with owner-only access, because its files hold the secret keys of all
/// users.
fn make_private(directory: &Path) -> Result<(), Failure> {
    let made = std::fs::create_dir_all(directory);
    let made = made.and_then(|()| std::fs::set_permissions(directory, Permissions::from_mode(0o700)));
    made.map_err(Failure::file("create", directory))
}

/// Starts this host's server of the ensemble that stores the cluster state. `number` is this host's index in
/// `members`.
async fn start(directory: &Path, members: &[SocketAddr], number: usize) -> Result<Member, Failure> {
    make_private(directory)?;
    let own = members[number];
    let mut text = format!(
        "tickTime=1000\ninitLimit=20\nsyncLimit=4\ndataDir={}\nclientPortAddress={}\nclientPort={}\n\
         maxClientCnxns=0\nautopurge.purgeInterval=1\nadmin.enableServer=false\n",
        directory.display().to_string().replace('\\', "\\\\"),
        own.ip(),
        own.port()
    );
    if members.len() > 1 {
        for (number, member) in (1..).zip(members) {
            let (ip, port) = (member.ip(), member.port());
            writeln!(text, "server.{number}={ip}:{}:{}", port + 1, port + 2)
                .expect("writing to a String should not fail");
        }
        let file = directory.join("myid");
        std::fs::write(&file, (number + 1).to_string()).map_err(Failure::file("write", file))?;
    }
    let config = Config::from_bytes(&directory.join("zoo.cfg"), text.as_bytes(), &Flags::default());
    let config = config.map_err(Failure::local)?.config;
    let server = zabra_server::Server::start(config).await.map_err(Failure::local)?;
    let (end, stop_signal) = oneshot::channel();
    let ended = tokio::spawn(async move {
        if let Err(error) = server.run_until(async { drop(stop_signal.await) }).await {
            tracing::error!(
                error = zabra_server::chain(&error),
                "the embedded Zabra server that stores the cluster state on this host has failed"
            );
        }
    });
    Ok(Member::Shared { end, ended })
}

/// Returns this machine's index in `members`.
fn own_number(members: &[SocketAddr], own: Option<SocketAddr>) -> Result<usize, Failure> {
    let is_ours = |member: &SocketAddr| match own {
        Some(own) => *member == own,
        // Binding succeeds only for a local address.
        None => TcpListener::bind((member.ip(), 0)).is_ok(),
    };
    let ours: Vec<_> = (0..members.len()).filter(|number| is_ours(&members[*number])).collect();
    match ours[..] {
        [number] => Ok(number),
        [] => Err(Failure::Local(format!(
            "none of the addresses in --hosts {} belongs to this machine; include this machine's address",
            join(members)
        ))),
        _ => Err(Failure::Local(
            "several addresses in --hosts belong to this machine; choose one with --address".into(),
        )),
    }
}

fn resolve_all(hosts: &[String]) -> Result<Vec<SocketAddr>, Failure> {
    hosts.iter().map(|host| resolve(host)).collect()
}

fn join(members: &[SocketAddr]) -> String {
    members.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")
}

/// Resolves `ADDRESS[:PORT]` to a socket address.
fn resolve(host: &str) -> Result<SocketAddr, Failure> {
    let bare: Result<IpAddr, _> = host.parse();
    if let Ok(ip) = bare {
        return Ok((ip, PORT).into());
    }
    let with_port = if host.contains(':') { host.to_owned() } else { format!("{host}:{PORT}") };
    let found = with_port.to_socket_addrs().map(|mut found| found.next());
    let found = found.map_err(|error| Failure::Local(format!("cannot resolve {host}: {error}")))?;
    found.ok_or_else(|| Failure::Local(format!("{host} has no address")))
}

/// Returns the local address that routes to `host`. No packets are sent.
fn address_towards(host: &str) -> Result<SocketAddr, Failure> {
    let other = resolve(host)?;
    let any = if other.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).and_then(|socket| socket.connect(other).map(|()| socket));
    let own = socket.and_then(|socket| socket.local_addr()).map_err(Failure::local)?;
    Ok((own.ip(), PORT).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_finds_itself_in_member_list_by_its_address() {
        let members = resolve_all(&["127.0.0.1:25001".into(), "192.0.2.1".into()]).unwrap();
        assert_eq!(join(&members), "127.0.0.1:25001,192.0.2.1:8091");
        assert_eq!(own_number(&members, None).unwrap(), 0);
        assert_eq!(own_number(&members, Some(members[1])).unwrap(), 1);
        let two = [members[0], ([127, 0, 0, 1], 25011).into()];
        assert!(own_number(&two, None).unwrap_err().to_string().contains("--address"));
        assert!(own_number(&members[1..], None).unwrap_err().to_string().contains("192.0.2.1"));
        assert!(resolve("no such host:x").is_err());
    }

    #[test]
    fn data_directory_is_private() {
        let data = tempfile::tempdir().unwrap();
        let directory = data.path().join("records");
        make_private(&directory).unwrap();
        assert_eq!(std::fs::metadata(directory).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn host_does_not_have_the_storage_role_by_default() {
        let mut hosts = ClusterOptions::default();
        assert!(hosts.has_role(HostRole::Agent) && !hosts.has_role(HostRole::Storage));
        hosts.only = vec![HostRole::Storage];
        assert!(!hosts.has_role(HostRole::Agent) && hosts.has_role(HostRole::Storage));
    }
}
