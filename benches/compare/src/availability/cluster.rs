//! Three servers of one product, each in its own network namespace.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use zabra_load::Process;
use zabra_testkit::{Host, Lab, LabError, Program, ZooCfg, signal, write_myid};

use super::writer::{Product, Status};
use crate::Failure;
use crate::etcd;
use crate::side::{HEAP_ENSEMBLE_MIB, Side};

const CLIENT_PORT: u16 = 2181;
const PEER_PORT: u16 = 2888;
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Dropping a cluster kills its servers, removes their data and repairs the network.
pub(super) struct Cluster<'a> {
    lab: &'a Lab,
    product: Product,
    servers: Vec<Child>,
    home: TempDir,
}

impl<'a> Cluster<'a> {
    /// Starts the servers, and waits until all are serving.
    pub(super) fn start(lab: &'a Lab, product: Product, data_root: &Path) -> Result<Self, Failure> {
        let home = tempfile::Builder::new().prefix("availability-").tempdir_in(data_root.canonicalize()?)?;
        let mut cluster = Self { lab, product, servers: Vec::new(), home };
        for host in lab.hosts() {
            let server = cluster.spawn(host)?;
            cluster.servers.push(server);
        }
        cluster.wait_for_leader()?;
        Ok(cluster)
    }

    fn spawn(&self, host: Host) -> Result<Child, Failure> {
        let argv = match self.product {
            Product::Zabra => self.configure(host, Side::Zabra)?,
            Product::ZooKeeper => self.configure(host, Side::ZooKeeper)?,
            Product::Etcd => {
                let peers: Vec<_> = self.lab.hosts().map(|host| self.address(host, PEER_PORT)).collect();
                etcd::command_line(host.0, self.client_address(host), peers[host.0], &peers)
            }
        };
        let log = File::options().create(true).append(true).open(self.home.path().join("log"))?;
        let mut command = self.lab.command(host, &argv[0]);
        command.args(&argv[1..]).current_dir(self.home.path()).stdin(Stdio::null());
        Ok(command.stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    /// Writes a `zoo.cfg` with the timeouts of ZooKeeper's sample file, and returns the server's command line.
    fn configure(&self, host: Host, side: Side) -> Result<Vec<OsString>, Failure> {
        let data = self.home.path().join(host.to_string());
        let mut config = ZooCfg::new().with_data_dir(&data).with("clientPort", CLIENT_PORT);
        config = config.with_ticks(2000, 10, 5).without_admin_server();
        for member in self.lab.hosts() {
            config.set_server(member, format!("{}:3888", self.address(member, PEER_PORT)));
        }
        write_myid(&data, host)?;
        config.write(data.join("zoo.cfg"))?;
        let mut argv = match side.program(HEAP_ENSEMBLE_MIB)? {
            Program::Native(argv) => argv,
            Program::Java { before_properties, after_properties } => {
                [before_properties, after_properties].concat()
            }
        };
        argv.push(data.join("zoo.cfg").into());
        Ok(argv)
    }

    pub(super) fn product(&self) -> Product {
        self.product
    }

    fn address(&self, host: Host, port: u16) -> SocketAddr {
        (self.lab.address(host), port).into()
    }

    pub(super) fn client_address(&self, host: Host) -> SocketAddr {
        self.address(host, CLIENT_PORT)
    }

    pub(super) fn status(&self, host: Host) -> Option<Status> {
        self.product.status(self.client_address(host))
    }

    /// Waits until all servers are serving, and returns the leader and its term.
    pub(super) fn wait_for_leader(&self) -> Result<(Host, u64), Failure> {
        let begun = Instant::now();
        while begun.elapsed() < START_TIMEOUT {
            let all: Option<Vec<_>> = self.lab.hosts().map(|host| Some((host, self.status(host)?))).collect();
            if let Some((host, status)) = all.into_iter().flatten().find(|(_, status)| status.leads) {
                return Ok((host, status.term));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        let log = fs::read_to_string(self.home.path().join("log"))?;
        Err(format!("{:?} did not elect a leader. Its log:\n{log}", self.product).into())
    }

    pub(super) fn cpu_times(&self) -> io::Result<Vec<Duration>> {
        self.servers.iter().map(|server| Process::new(server.id()).cpu_exact()).collect()
    }

    /// Drops `percent` of the packets between two hosts, in both directions.
    pub(super) fn lose(&self, one: Host, other: Host, percent: u8) -> Result<(), LabError> {
        self.lab.lose(one, other, percent).and_then(|()| self.lab.lose(other, one, percent))
    }

    pub(super) fn signal(&self, host: Host, name: &str) -> io::Result<()> {
        signal(self.servers[host.0].id(), name)
    }

    pub(super) fn kill(&mut self, host: Host) -> io::Result<()> {
        self.servers[host.0].kill()
    }

    pub(super) fn restart(&mut self, host: Host) -> Result<(), Failure> {
        self.signal(host, "TERM")?;
        self.servers[host.0].wait()?;
        self.servers[host.0] = self.spawn(host)?;
        Ok(())
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        // If the network stays broken, the next cluster reports that it has no leader.
        for server in &mut self.servers {
            let _ = server.kill().and_then(|()| server.wait());
        }
        for host in self.lab.hosts() {
            let _ = self.lose(host, Host((host.0 + 1) % 3), 0);
        }
    }
}
