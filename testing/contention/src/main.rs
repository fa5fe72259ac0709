//! Tests recipes under contention between processes written in several languages.
//!
//! ```text
//! cargo run --release -p zabra-contention -- --quick
//! ```

mod contend;
mod counter;
mod faults;
mod ledger;
mod proxies;
mod rehearse;
mod report;
mod runner;
mod scenario;
mod waiters;
mod witness;
mod workers;

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};
use zabra_testkit::{Ensemble, EnsembleSpec, JvmOptions, Rng, ServerSpec, ZooKeeperInstall, zabra_program};
use zabra_types::chain;

use crate::proxies::Proxies;
use crate::report::Report;
use crate::runner::ScenarioRunner;
use crate::witness::Witness;
use crate::workers::{Library, Worker};

/// Run Rust, Curator and kazoo processes that contend for the same locks, elections, queues, barriers and
/// counters on a three-server ensemble. Fails if any recipe guarantee is violated.
#[derive(Debug, Parser)]
struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Test the harness itself: make a contender misbehave in several ways and check that each is detected.
    Rehearse(RunArgs),
    /// Run a Rust worker. Invoked internally by the coordinator.
    #[command(hide = true)]
    Contend {
        /// The worker's name.
        name: String,
        /// Address of the witness.
        witness: String,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// Server implementation to test against.
    #[arg(long, value_enum, default_value_t = Servers::Both)]
    servers: Servers,
    /// Duration of each scenario, in seconds.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Run each scenario for only a few seconds, and skip the freeze scenarios on ZooKeeper servers.
    #[arg(long)]
    quick: bool,
    /// Run only scenarios whose title starts with this prefix, such as "lock" or "queue cuts".
    #[arg(long)]
    only: Option<String>,
    /// Use only these libraries.
    #[arg(long, value_delimiter = ',')]
    libraries: Vec<String>,
    /// Number of clients per process.
    #[arg(long, default_value_t = 3)]
    clients: usize,
    /// Number of processes per library.
    #[arg(long, default_value_t = 1)]
    processes: usize,
    /// Seed for the fault schedule.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Servers {
    Zabra,
    #[value(name = "genuine")]
    ZooKeeper,
    Both,
}

/// Scenario duration with `--quick`, chosen so that the whole run takes under three minutes.
const QUICK_SCENARIO_DURATION: Duration = Duration::from_millis(3500);

/// The maximum number of times that a scenario is run. A scenario is rerun if a Curator or kazoo client left
/// behind a lock znode that blocked all other clients, because such a run is inconclusive.
const ATTEMPTS: usize = 3;

/// An error that aborts the run.
pub(crate) type Failure = Box<dyn Error>;

fn main() -> ExitCode {
    let args = Args::parse();
    let outcome = match &args.command {
        None => run(&args.run),
        Some(Command::Rehearse(args)) => rehearse::run(args),
        Some(Command::Contend { name, witness }) => {
            tracing_subscriber::fmt()
                .with_max_level(tracing::Level::WARN)
                .with_ansi(false)
                .with_writer(io::stderr)
                .init();
            contend::run(name, witness)
        }
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(io::stderr(), "contention: {}", chain(&*error));
            ExitCode::from(2)
        }
    }
}

fn run(args: &RunArgs) -> Result<bool, Failure> {
    let mut report = Report::default();
    for servers in [Servers::Zabra, Servers::ZooKeeper] {
        if args.servers == servers || args.servers == Servers::Both {
            let mut stage = TestBed::start(args, servers)?;
            for (number, scenario) in args.scenarios(servers).iter().enumerate() {
                for attempt in 1.. {
                    let outcome = stage.runner(args, None).run_scenario(scenario, 100 * attempt + number)?;
                    if outcome.is_stuck {
                        // Unfinished contenders would interfere with the next scenario.
                        stage.restart_workers(args)?;
                    }
                    if attempt < ATTEMPTS
                        && let Some(who) = &outcome.orphan
                    {
                        report.print_retry(servers.name(), scenario, who)?;
                        continue;
                    }
                    report.add(servers.name(), scenario, outcome)?;
                    break;
                }
            }
        }
    }
    report.finish()
}

impl Servers {
    fn name(self) -> &'static str {
        match self {
            Self::Zabra => "zabra",
            Self::ZooKeeper => "genuine",
            Self::Both => "both",
        }
    }
}

impl RunArgs {
    fn scenarios(&self, servers: Servers) -> Vec<scenario::Scenario> {
        let few = self.quick && servers == Servers::ZooKeeper;
        let wanted = |scenario: &&scenario::Scenario| {
            self.only.as_ref().is_none_or(|only| scenario.title().starts_with(only))
                && !(few && scenario.faults.freezes)
        };
        scenario::ALL.iter().filter(wanted).copied().collect()
    }

    fn time(&self) -> Duration {
        if self.quick { QUICK_SCENARIO_DURATION } else { Duration::from_secs(self.seconds) }
    }

    fn has(&self, library: Library) -> bool {
        self.libraries.is_empty() || self.libraries.iter().any(|name| name == library.name())
    }
}

/// The ensemble, proxies, event-checking server (witness) and worker processes that all scenarios share.
pub(crate) struct TestBed {
    ensemble: Ensemble,
    faulty_proxies: Proxies,
    reliable_proxies: Proxies,
    witness: Witness,
    zookeeper: ZooKeeperInstall,
    workers: Vec<Worker>,
    scenarios_run: u64,
}

impl TestBed {
    fn start(args: &RunArgs, servers: Servers) -> Result<Self, Failure> {
        let zookeeper = ZooKeeperInstall::find()?;
        let program = match servers {
            Servers::ZooKeeper => zookeeper.program(&JvmOptions::small()),
            _ => zabra_program()?,
        };
        let ensemble = EnsembleSpec::new(ServerSpec::new(program), 3)
            .with("tickTime", "500")
            .with("maxSessionTimeout", "60000")
            .start()?;
        let addresses: Vec<_> = ensemble.members().map(|member| member.server().addr()).collect();
        let (rough, smooth) = (Proxies::open(&addresses)?, Proxies::open(&addresses)?);
        let witness = Witness::start()?;
        let workers = start_workers(args, &zookeeper, &witness, ensemble.server(1).home())?;
        Ok(Self {
            ensemble,
            faulty_proxies: rough,
            reliable_proxies: smooth,
            witness,
            zookeeper,
            workers,
            scenarios_run: 0,
        })
    }

    /// Returns the directory for worker logs.
    fn home(&self) -> &std::path::Path {
        self.ensemble.server(1).home()
    }

    /// Replaces all workers with new processes.
    pub(crate) fn restart_workers(&mut self, args: &RunArgs) -> Result<(), Failure> {
        self.workers = start_workers(args, &self.zookeeper, &self.witness, self.home())?;
        Ok(())
    }

    fn runner(&mut self, args: &RunArgs, sabotage: Option<(String, String)>) -> ScenarioRunner<'_> {
        self.scenarios_run += 1;
        ScenarioRunner {
            ensemble: &mut self.ensemble,
            faulty_proxies: &self.faulty_proxies,
            reliable_proxies: &self.reliable_proxies,
            witness: &self.witness,
            workers: &mut self.workers,
            clients: args.clients,
            time: args.time(),
            rng: Rng::new(args.seed.wrapping_add(self.scenarios_run)),
            sabotage,
        }
    }
}

fn start_workers(
    args: &RunArgs,
    zookeeper: &ZooKeeperInstall,
    witness: &Witness,
    logs: &std::path::Path,
) -> Result<Vec<Worker>, Failure> {
    let libraries = Library::ALL.into_iter().filter(|&library| args.has(library));
    let wanted = libraries.flat_map(|library| (1..=args.processes).map(move |number| (library, number)));
    let started = wanted.map(|which| Worker::start(which, zookeeper, witness.address(), logs));
    let workers = started.collect::<Result<Vec<_>, _>>()?;
    workers.iter().try_for_each(Worker::wait_ready)?;
    Ok(workers)
}
