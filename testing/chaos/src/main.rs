//! Chaos test. Runs a real ensemble, with each server in its own network namespace, under kills, pauses,
//! partitions, slow links and full disks. Clients run a workload meanwhile, and their history is checked for
//! consistency.
//!
//! ```text
//! cargo run --release -p zabra-chaos -- --servers 5 --rounds 20 --seed 7
//! ```
//!
//! Requires root, iproute2 and Go (for the linearizability checker). The seed determines the sequence of
//! faults, but timing is not deterministic.

mod checks;
mod client;
mod connection;
mod fault;
mod member;
mod record;

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use serde_json::json;
use zabra_proto::OpCode;
use zabra_testkit::{Body, Host, JvmOptions, Lab, Program, RawRequest, Rng, ZooKeeperInstall, zabra_program};
use zabra_types::chain;

use client::{Client, ROOT, SESSIONS, Shared, register};
use connection::{Connection, SESSION_TIMEOUT_MS};
use fault::{Fault, FaultKind, KINDS};
use member::{DISK_RESERVE, Member};
use record::{History, HistoryRecorder, Outcome};

/// Run a real ensemble under injected faults and check the clients' history.
#[derive(Debug, Parser)]
struct Args {
    /// Number of servers.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Number of faults to inject.
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// Seed that determines the sequence of faults.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Number of clients.
    #[arg(long, default_value_t = 8)]
    clients: usize,
    /// Inject only these kinds of fault.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<FaultKind>,
    /// Server implementation: all Zabra, all ZooKeeper, or alternating.
    #[arg(long, value_enum, default_value = "zabra")]
    kind: EnsembleKind,
    /// Write a JSON report to this file.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Keep the servers' directories.
    #[arg(long)]
    keep: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum EnsembleKind {
    /// $ZABRA_BIN if set, otherwise the release build of this checkout.
    Zabra,
    /// Apache ZooKeeper, as installed by testing/interop/install.
    #[value(name = "genuine")]
    ZooKeeper,
    /// Alternate between Zabra and ZooKeeper, starting with Zabra.
    Mixed,
}

/// Number of registers (znodes that all test clients read and write).
const KEYS: usize = 6;
/// Maximum time for a healthy ensemble to acknowledge a write.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum and maximum duration of a fault, in milliseconds.
const FAULT_MS: (usize, usize) = (1500, 6000);
/// Delay between faults.
const FAULT_INTERVAL: Duration = Duration::from_millis(1500);
/// The grace period, in addition to the session timeout, for deleting an abandoned session's ephemeral znode.
/// The test fails if the znode exists for longer.
const EXPIRY_GRACE: Duration = Duration::from_secs(15);

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(io::stderr(), "chaos: {}", chain(&*error));
            ExitCode::from(2)
        }
    }
}

/// The result of injecting one fault and waiting for recovery.
struct Round {
    fault: String,
    lasted: Duration,
    longest_write_gap: Duration,
    removed_leader: bool,
}

fn run(args: &Args) -> Result<bool, Box<dyn Error>> {
    let lab = Lab::build(args.servers)?;
    let mut place = tempfile::Builder::new().prefix("zabra-chaos-").tempdir()?;
    place.disable_cleanup(args.keep);
    let mut members = Vec::new();
    // Beside ZooKeeper, a server below its reserve keeps its clients and refuses their requests.
    let reserve = if args.kind == EnsembleKind::Zabra { DISK_RESERVE } else { 0 };
    for host in lab.hosts() {
        let home = place.path().join(format!("server-{host}"));
        members.push(Member::new(&lab, host, home, program(args.kind, host)?, reserve)?);
    }
    for member in &mut members {
        member.start(&lab)?;
    }
    let shared = Shared {
        servers: members.iter().map(Member::client_address).collect(),
        keys: KEYS,
        record: HistoryRecorder::begin(),
        running: AtomicBool::new(true),
    };
    let outcome = set_up(&shared).map_err(Box::from).and_then(|()| {
        std::thread::scope(|scope| {
            for number in 0..args.clients {
                let client = Client::new(&shared, number, args.seed);
                scope.spawn(move || client.run());
            }
            let rounds = run_fault_rounds(args, &lab, &mut members, &shared);
            shared.running.store(false, SeqCst);
            rounds
        })
    });
    let rounds = match outcome {
        Ok(rounds) => rounds,
        Err(error) => {
            print_log_tails(&members);
            return Err(error);
        }
    };
    let mut faults = quiesce(&shared);
    let record = shared.record.with(|record| record.clone());
    faults.extend(record.violations.iter().cloned());
    if args.kind == EnsembleKind::Zabra && record.kept == 0 && rounds.iter().any(|round| round.removed_leader)
    {
        faults.push("no connection outlived an election".to_owned());
    }
    faults.extend(checks::versions(&record));
    faults.extend(checks::ephemerals(&record));
    let checker = Path::new(env!("CARGO_MANIFEST_DIR")).join("check");
    faults.extend(checks::linearizability(&record, &checker)?);
    report(args, &rounds, &record, &faults)?;
    if !faults.is_empty() {
        print_log_tails(&members);
    }
    Ok(faults.is_empty())
}

fn program(kind: EnsembleKind, host: Host) -> Result<Program, Box<dyn Error>> {
    let zabra = match kind {
        EnsembleKind::Zabra => true,
        EnsembleKind::ZooKeeper => false,
        EnsembleKind::Mixed => host.0.is_multiple_of(2),
    };
    Ok(if zabra { zabra_program()? } else { ZooKeeperInstall::find()?.program(&JvmOptions::small()) })
}

/// Creates the znodes that the clients use.
fn set_up(shared: &Shared) -> io::Result<()> {
    let mut paths = vec![ROOT.to_owned(), SESSIONS.to_owned()];
    paths.extend((0..KEYS).map(register));
    let done = |connection: &mut Connection| {
        paths.iter().all(|path| {
            let made = connection.call(&RawRequest::create(path, b"0", 0));
            made.is_ok_and(|reply| reply.err == 0 || reply.err == -110)
        })
    };
    retry_on_servers(shared, PROGRESS_TIMEOUT, done)
        .then_some(())
        .ok_or_else(|| io::Error::other(format!("the ensemble is not serving after {PROGRESS_TIMEOUT:?}")))
}

/// Connects to each server in turn and calls `done` with the connection, until `done` returns `true`. Returns
/// `false` if the timeout `within` expires first.
fn retry_on_servers(
    shared: &Shared,
    within: Duration,
    mut done: impl FnMut(&mut Connection) -> bool,
) -> bool {
    let deadline = Instant::now() + within;
    let mut servers = shared.servers.iter().cycle();
    while Instant::now() < deadline {
        let mut connection = Connection::default();
        if let Some(&server) = servers.next()
            && connection.connect(server).is_ok()
            && done(&mut connection)
        {
            // This session owns no znodes, so it does not matter if the close fails.
            let _ = connection.call(&RawRequest::bare(OpCode::CloseSession));
            return true;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    false
}

fn run_fault_rounds(
    args: &Args,
    lab: &Lab,
    members: &mut [Member],
    shared: &Shared,
) -> Result<Vec<Round>, Box<dyn Error>> {
    let mut rng = Rng::new(args.seed);
    let kinds = if args.only.is_empty() { KINDS.to_vec() } else { args.only.clone() };
    let mut rounds = Vec::new();
    for number in 1..=args.rounds {
        std::thread::sleep(FAULT_INTERVAL);
        let begun = shared.record.now();
        let fault = Fault::begin(*rng.pick(&kinds), lab, members, &mut rng)?;
        let (name, removed_leader) = (fault.to_string(), fault.removes_leader);
        let (least, most) = FAULT_MS;
        let lasted = Duration::from_millis((least + rng.below(most - least)) as u64);
        std::thread::sleep(lasted);
        fault.end(lab, members)?;
        await_progress(shared, &name)?;
        let ended = shared.record.now();
        let silence = shared.record.with(|record| record.longest_write_gap(begun, ended));
        writeln!(
            io::stderr(),
            "{number:3} {name:<24} for {:4.1} s, no write acknowledged for {:4.1} s",
            lasted.as_secs_f64(),
            silence.as_secs_f64()
        )?;
        rounds.push(Round { fault: name, lasted, longest_write_gap: silence, removed_leader });
    }
    Ok(rounds)
}

/// Waits until the ensemble has recovered from a fault, meaning that a newly started operation completes and
/// every server accepts sessions.
fn await_progress(shared: &Shared, fault: &str) -> Result<(), Box<dyn Error>> {
    let from = shared.record.now();
    let deadline = Instant::now() + PROGRESS_TIMEOUT;
    let is_done = |record: &mut History| {
        record.ops.iter().rev().any(|op| op.sent_at > from && op.is_acknowledged_write())
    };
    while !shared.record.with(is_done) {
        if Instant::now() > deadline {
            return Err(format!("no write was acknowledged for {PROGRESS_TIMEOUT:?} after: {fault}").into());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    for &server in &shared.servers {
        let serves = || Connection::default().connect(server).is_ok();
        while !serves() {
            if Instant::now() > deadline {
                return Err(
                    format!("{server} is still not serving {PROGRESS_TIMEOUT:?} after: {fault}").into()
                );
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}

/// Checks, after all clients have stopped, that the servers agree on the value of every test znode and that
/// abandoned sessions expire.
fn quiesce(shared: &Shared) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut seen: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for &server in &shared.servers {
        let mut connection = Connection::default();
        if let Err(error) = connection.connect(server) {
            wrong.push(format!("{server} is not serving at the end of the run: {error}"));
            continue;
        }
        for key in 0..KEYS {
            let path = register(key);
            let synced = connection.call(&RawRequest::path(OpCode::Sync, &path));
            let read = connection.call(&RawRequest::read(OpCode::GetData, &path, false));
            match (synced, read) {
                (Ok(_), Ok(reply)) => seen.entry(key).or_default().push(format!("{:?}", reply.body)),
                (Err(error), _) | (_, Err(error)) => wrong.push(format!("{server} {path}: {error}")),
            }
        }
    }
    for (key, states) in seen {
        if states.windows(2).any(|pair| pair[0] != pair[1]) {
            wrong.push(format!("the servers disagree on register {key}: {states:?}"));
        }
    }
    let patience = Duration::from_millis(SESSION_TIMEOUT_MS as u64) + EXPIRY_GRACE;
    let gone = retry_on_servers(shared, patience, |connection| {
        let synced = connection.call(&RawRequest::path(OpCode::Sync, SESSIONS));
        let listed = connection.call(&RawRequest::read(OpCode::GetChildren, SESSIONS, false));
        synced.is_ok()
            && listed.is_ok_and(|reply| matches!(&reply.body, Body::Names(Some(names)) if names.is_empty()))
    });
    if !gone {
        wrong.push(format!("ephemeral nodes of abandoned sessions still exist after {patience:?}"));
    }
    wrong
}

fn report(args: &Args, rounds: &[Round], record: &History, faults: &[String]) -> io::Result<()> {
    let count = |wanted: fn(&Outcome) -> bool| record.ops.iter().filter(|op| wanted(&op.outcome)).count();
    let done = count(|outcome| matches!(outcome, Outcome::Done { .. }));
    let unknown = count(|outcome| *outcome == Outcome::Unknown);
    let mut silences: Vec<_> = rounds.iter().map(|round| round.longest_write_gap).collect();
    silences.sort_unstable();
    let mut out = io::stdout();
    writeln!(
        out,
        "{} servers, {} faults, seed {}: {} operations, {done} done, {unknown} with unknown outcome; {} sessions, \
         {} listings, {} events, {} connections kept in elections; longest time without an acknowledged write: median {:.1?}, most {:.1?}",
        args.servers,
        rounds.len(),
        args.seed,
        record.ops.len(),
        record.sessions.len(),
        record.listings.len(),
        record.events,
        record.kept,
        silences.get(silences.len() / 2).copied().unwrap_or_default(),
        silences.last().copied().unwrap_or_default(),
    )?;
    for fault in faults {
        writeln!(out, "WRONG: {fault}")?;
    }
    writeln!(out, "{}", if faults.is_empty() { "passed" } else { "FAILED" })?;
    if let Some(path) = &args.report {
        let rounds: Vec<_> = rounds
            .iter()
            .map(|round| {
                json!({
                    "fault": round.fault,
                    "lasted_ms": round.lasted.as_millis() as u64,
                    "no_write_acknowledged_ms": round.longest_write_gap.as_millis() as u64,
                })
            })
            .collect();
        let report = json!({
            "servers": args.servers, "seed": args.seed, "kind": format!("{:?}", args.kind),
            "operations": record.ops.len(), "done": done, "unknown": unknown,
            "sessions": record.sessions.len(), "listings": record.listings.len(), "events": record.events,
            "kept": record.kept,
            "rounds": rounds, "wrong": faults,
        });
        std::fs::write(path, format!("{report:#}\n"))?;
    }
    Ok(())
}

fn print_log_tails(members: &[Member]) {
    for member in members {
        let mut err = io::stderr();
        let _ = writeln!(err, "--- end of the log of server {}\n{}", member.host(), member.log_tail(25));
    }
}
