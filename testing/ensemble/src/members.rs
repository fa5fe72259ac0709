//! Reconfiguration test. Uses `zabra ensemble` to grow an ensemble from one server, move it to other servers
//! and shrink it again, while clients write.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use zabra_testkit::{
    Program, RawRequest, ServerProcess, ServerSpec, ZooKeeperInstall, free_port, write_myid, zabra_program,
};

use crate::kind::{Programs, ServerKind};
use crate::load::{Library, Load};
use crate::verdict::{self, MigrationStep, now_ms};
use crate::{Failure, chain};

/// The shortest client stall that is reported. Shorter stalls are ignored because they can have many
/// unrelated causes on a busy machine.
const MIN_REPORTED_STALL: Duration = Duration::from_millis(60);

/// Options for the `members` subcommand.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Server implementation to use.
    #[arg(long, value_enum, default_value_t = Mixture::Zabra)]
    servers: Mixture,
    /// Number of servers that the ensemble grows to.
    #[arg(long, default_value_t = 5)]
    size: u8,
    /// Number of writing clients.
    #[arg(long, default_value_t = 4)]
    clients: usize,
    /// Writes per second per client.
    #[arg(long, default_value_t = 50)]
    rate: u32,
    /// Delay between membership changes, in milliseconds.
    #[arg(long, default_value_t = 500)]
    rest: u64,
}

/// The server implementations in an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Mixture {
    /// Zabra only.
    Zabra,
    /// ZooKeeper and Zabra servers, alternating.
    Mixed,
    /// ZooKeeper only.
    #[value(name = "genuine")]
    ZooKeeper,
}

impl Mixture {
    fn kind(self, id: u8) -> ServerKind {
        match self {
            Self::Zabra => ServerKind::Zabra,
            Self::Mixed if id.is_multiple_of(2) => ServerKind::Zabra,
            Self::Mixed | Self::ZooKeeper => ServerKind::ZooKeeper,
        }
    }
}

/// Runs the test and returns whether it passed.
pub(crate) fn run(args: &Args) -> Result<bool, Failure> {
    let mut changes = MembershipTest::prepare(args)?;
    let mut out = io::stdout();
    match changes.run_steps(args, &mut out) {
        Ok(()) => {
            writeln!(out, "passed")?;
            Ok(true)
        }
        Err(error) => {
            writeln!(out, "FAILED: {}", chain(&*error))?;
            for server in changes.servers.values_mut() {
                writeln!(out, "       {}", server.process.keep_home().display())?;
            }
            Ok(false)
        }
    }
}

struct Server {
    process: ServerProcess,
    /// The server's entry in the membership configuration.
    line: String,
}

struct MembershipTest {
    /// All servers that will be members at some point, by id.
    servers: BTreeMap<u8, Server>,
    /// The `zabra` binary used to change the membership.
    tool: OsString,
    members: Vec<u8>,
    steps: Vec<MigrationStep>,
}

impl MembershipTest {
    fn prepare(args: &Args) -> Result<Self, Failure> {
        let Program::Native(words) = zabra_program()? else {
            return Err("expected zabra to be a native program".into());
        };
        let tool = words.into_iter().next().unwrap_or_default();
        let programs = Programs::find(false, None)?;
        let mut servers = BTreeMap::new();
        for id in 1..=2 * args.size {
            let mut spec = ServerSpec::new(programs.of(args.servers.kind(id)));
            for (key, value) in [
                ("tickTime", "1000"),
                ("initLimit", "10"),
                ("syncLimit", "5"),
                ("reconfigEnabled", "true"),
                ("standaloneEnabled", "false"),
                ("skipACL", "yes"),
            ] {
                spec = spec.with(key, value);
            }
            let process = spec.create()?;
            write_myid(process.data_dir(), id)?;
            let line = format!("127.0.0.1:{}:{};{}", free_port()?, free_port()?, process.addr());
            servers.insert(id, Server { process, line });
        }
        Ok(Self { servers, tool, members: Vec::new(), steps: Vec::new() })
    }

    fn run_steps(&mut self, args: &Args, out: &mut impl Write) -> Result<(), Failure> {
        let (size, rest) = (args.size, Duration::from_millis(args.rest));
        self.start(1)?;
        self.members.push(1);
        let addresses: Vec<_> = self.servers.values().map(|server| server.process.addr()).collect();
        let mut client = crate::client::Client::connect(addresses[0], "server 1", 10_000)?;
        client.ok(&RawRequest::create(Library::Kazoo.root(), b"", 0))?;
        client.close()?;
        let load = Load::start(
            Library::Kazoo,
            &ZooKeeperInstall::find()?,
            &addresses,
            args.clients,
            args.rate,
            MIN_REPORTED_STALL,
        )?;
        self.step("nothing happens", rest, |_| Ok(()))?;
        for id in 2..=size {
            self.step(&format!("{id} joins"), rest, |it| {
                it.start(id)?;
                it.change(&["add", &format!("{id}={}", it.servers[&id].line)])?;
                it.members.push(id);
                Ok(())
            })?;
        }
        for old in 1..=size {
            let new = old + size;
            self.step(&format!("{new} replaces {old}"), rest, |it| {
                it.start(new)?;
                let line = format!("{new}={}", it.servers[&new].line);
                it.change(&["replace", &old.to_string(), &line])?;
                it.members.push(new);
                it.leave(old)
            })?;
        }
        for id in (size + 2..=2 * size).rev() {
            self.step(&format!("{id} leaves"), rest, |it| {
                it.change(&["remove", &id.to_string()])?;
                it.leave(id)
            })?;
        }
        let last = self.servers[&(size + 1)].process.addr();
        let alive = vec![verdict::owners(&load, last, args.clients)?];
        let outcomes = vec![(load.library(), load.finish()?)];
        verdict::print_client_impact(&self.steps, &outcomes, out)?;
        verdict::verify(&outcomes, &alive, last, out)
    }

    /// Starts a server whose configuration lists the current members and itself.
    fn start(&mut self, id: u8) -> Result<(), Failure> {
        let known: Vec<_> =
            self.members.iter().chain([&id]).map(|id| (*id, self.servers[id].line.clone())).collect();
        let server = self.servers.get_mut(&id).ok_or("unknown server id")?;
        for (member, line) in known {
            // Start new servers as observers. A new server that considered itself a voter would wait for the
            // other new servers to join its election.
            let line = if member == id && id > 1 { line.replace(';', ":observer;") } else { line };
            server.process.spec_mut().config.set_server(member, line);
        }
        Ok(server.process.start()?)
    }

    /// Stops a server that has been removed from the ensemble.
    fn leave(&mut self, id: u8) -> Result<(), Failure> {
        self.members.retain(|member| *member != id);
        self.servers.get_mut(&id).ok_or("unknown server id")?.process.stop()?;
        // The next change needs the remaining members, and they may be electing a new leader.
        for member in &self.members {
            self.servers.get_mut(member).ok_or("unknown server id")?.process.wait_serving()?;
        }
        Ok(())
    }

    fn change(&self, arguments: &[&str]) -> Result<(), Failure> {
        let servers: Vec<_> =
            self.members.iter().map(|id| self.servers[id].process.addr().to_string()).collect();
        let mut command = Command::new(&self.tool);
        let output =
            command.arg("ensemble").args(arguments).args(["--yes", "-s", &servers.join(",")]).output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(format!("{arguments:?}: {}", String::from_utf8_lossy(&output.stderr)).into())
    }

    fn step(
        &mut self,
        name: &str,
        rest: Duration,
        act: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (from, begun) = (now_ms(), Instant::now());
        act(self).map_err(|error| format!("{name}: {}", chain(&*error)))?;
        let took = begun.elapsed();
        thread::sleep(rest);
        self.steps.push(MigrationStep { name: name.to_owned(), from, to: now_ms(), took });
        Ok(())
    }
}
