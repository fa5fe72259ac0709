//! Runs one schedule of faults and load against three ensembles side by side, and checks that fast failover is
//! never worse than the alternatives. `README.md` describes the method.

mod clients;
mod contender;
mod ensemble;
mod network;
mod sandbox;
mod schedule;
mod verdict;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Barrier;
use std::thread;

use zabra_testkit::{JvmOptions, Lab, Program, ZooCfg, ZooKeeperInstall, zabra_program};

use self::contender::Contender;
use self::ensemble::Setup;
use self::network::{HOSTS, Links, Network};
use self::schedule::{Activity, Episode, Plan, schedule};
use self::verdict::{Count, Outcome, seconds};
use crate::Failure;
use crate::availability::name;
use crate::side::HEAP_ENSEMBLE_MIB;
use crate::tls::FIXTURES;

const HEADER: &str = "                                                                 no reads, on     no writes, on
episode             contender   expired  dropped  elections   leader   others   leader   others     lock   resume";

/// Options for the comparison of failover.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The links between the members.
    #[arg(long, value_enum, default_value = "fast")]
    links: Links,
    /// The episodes to run [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    episodes: Vec<Episode>,
    /// Determines the order of the episodes, the affected follower and the order in which clients try the members.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Use TLS between the members.
    #[arg(long)]
    tls: bool,
    /// Enable local sessions.
    #[arg(long)]
    local_sessions: bool,
    /// The binary to measure [default: `ZABRA_BIN`, or this checkout's build].
    #[arg(long, value_name = "BINARY")]
    zabra: Option<PathBuf>,
    /// Compare mixed ensembles of this earlier release and the new binary with the earlier release alone.
    #[arg(long, value_name = "BINARY")]
    upgrade_from: Option<PathBuf>,
    /// Keep the logs of the servers and clients in this directory.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    #[arg(long, hide = true)]
    sandboxed: bool,
}

struct Entry {
    name: &'static str,
    /// Whether the targets apply to this contender. The others are its references.
    is_subject: bool,
    setup: Setup,
}

/// Runs the benchmark and prints the results. Fails if a target is missed.
pub(crate) fn run(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    if !args.sandboxed {
        return sandbox::run_inside();
    }
    let dir = sandbox::enter()?;
    let logs = args.logs.as_ref().unwrap_or(&dir);
    fs::create_dir_all(logs).map_err(|error| format!("cannot create {}: {error}", logs.display()))?;
    let plans = schedule(args.seed, &args.episodes, args.local_sessions);
    let entries = entries(args, &plans, logs)?;
    let class_path = clients::compile(&dir)?;
    let lab = Lab::build(entries.len() * HOSTS)?;
    let mut contenders = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        contenders.push(Contender {
            network: Network::build(&lab, index, args.links)?,
            setup: &entry.setup,
            dir: &dir,
            class_path: &class_path,
            client_log: File::create(logs.join(format!("{}-clients.log", entry.name)))?,
            starts_afresh: args.upgrade_from.is_some(),
            ensemble: None,
            clients: None,
        });
    }

    let Args { seed, tls, local_sessions, .. } = args;
    writeln!(out, "Seed {seed}, links: {}, TLS: {tls}, local sessions: {local_sessions}", name(&args.links))?;
    writeln!(out, "{}\n\n{HEADER}", verdict::MARGINS)?;
    let (mut missed, mut lost_host) = (Vec::new(), Vec::new());
    for plan in &plans {
        let results = play(&mut contenders, plan);
        if !report(plan, &entries, &results, args.upgrade_from.is_none(), out)? {
            missed.push(name(&plan.episode));
        }
        if plan.episode == Episode::PowerLoss {
            report_lost_host(plan, &entries, &results, &mut lost_host)?;
        }
    }
    out.write_all(&lost_host)?;
    if missed.is_empty() {
        return Ok(writeln!(out, "\nAll targets are met.")?);
    }
    Err(format!("targets were missed in these episodes: {}", missed.join(",")).into())
}

fn entries(args: &Args, plans: &[Plan], logs: &Path) -> Result<[Entry; 3], Failure> {
    // All clients of an ensemble share one address, and abandoned connections to a frozen member add up.
    let mut config = ZooCfg::new().with("maxClientCnxns", 0);
    if args.tls {
        config.set("sslQuorum", true);
        config.set("ssl.quorum.keyStore.location", format!("{FIXTURES}/stores/plain.pem"));
        config.set("ssl.quorum.trustStore.location", format!("{FIXTURES}/certificates/ca.pem"));
        config.set("ssl.quorum.hostnameVerification", false);
    }
    if args.local_sessions {
        config = config.with("localSessionsEnabled", true).with("localSessionsUpgradingEnabled", true);
    }
    let has_large_write = plans.iter().any(|plan| plan.episode == Episode::LargeWrite);
    let property = has_large_write.then_some("-Djute.maxbuffer=11000000");
    let entry = |name, is_subject, programs: [&Program; 3], config| -> Result<_, Failure> {
        let log = |id| File::create(logs.join(format!("{name}-{id}.log")));
        let setup = Setup {
            programs: programs.map(Clone::clone),
            config,
            property,
            logs: [log(1)?, log(2)?, log(3)?],
        };
        Ok(Entry { name, is_subject, setup })
    };
    let new = &args.zabra.as_deref().map_or_else(|| Ok(zabra_program()?), server_at)?;
    if let Some(old) = &args.upgrade_from {
        let old = &server_at(old)?;
        return Ok([
            entry("old-leader", true, [new, new, old], config.clone())?,
            entry("new-leader", true, [old, old, new], config.clone())?,
            entry("old", false, [old; 3], config)?,
        ]);
    }
    let mut jvm =
        JvmOptions { heap_mib: HEAP_ENSEMBLE_MIB, flags: clients::JVM_FLAGS.map(Into::into).into() };
    jvm.flags.extend(args.logs.is_none().then(|| "-Dinterop.log=OFF".into()));
    Ok([
        entry("zabra", true, [new; 3], config.clone())?,
        entry("off", false, [new; 3], config.clone().with("failover.timeout", "off"))?,
        entry("zookeeper", false, [&ZooKeeperInstall::find()?.program(&jvm); 3], config)?,
    ])
}

fn server_at(binary: &Path) -> Result<Program, Failure> {
    let path = binary.canonicalize().map_err(|error| format!("cannot find {}: {error}", binary.display()))?;
    Ok(Program::Native(vec![path.into(), "server".into()]))
}

fn play(contenders: &mut [Contender<'_>], plan: &Plan) -> Vec<Result<Outcome, String>> {
    let start = &Barrier::new(contenders.len());
    thread::scope(|scope| {
        let threads: Vec<_> = contenders
            .iter_mut()
            .map(|contender| {
                scope.spawn(move || contender.play(plan, start).map_err(|error| error.to_string()))
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err("panicked".into()))).collect()
    })
}

/// Prints the rows and findings of an episode, and returns whether it has met the targets.
fn report(
    plan: &Plan,
    entries: &[Entry],
    results: &[Result<Outcome, String>],
    checks_resume: bool,
    out: &mut impl Write,
) -> io::Result<bool> {
    let mut measured = Vec::new();
    for (entry, result) in entries.iter().zip(results) {
        write!(out, "{:<19} {:<10}", name(&plan.episode), entry.name)?;
        match result {
            Ok(outcome) => {
                for count in Count::ALL {
                    let width = if count == Count::Elections { 11 } else { 9 };
                    write!(out, "{:>width$}", count.show(count.value(plan, outcome)))?;
                }
                writeln!(out, "{:>9}", verdict::resume_time(plan, outcome).map_or("-".into(), seconds))?;
                measured.push((entry, outcome));
            }
            Err(error) => writeln!(out, "  FAILED: {error}")?,
        }
    }
    let mut is_met = measured.len() == entries.len();
    let (subjects, references): (Vec<_>, Vec<_>) =
        measured.into_iter().partition(|(entry, _)| entry.is_subject);
    let references: Vec<_> = references.into_iter().map(|(_, outcome)| outcome).collect();
    for (entry, outcome) in subjects {
        let resume = verdict::check_resume(plan, outcome).filter(|_| checks_resume);
        for finding in verdict::compare(plan, outcome, &references).into_iter().chain(resume) {
            writeln!(out, "    {}: {finding}", entry.name)?;
            is_met &= !finding.is_miss();
        }
    }
    Ok(is_met)
}

/// Prints the shortest and the longest wait in each group of clients, for a leader that loses power.
fn report_lost_host(
    plan: &Plan,
    entries: &[Entry],
    results: &[Result<Outcome, String>],
    out: &mut impl Write,
) -> io::Result<()> {
    writeln!(out, "\nThe leader loses power. Time until clients are served again:")?;
    writeln!(out, "contender   lost host, T = 10 s  lost host, T = 30 s  other members' writers")?;
    for (entry, result) in entries.iter().zip(results) {
        let Ok(outcome) = result else { continue };
        let range = |timeout_ms: Option<u64>| {
            let waits = plan.clients.iter().zip(&outcome.clients).filter_map(|(client, seen)| {
                let is_in_group = match (client.activity, client.is_on_leader()) {
                    (Activity::Read | Activity::Write, true) => timeout_ms == Some(client.timeout_ms),
                    (Activity::Write, false) => timeout_ms.is_none(),
                    _ => false,
                };
                is_in_group.then_some(seen.wait_ms)
            });
            format!("{} to {}", seconds(waits.clone().min().unwrap_or(0)), seconds(waits.max().unwrap_or(0)))
        };
        let [short, long, others] = [Some(10_000), Some(30_000), None].map(range);
        writeln!(out, "{:<10} {short:>20} {long:>20} {others:>23}", entry.name)?;
    }
    Ok(())
}
