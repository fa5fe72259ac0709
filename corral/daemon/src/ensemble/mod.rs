//! Starts or connects to the ensemble that stores the cluster state: an embedded standalone server, servers
//! on several hosts, or an external ensemble.

pub(crate) mod commitment;
mod server;
mod transport;

use std::cell::Cell;
use std::future::pending;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use corral_model::EncryptionStage;
use corral_store::Store;
use tokio::time::{sleep, timeout};
use zabra_client::{Client, Tls, TlsOptions};

use self::commitment::Commitment;
use self::server::{DISK_RESERVE_BYTES, Server, TlsMode};
use self::transport::{EnsembleFiles, Transport, answers_plaintext};
use crate::failure::Failure;
use crate::files::make_private;
use crate::say;
use crate::tls::keys::{CloudKey, pem_store};

/// The default base port for traffic between hosts, used as the ensemble's client port. The next four ports
/// are the quorum port, the election port, the port for disks and images, and the port for incoming live
/// migrations.
const PORT: u16 = 8091;

/// The offset from a host's base port to its last port, which is the WireGuard port.
const LAST_PORT_OFFSET: u16 = 6;

/// The default root znode of the cluster state, used unless `--ensemble` includes a path.
const ROOT: &str = "/corral";

/// How long to try connecting before printing that Corral is waiting for the other servers.
const WAITING_NOTICE_DELAY: Duration = Duration::from_secs(5);

/// How often a host that starts a new ensemble server probes the other servers that it has not reached yet.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The lock that makes the servers of the embedded ensemble restart one at a time.
const RESTART_LOCK: &str = "/restarting";

/// How long a host that holds the restart lock waits for its restarted ensemble server to rejoin the quorum.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(30);

const WRONG_KEY: &str = "access to the cluster state was denied because the state was created with another key; pass the same --key file as on the other hosts";

/// Options for a cloud with several hosts.
#[derive(Clone, Debug, Default, Args)]
pub struct ClusterOptions {
    /// The hosts that store the cluster state (1, 3 or 5), as comma-separated ADDRESS or ADDRESS:PORT. Pass
    /// the same list on each
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', value_parser = list_item, conflicts_with_all = ["join", "ensemble"])]
    pub hosts: Vec<String>,
    /// Joins an existing cloud. Pass the same list of addresses that was passed to --hosts when the cloud was
    /// started
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', value_parser = list_item, conflicts_with = "ensemble")]
    pub join: Vec<String>,
    /// Stores the cluster state in an external Apache ZooKeeper or Zabra ensemble: HOST:PORT,.../PATH
    #[arg(long, value_name = "SERVERS")]
    pub(crate) ensemble: Option<String>,
    /// Connects to the external ensemble with TLS, and trusts the CA certificates in this PEM file
    #[arg(long, value_name = "FILE", requires = "ensemble")]
    pub(crate) ensemble_ca: Option<PathBuf>,
    /// A PEM file with the client certificate and private key for the external ensemble
    #[arg(long, value_name = "FILE", requires = "ensemble_ca")]
    pub(crate) ensemble_cert: Option<PathBuf>,
    /// Never sends plaintext to another host, and exits if the cloud is not encrypted
    #[arg(long, conflicts_with = "no_encryption")]
    pub require_encryption: bool,
    /// Starts a new cloud without encryption between hosts. Pass it on each host. It has no effect once the
    /// cloud is encrypted
    #[arg(long)]
    pub no_encryption: bool,
    /// The file with the cloud's secret, which must be the same on all hosts (default: generated in the data
    /// directory)
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// The address at which other hosts reach this one, as ADDRESS or ADDRESS:PORT (default: detected)
    #[arg(long, value_name = "ADDRESS")]
    pub address: Option<String>,
    /// How many seconds this host may be unreachable before it is considered lost, from 2 to 20. Use the same
    /// value on all hosts
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = zabra_cli::duration::seconds(2..=20_u64))]
    pub(crate) session_timeout: u64,
    /// The roles of this host (default: all except storage)
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    pub(crate) only: Vec<HostRole>,
}

/// Accepts blanks around the commas of a list of addresses.
fn list_item(text: &str) -> Result<String, &'static str> {
    Some(text.trim()).filter(|it| !it.is_empty()).map(str::to_owned).ok_or("the list has an empty address")
}

/// A role that a host can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum HostRole {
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
    pub fn has_role(&self, part: HostRole) -> bool {
        if self.only.is_empty() { part != HostRole::Storage } else { self.only.contains(&part) }
    }

    /// Returns whether this host's roles need a cache of the whole cluster state.
    pub(crate) fn sees_cloud(&self) -> bool {
        self.has_role(HostRole::Api) || self.has_role(HostRole::Controller)
    }

    /// Returns the addresses of the hosts in `--hosts`.
    pub fn founders(&self) -> Result<Vec<SocketAddr>, Failure> {
        resolve_all(&self.hosts)
    }

    /// Returns the address and base port that `corral up` would give this host, without starting
    /// anything. Returns `None` for a single-host cloud.
    pub fn own_address(&self) -> Result<Option<SocketAddr>, Failure> {
        let own = self.address.as_deref().map(resolve_host).transpose()?;
        if !self.hosts.is_empty() {
            let members = resolve_all(&self.hosts)?;
            let number = own_number(&members, own)?;
            // Debian's installer maps a host's own name to 127.0.1.1.
            if members[number].ip().is_loopback() && !members.iter().all(|it| it.ip().is_loopback()) {
                return Err(Failure::Local(format!(
                    "{} is the loopback address {} here, which the other hosts cannot reach; use IP addresses in \
                     --hosts, or correct /etc/hosts",
                    self.hosts[number],
                    members[number].ip()
                )));
            }
            return Ok(Some(members[number]));
        }
        resolve_all(&self.join)?;
        match (own, self.ensemble.as_deref().map(first_server).or_else(|| self.join.first().cloned())) {
            (None, Some(other)) => address_towards(&other).map(Some),
            _ => Ok(own),
        }
    }
}

/// The connection settings for the ensemble that stores the cluster state, and this host's server if it runs
/// one.
pub(crate) struct Ensemble {
    kind: Kind,
    servers: String,
    root: String,
    data: PathBuf,
    commitment: Cell<Commitment>,
    /// Whether this host must probe the other ensemble servers to find out if they use TLS. This is the case
    /// if its own server is new, and neither the cloud's key nor the command-line flags give the answer.
    is_undecided: bool,
    /// The address at which other hosts reach this one. `None` in a single-host cloud.
    pub(crate) address: Option<SocketAddr>,
}

enum Kind {
    /// A standalone server that only this machine uses.
    Standalone(Box<zabra_embedded::Server>),
    /// Servers inside the `corral up` processes of some hosts, which may include this one.
    Embedded(Transport, Option<Box<Server>>),
    /// An ensemble that Corral does not run.
    External(Option<Tls>),
}

impl Ensemble {
    pub(crate) async fn open(data: &Path, hosts: &ClusterOptions, key: &CloudKey) -> Result<Self, Failure> {
        let own = hosts.address.as_deref().map(resolve_host).transpose()?;
        let saved = Commitment::load(data)?;
        // Only a host that joins with a key that may be from an earlier release allows plaintext by default.
        let tls_only = !hosts.no_encryption && (key.implies_tls() || hosts.join.is_empty());
        let mut commitment = saved.unwrap_or(Commitment { stage: EncryptionStage::Off, tls_only });
        commitment.tls_only |= hosts.require_encryption;
        let mut root = ROOT.to_owned();
        let (kind, servers, address) = if let Some(ensemble) = &hosts.ensemble {
            let (servers, path) = ensemble.split_once('/').unwrap_or((ensemble, ""));
            if !path.is_empty() {
                root = format!("/{path}");
            }
            let address = own.map_or_else(|| address_towards(&first_server(ensemble)), Ok)?;
            (Kind::External(external_tls(hosts)?), servers.to_owned(), Some(address))
        } else if !hosts.join.is_empty() {
            let servers = join(&resolve_all(&hosts.join)?);
            let address = own.map_or_else(|| address_towards(&hosts.join[0]), Ok)?;
            (Kind::Embedded(Transport::new(&EnsembleFiles::write(data, key)?)?, None), servers, Some(address))
        } else if !hosts.hosts.is_empty() {
            let members = resolve_all(&hosts.hosts)?;
            let (number, servers) = (own_number(&members, own)?, join(&members));
            let files = EnsembleFiles::write(data, key)?;
            let transport = Transport::new(&files)?;
            let server = Server::new(data.join("records"), files, members, number);
            server.start(commitment.tls_mode()).await?;
            let address = server.address();
            (Kind::Embedded(transport, Some(Box::new(server))), servers, Some(address))
        } else {
            let server = start_standalone(&data.join("records")).await?;
            let servers = server.connect_string();
            (Kind::Standalone(Box::new(server)), servers, own)
        };
        let is_undecided = saved.is_none() && tls_only && !key.implies_tls() && !hosts.require_encryption;
        let (data, commitment) = (data.into(), Cell::new(commitment));
        Ok(Self { kind, servers, root, data, commitment, is_undecided, address })
    }

    /// Connects to the ensemble, waiting until it has a quorum.
    pub(crate) async fn connect(&self, key: &CloudKey, session_timeout: Duration) -> Result<Store, Failure> {
        let client = Client::builder().session_timeout(session_timeout);
        let client = match &self.kind {
            Kind::Standalone(_) | Kind::External(None) => client,
            Kind::External(Some(tls)) => client.dial(tls.clone()),
            Kind::Embedded(transport, _) => {
                transport.allow_plaintext(self.tls_mode() == TlsMode::Accepted);
                client.dial(transport.clone())
            }
        };
        tokio::select! {
            connected = Store::connect_with(client, &self.servers, &self.root, key.expose()) => {
                let store = connected.map_err(|error| connect_failure(error, key))?;
                let is_standalone = matches!(self.kind, Kind::Standalone(_));
                Ok(if is_standalone { store.stored_in(&self.data.join("records")) } else { store })
            }
            () = self.until_key_is_refused() => Err(wrong_key(key)),
            Err(failure) = self.adapt_to_plaintext_servers() => Err(failure),
            never = self.explain_waiting() => match never {},
        }
    }

    /// Completes when most ensemble servers have presented a certificate that was not derived from this
    /// host's cloud key, which means that the key is wrong.
    async fn until_key_is_refused(&self) {
        let Kind::Embedded(transport, _) = &self.kind else { return pending().await };
        let servers = self.servers.split(',').count();
        transport.until_refused(|refusals| refusals.foreign.len() > servers / 2).await;
    }

    async fn explain_waiting(&self) -> std::convert::Infallible {
        sleep(WAITING_NOTICE_DELAY).await;
        say!("Waiting for the servers at {}: more than half of them must be running.", self.servers);
        if let Kind::Embedded(transport, _) = &self.kind {
            transport.until_refused(|refusals| !refusals.without_tls.is_empty()).await;
            say!(
                "A server does not accept TLS, and this host sends no plaintext. If the servers run an earlier release, upgrade \
                 them, or start a new host with --no-encryption."
            );
        }
        pending().await
    }

    /// Lets this host's new ensemble server use plaintext if another server uses plaintext, because that
    /// shows that the cloud is unencrypted.
    async fn adapt_to_plaintext_servers(&self) -> Result<(), Failure> {
        let (true, Kind::Embedded(transport, Some(server))) = (self.is_undecided, &self.kind) else {
            return Ok(());
        };
        let mut unknown: Vec<_> = server.members.iter().filter(|other| **other != server.address()).collect();
        while !unknown.is_empty() {
            for other in std::mem::take(&mut unknown) {
                match answers_plaintext(*other).await {
                    Some(true) => {
                        self.commitment.set(Commitment::default());
                        transport.allow_plaintext(true);
                        return server.start(TlsMode::Accepted).await;
                    }
                    Some(false) => {}
                    None => unknown.push(other),
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
        Ok(())
    }

    fn tls_mode(&self) -> TlsMode {
        self.commitment.get().tls_mode()
    }

    /// Records on disk that the cloud has reached encryption stage `stage`, and returns the stage that this
    /// host must apply. A host never goes back, so the result is later than `stage` if it has already
    /// recorded a later one, for example before a backup was restored.
    pub(crate) fn commit_to(&self, stage: EncryptionStage) -> Result<EncryptionStage, Failure> {
        let raised = self.commitment.get().raised_to(stage);
        if Commitment::load(&self.data)? != Some(raised) {
            raised.save(&self.data)?;
        }
        self.commitment.set(raised);
        if let Kind::Embedded(transport, _) = &self.kind {
            transport.allow_plaintext(raised.tls_mode() == TlsMode::Accepted);
        }
        Ok(stage.max(raised.stage))
    }

    /// Returns whether this host's ensemble server, if it has one, runs in the TLS mode that the host's saved
    /// encryption stage requires.
    pub(crate) async fn is_server_current(&self) -> bool {
        let Kind::Embedded(_, Some(server)) = &self.kind else { return true };
        server.mode().await == Some(self.tls_mode())
    }

    /// Restarts this host's server if its TLS settings are out of date. This also closes its plaintext
    /// connections.
    pub(crate) async fn update_server(&self, store: &Store) -> Result<(), Failure> {
        let Kind::Embedded(transport, Some(server)) = &self.kind else { return Ok(()) };
        let restart = async {
            server.start(self.tls_mode()).await?;
            // A server accepts sessions only while it is in the quorum.
            let own = server.address().to_string();
            let joined = Client::builder().dial(transport.clone()).connect(&own);
            if let Ok(Ok(client)) = timeout(REJOIN_TIMEOUT, joined).await {
                let _ = client.close().await;
            }
            Ok(())
        };
        match server.mode().await {
            Some(mode) if mode == self.tls_mode() => Ok(()),
            Some(_) if server.members.len() > 1 => store.with_lock(RESTART_LOCK, restart).await?,
            _ => restart.await,
        }
    }

    /// Returns the addresses of all servers of the embedded ensemble, if this host runs one of them.
    pub(crate) fn own_members(&self) -> &[SocketAddr] {
        match &self.kind {
            Kind::Embedded(_, Some(server)) => &server.members,
            _ => &[],
        }
    }

    /// Returns whether this host connects to an external ensemble on other machines without TLS.
    pub(crate) fn is_external_plaintext(&self) -> bool {
        matches!(self.kind, Kind::External(None)) && !is_loopback(&self.servers)
    }

    /// Returns whether all of this host's traffic with the ensemble is encrypted or stays on this machine.
    pub(crate) fn is_protected(&self) -> bool {
        match self.kind {
            Kind::Embedded(..) => self.tls_mode() >= TlsMode::Used,
            _ => !self.is_external_plaintext(),
        }
    }

    /// Gracefully shuts down the ensemble server that runs on this host, if there is one.
    pub(crate) async fn stop(self) {
        match self.kind {
            Kind::Standalone(server) => server.stop().await,
            Kind::Embedded(_, Some(server)) => server.stop().await,
            Kind::Embedded(_, None) | Kind::External(_) => {}
        }
    }
}

async fn start_standalone(directory: &Path) -> Result<zabra_embedded::Server, Failure> {
    // The server's files hold the secret keys of all users.
    make_private(directory)?;
    let server = zabra_embedded::Server::builder().data_dir(directory).durable();
    let server = server.set("autopurge.purgeInterval", "1").tick_time(Duration::from_secs(1));
    server.set("diskReserveBytes", DISK_RESERVE_BYTES.to_string()).start().await.map_err(Failure::local)
}

/// Returns the first `HOST:PORT` in the value of `--ensemble`.
fn first_server(ensemble: &str) -> String {
    let first = ensemble.split([',', '/']).next().unwrap_or_default();
    if first.contains(':') { first.to_owned() } else { format!("{first}:2181") }
}

/// Returns the TLS transport for an external ensemble, or `None` for plaintext.
fn external_tls(hosts: &ClusterOptions) -> Result<Option<Tls>, Failure> {
    let Some(authority) = &hosts.ensemble_ca else {
        let servers = hosts.ensemble.as_deref().and_then(|text| text.split('/').next()).unwrap_or_default();
        if hosts.require_encryption && !is_loopback(servers) {
            return Err(Failure::Local(
                "--require-encryption with --ensemble also needs --ensemble-ca".into(),
            ));
        }
        return Ok(None);
    };
    let key_store = hosts.ensemble_cert.as_deref().map(pem_store).unwrap_or_default();
    let options = TlsOptions { trust_store: pem_store(authority), key_store, ..TlsOptions::client() };
    Tls::new(options).map(Some).map_err(|error| {
        Failure::Local(format!("cannot use --ensemble-ca or --ensemble-cert: {}", Failure::local(error)))
    })
}

/// Returns whether all of the comma-separated `servers` have loopback addresses.
fn is_loopback(servers: &str) -> bool {
    servers.split(',').all(|server| resolve(server).is_ok_and(|address| address.ip().is_loopback()))
}

/// Converts an error from connecting to the ensemble into a `Failure`. If access was denied, the message
/// advises passing the same `--key` file as on the other hosts.
fn connect_failure(error: corral_store::Error, key: &CloudKey) -> Failure {
    if error.is_denied() {
        return wrong_key(key);
    }
    error.into()
}

fn wrong_key(key: &CloudKey) -> Failure {
    let hint = ". This host's key file begins with a byte-order mark, which counts as part of the key";
    Failure::Local(format!("{WRONG_KEY}{}", if key.has_byte_order_mark() { hint } else { "" }))
}

/// Returns this machine's index in `members`, the list of ensemble server addresses.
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
    hosts.iter().map(|host| resolve_host(host)).collect()
}

/// Resolves the address and base port of a Corral host.
fn resolve_host(host: &str) -> Result<SocketAddr, Failure> {
    let address = resolve(host)?;
    if address.port().checked_add(LAST_PORT_OFFSET).is_none() {
        return Err(Failure::Local(format!(
            "the port of {host} is too high: a host also uses the next six ports, which must not exceed 65535"
        )));
    }
    Ok(address)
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
        assert!(resolve_host("127.0.0.1:65530").unwrap_err().to_string().contains("too high"));
    }

    #[test]
    fn founding_host_cannot_be_on_loopback_unless_all_are() {
        let address = Some("127.0.1.1".to_owned());
        let with = |other: &str| {
            let hosts = vec!["127.0.1.1".into(), other.into()];
            ClusterOptions { hosts, address: address.clone(), ..ClusterOptions::default() }.own_address()
        };
        assert!(with("10.0.0.2").unwrap_err().to_string().contains("/etc/hosts"));
        assert!(with("127.0.0.2").is_ok());
    }

    #[test]
    fn host_does_not_have_the_storage_role_by_default() {
        let mut hosts = ClusterOptions::default();
        assert!(hosts.has_role(HostRole::Agent) && !hosts.has_role(HostRole::Storage));
        hosts.only = vec![HostRole::Storage];
        assert!(!hosts.has_role(HostRole::Agent) && hosts.has_role(HostRole::Storage));
    }
}
