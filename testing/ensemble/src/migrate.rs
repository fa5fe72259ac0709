//! Rolling migration test. Replaces the servers of an ensemble one by one, keeping their data directories,
//! while clients write. A release that cannot run beside Zabra is replaced on all servers at once. With
//! `--from`, the same steps upgrade an ensemble of another build of Zabra, and roll it back.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use zabra_testkit::{
    Ensemble, EnsembleSpec, Member, Program, RawRequest, ServerSpec, ZooKeeperInstall, free_port,
};

use crate::client::expect;
use crate::kind::{Programs, ServerKind};
use crate::load::{Library, Load};
use crate::release::Feature;
use crate::verdict::{self, MigrationStep, now_ms};
use crate::{Failure, agree, chain};

/// Options for the `migrate` subcommand.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of clients per library.
    #[arg(long, default_value_t = 4)]
    clients: usize,
    /// Writes per second per client.
    #[arg(long, default_value_t = 50)]
    rate: u32,
    /// Delay between replacements, in seconds.
    #[arg(long, default_value_t = 3)]
    rest: u64,
    /// Stop servers with SIGKILL instead of SIGTERM.
    #[arg(long)]
    kill: bool,
    /// Number of times to migrate to Zabra and back.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Use ZooKeeper in place of Zabra, as a baseline for the impact on clients.
    #[arg(long)]
    rehearse: bool,
    /// Use another ZooKeeper release, such as 3.6.4, installed with `testing/interop/install 3.6.4`.
    #[arg(long)]
    release: Option<String>,
    /// Start from this `zabra` binary instead of ZooKeeper, to test a rolling upgrade and its rollback.
    #[arg(long, value_name = "BINARY", conflicts_with_all = ["rehearse", "release"])]
    from: Option<PathBuf>,
}

impl Args {
    /// Returns the implementation on which the ensemble starts and ends.
    const fn origin(&self) -> ServerKind {
        if self.from.is_some() { ServerKind::OtherBuild } else { ServerKind::ZooKeeper }
    }
}

const VOTERS: u8 = 3;
/// Minimum client stall to report.
const MIN_REPORTED_STALL: Duration = Duration::from_millis(250);
/// The message that ZooKeeper logs when it receives a snapshot from the leader.
const SNAP_SYNC_LOG_LINE: &str = "Getting a snapshot from leader";

/// Runs the test and returns whether it passed.
pub(crate) fn run(args: &Args) -> Result<bool, Failure> {
    let mut programs = Programs::find(args.rehearse, args.release.as_deref())?;
    if let Some(binary) = &args.from {
        programs = programs.with_other_build(binary)?;
    }
    let mut server = ServerSpec::new(programs.of(args.origin())).with_property("interop.log", "INFO");
    if !programs.release.has(Feature::InitialSnapshot) {
        server = server.with("snapshot.trust.empty", "true");
    }
    let mut migration = Migration {
        ensemble: EnsembleSpec::new(server, VOTERS).start()?,
        programs,
        steps: Vec::new(),
        admin_port: None,
    };
    let mut out = io::stdout();
    match migration.run_steps(args, &mut out) {
        Ok(()) => {
            writeln!(out, "passed")?;
            Ok(true)
        }
        Err(error) => {
            writeln!(out, "FAILED: {}", chain(&*error))?;
            for member in migration.ensemble.members_mut() {
                writeln!(out, "       {}", member.server_mut().keep_home().display())?;
            }
            Ok(false)
        }
    }
}

struct Migration {
    ensemble: Ensemble,
    programs: Programs,
    steps: Vec<MigrationStep>,
    /// The admin port of the last replaced server, if it runs Zabra. The others may have cached an older status.
    admin_port: Option<u16>,
}

impl Migration {
    fn run_steps(&mut self, args: &Args, out: &mut impl Write) -> Result<(), Failure> {
        let zookeeper = ZooKeeperInstall::find()?;
        let servers: Vec<_> = self.ensemble.members().map(|member| member.server().addr()).collect();
        let mut loads = Vec::new();
        for library in [Library::Kazoo, Library::Java] {
            let mut client = crate::client::Client::connect(servers[0], 1, 10_000)?;
            client.ok(&RawRequest::create(library.root(), b"", 0))?;
            client.close()?;
            loads.push(Load::start(
                library,
                &zookeeper,
                &servers,
                args.clients,
                args.rate,
                MIN_REPORTED_STALL,
            )?);
        }
        self.step("nothing happens", args, |it| it.check_status(it.programs.release.needs_stop()))?;
        for _ in 0..args.rounds {
            for kind in [ServerKind::Zabra, args.origin()] {
                if self.programs.release.needs_stop() {
                    self.step(&format!("all become {kind:?}"), args, |it| {
                        it.replace_at_once(kind, args.kill)
                    })?;
                } else {
                    self.replace_in_turn(kind, args)?;
                }
            }
        }
        let alive = loads.iter().map(|load| verdict::owners(load, servers[0], args.clients));
        let alive = alive.collect::<Result<Vec<_>, _>>()?;
        let mut outcomes = Vec::new();
        for load in loads {
            outcomes.push((load.library(), load.finish()?));
        }
        verdict::print_client_impact(&self.steps, &outcomes, out)?;
        let explained = self.explained_mismatches()?;
        agree::expect_agreement(&self.ensemble, |id| id.to_string(), |id| explained[&id])?;
        verdict::verify(&outcomes, &alive, servers[0], out)
    }

    /// Returns the expected number of digest mismatches for each server. A ZooKeeper server reports
    /// mismatches after receiving a fuzzy snapshot from a Zabra or ZooKeeper leader, until it has replayed
    /// the changes that the snapshot already contained.
    fn explained_mismatches(&self) -> Result<BTreeMap<u8, u64>, Failure> {
        let mismatches = |member: &Member| {
            let log = fs::read(member.server().home().join("server.log"))?;
            let received_snapshot = String::from_utf8_lossy(&log).contains(SNAP_SYNC_LOG_LINE);
            let count =
                if received_snapshot { agree::digest_mismatches(&self.ensemble, member.id())? } else { 0 };
            Ok((member.id(), count))
        };
        self.ensemble.members().map(mismatches).collect()
    }

    /// Restarts each server with the implementation `kind`: the followers first, then the leader.
    fn replace_in_turn(&mut self, kind: ServerKind, args: &Args) -> Result<(), Failure> {
        let mut left: Vec<u8> = (1..=VOTERS).collect();
        while !left.is_empty() {
            let leader = self.ensemble.wait_leader()?;
            let at = left.iter().position(|id| *id != leader).unwrap_or(0);
            let id = left.remove(at);
            let role = if id == leader { "the leader" } else { "a follower" };
            self.step(&format!("{id}, {role}, becomes {kind:?}"), args, |it| {
                it.stop(id, kind, args.kill)?;
                it.ensemble.start()?;
                it.check_status(false)
            })?;
        }
        Ok(())
    }

    /// Stops the followers and then the leader, and starts all of them with the implementation `kind`.
    fn replace_at_once(&mut self, kind: ServerKind, kill: bool) -> Result<(), Failure> {
        let leader = self.ensemble.wait_leader()?;
        for id in (1..=VOTERS).filter(|id| *id != leader).chain([leader]) {
            self.stop(id, kind, kill)?;
        }
        self.ensemble.start()?;
        self.check_status(kind == ServerKind::ZooKeeper)
    }

    /// Stops a server, which will start as `kind` next time. Only Zabra gets an admin server.
    fn stop(&mut self, id: u8, kind: ServerKind, kill: bool) -> Result<(), Failure> {
        let program = self.programs.of(kind);
        let member = self.ensemble.member_mut(id);
        if kill {
            member.server_mut().kill()?
        } else {
            member.server_mut().stop()?
        }
        self.admin_port = None;
        let is_zabra = matches!(program, Program::Native(_));
        let config = &mut member.server_mut().spec_mut().config;
        config.set("admin.enableServer", is_zabra);
        if is_zabra {
            let port = free_port()?;
            config.set("admin.serverAddress", "127.0.0.1");
            config.set("admin.serverPort", port);
            self.admin_port = Some(port);
        }
        member.set_program(program);
        Ok(())
    }

    /// Checks that both forms of `zabra status` find no fault, and whether the release gets a warning.
    fn check_status(&self, warns: bool) -> Result<(), Failure> {
        let Program::Native(zabra) = &self.programs.zabra else { return Ok(()) };
        let servers: Vec<_> =
            self.ensemble.members().map(|member| member.server().addr().to_string()).collect();
        for target in self
            .admin_port
            .map(|port| format!("http://127.0.0.1:{port}"))
            .into_iter()
            .chain([servers.join(",")])
        {
            let output = Command::new(&zabra[0]).args(["status", &target]).env_clear().output()?;
            let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let is_healthy = output.status.success()
                && !["not responding", "stop everything"].iter().any(|it| text.contains(it));
            expect(is_healthy && text.contains("stop all members") == warns, || {
                format!("`zabra status {target}` printed:\n{text}")
            })?;
        }
        Ok(())
    }

    fn step(
        &mut self,
        name: &str,
        args: &Args,
        act: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let from = now_ms();
        let begun = Instant::now();
        act(self).map_err(|error| format!("{name}: {}", chain(&*error)))?;
        let took = begun.elapsed();
        thread::sleep(Duration::from_secs(args.rest));
        self.steps.push(MigrationStep { name: name.to_owned(), from, to: now_ms(), took });
        Ok(())
    }
}
