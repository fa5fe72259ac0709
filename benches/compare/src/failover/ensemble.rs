//! The three servers of one contender.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use zabra_testkit::{Program, ZooCfg, signal, write_myid};

use super::network::{CLIENT_PORT, ELECTION_PORT, MEMBERS, Network, QUORUM_PORT};
use super::schedule::TICK_MS;
use crate::Failure;
use crate::availability::writer::Product;

const PATIENCE: Duration = Duration::from_secs(60);

/// How to run the members of an ensemble.
pub(super) struct Setup {
    /// The last member is the first leader.
    pub(super) programs: [Program; 3],
    pub(super) config: ZooCfg,
    /// A Java system property, as a `-D` option.
    pub(super) property: Option<&'static str>,
    pub(super) logs: [File; 3],
}

/// Dropping an ensemble kills its servers and removes their data.
pub(super) struct Ensemble<'a> {
    network: Network<'a>,
    setup: &'a Setup,
    servers: [Option<Child>; 3],
    home: TempDir,
}

impl<'a> Ensemble<'a> {
    pub(super) fn start(network: Network<'a>, setup: &'a Setup, dir: &Path) -> Result<Self, Failure> {
        let mut ensemble = Self { network, setup, servers: [None, None, None], home: TempDir::new_in(dir)? };
        // Of two empty members, the one with the higher id wins.
        ensemble.spawn(2)?;
        ensemble.spawn(1)?;
        ensemble.wait_for_leader()?;
        ensemble.spawn(0)?;
        Ok(ensemble)
    }

    pub(super) fn spawn(&mut self, member: usize) -> Result<(), Failure> {
        let data = self.home.path().join(member.to_string());
        let mut config = self.setup.config.clone().with_data_dir(&data).with("clientPort", CLIENT_PORT);
        config = config.with_ticks(TICK_MS, 10, 5).without_admin_server();
        for other in MEMBERS {
            config.set_server(
                other + 1,
                format!("{}:{QUORUM_PORT}:{ELECTION_PORT}", self.network.address(other)),
            );
        }
        write_myid(&data, member + 1)?;
        config.write(data.join("zoo.cfg"))?;
        let property = self.setup.property;
        let argv = match &self.setup.programs[member] {
            Program::Native(argv) => argv.clone(),
            Program::Java { before_properties, after_properties } => {
                [&before_properties[..], property.map(Into::into).as_slice(), after_properties].concat()
            }
        };
        let mut command = self.network.command(member, &argv[0]);
        command
            .args(&argv[1..])
            .arg(data.join("zoo.cfg"))
            .env("SERVER_JVMFLAGS", property.unwrap_or_default());
        let log = &self.setup.logs[member];
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
        self.servers[member] = Some(command.spawn()?);
        Ok(())
    }

    pub(super) fn is_running(&self, member: usize) -> bool {
        self.servers[member].is_some()
    }

    pub(super) fn client_address(&self, member: usize) -> SocketAddr {
        (self.network.address(member), CLIENT_PORT).into()
    }

    /// Waits until all running members are serving, and returns the leader and its epoch.
    pub(super) fn wait_for_leader(&mut self) -> Result<(usize, u64), Failure> {
        wait_until("the members serve clients", || {
            for server in self.servers.iter_mut().flatten() {
                if let Some(status) = server.try_wait()? {
                    return Err(format!("a server has ended with {status}; see its log with --logs").into());
                }
            }
            let running = MEMBERS.into_iter().filter(|&member| self.is_running(member));
            let status = |member| Some((member, Product::ZooKeeper.status(self.client_address(member))?));
            let mut all: Vec<_> = running.map(status).collect::<Option<_>>().unwrap_or_default();
            all.retain(|(_, status)| status.leads);
            Ok(if let [(leader, status)] = &all[..] { Some((*leader, status.term)) } else { None })
        })
    }

    pub(super) fn signal(&self, member: usize, name: &str) -> Result<(), Failure> {
        Ok(signal(self.servers[member].as_ref().ok_or("the member is not running")?.id(), name)?)
    }

    pub(super) fn kill(&mut self, member: usize) {
        if let Some(mut server) = self.servers[member].take() {
            // This fails only if the server has exited already.
            let _ = server.kill().and_then(|()| server.wait());
        }
    }
}

impl Drop for Ensemble<'_> {
    fn drop(&mut self) {
        for member in MEMBERS {
            self.kill(member);
        }
    }
}

pub(super) fn wait_until<T>(
    condition: &str,
    mut poll: impl FnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let begun = Instant::now();
    while begun.elapsed() < PATIENCE {
        if let Some(value) = poll()? {
            return Ok(value);
        }
        sleep(Duration::from_millis(100));
    }
    Err(format!("timed out after {PATIENCE:?} waiting until {condition}; see the logs with --logs").into())
}
