//! Measures how long an ensemble is unavailable for writes after its leader is killed.
//!
//! In each trial, all servers are serving and two clients write through two followers. The leader then gets
//! SIGKILL. Both clients retry, reconnecting as often as necessary, and the trial ends when a write sent
//! after the kill is acknowledged.

use std::error::Error;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use zabra_load::{busy, fill};
use zabra_testkit::{
    Connected, Ensemble, EnsembleSpec, JvmOptions, Program, RawClient, RawRequest, Received, ServerSpec,
    ZooKeeperInstall, new_session_request, zabra_program,
};

/// The base heap size of a ZooKeeper server. `HEAP_PER_MILLION_MIB` is added per million 100-byte znodes.
const HEAP_MIB: u32 = 256;
const HEAP_PER_MILLION_MIB: u32 = 1280;
/// The znode that the clients write.
const NODE: &str = "/failover";
/// The number of warm-up writes on each connection before the leader is killed.
const WARM_UP_WRITES: usize = 200;
/// The delay between connection attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(1);
/// The time to wait for a response before an attempt counts as failed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for one failover measurement.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Options for the failover benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The ensembles to measure in turn: zabra, genuine (ZooKeeper) or mixed.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "zabra,genuine,mixed")]
    ensembles: Vec<EnsembleKind>,
    /// The number of servers in each ensemble.
    #[arg(long, default_value_t = 3)]
    servers: u8,
    /// The number of leader kills per ensemble.
    #[arg(long, default_value_t = 20)]
    trials: usize,
    /// The number of 100-byte znodes in the tree.
    #[arg(long, default_value_t = 0)]
    nodes: usize,
    /// The directory for the servers' data.
    #[arg(long)]
    data_root: Option<PathBuf>,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
}

/// The kinds of servers in an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum EnsembleKind {
    /// Zabra servers
    Zabra,
    /// ZooKeeper servers
    #[value(name = "genuine")]
    ZooKeeper,
    /// one ZooKeeper server for every two Zabra servers
    Mixed,
}

impl EnsembleKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Zabra => "zabra",
            Self::ZooKeeper => "genuine",
            Self::Mixed => "mixed",
        }
    }
}

/// An ensemble and its measured failover times.
struct MeasuredEnsemble {
    name: &'static str,
    ensemble: Ensemble,
    gaps: Vec<Duration>,
}

/// Runs the benchmark and prints the results.
pub(crate) fn failover(args: &Args, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let mut subjects = Vec::new();
    for &kind in &args.ensembles {
        writeln!(io::stderr(), "starting {}", kind.name())?;
        let ensemble = start(kind, args.servers, args.nodes, args.data_root.as_deref())?;
        subjects.push(MeasuredEnsemble { name: kind.name(), ensemble, gaps: Vec::new() });
    }
    let (begun, busy_before) = (Instant::now(), busy()?);
    for number in 1..=args.trials {
        for subject in &mut subjects {
            let gap = trial(&mut subject.ensemble)?;
            subject.gaps.push(gap);
            writeln!(io::stderr(), "{number:3} {:<8} {:7.1} ms", subject.name, ms(gap))?;
        }
    }
    let load = (busy()? - busy_before).as_secs_f64() / begun.elapsed().as_secs_f64();
    for subject in &mut subjects {
        subject.gaps.sort_unstable();
    }
    if args.json {
        let rows: Vec<Value> = subjects.iter().map(MeasuredEnsemble::json).collect();
        let all =
            json!({ "servers": args.servers, "nodes": args.nodes, "busy_cpus": load, "ensembles": rows });
        writeln!(out, "{all:#}")?;
        return Ok(());
    }
    writeln!(
        out,
        "time from leader kill to first acknowledged write; {} servers, {} nodes, {} trials, {load:.2} CPUs busy",
        args.servers, args.nodes, args.trials
    )?;
    writeln!(out, "{:<10} {:>10} {:>10} {:>10} {:>10}", "ms", "min", "median", "p95", "max")?;
    for subject in &subjects {
        let at = |share| ms(subject.quantile(share));
        writeln!(
            out,
            "{:<10} {:10.1} {:10.1} {:10.1} {:10.1}",
            subject.name,
            at(0.0),
            at(0.5),
            at(0.95),
            at(1.0)
        )?;
    }
    Ok(())
}

impl MeasuredEnsemble {
    /// Returns the failover time at this quantile. `gaps` must be sorted.
    fn quantile(&self, share: f64) -> Duration {
        let last = self.gaps.len().saturating_sub(1);
        self.gaps.get((last as f64 * share).round() as usize).copied().unwrap_or_default()
    }

    fn json(&self) -> Value {
        json!({
            "ensemble": self.name,
            "gaps_ms": self.gaps.iter().map(|&gap| ms(gap)).collect::<Vec<_>>(),
            "median_ms": ms(self.quantile(0.5)),
            "p95_ms": ms(self.quantile(0.95)),
        })
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Starts an ensemble, waits until it is serving, and creates `nodes` 100-byte znodes.
///
/// # Errors
/// Fails if the ensemble does not start or cannot be filled.
pub(crate) fn start(
    kind: EnsembleKind,
    servers: u8,
    nodes: usize,
    data_root: Option<&Path>,
) -> Result<Ensemble, Box<dyn Error>> {
    let millions = u32::try_from(nodes.div_ceil(1_000_000))?;
    let jvm = JvmOptions::production(HEAP_MIB + millions * HEAP_PER_MILLION_MIB);
    let zookeeper = || -> Result<Program, Box<dyn Error>> { Ok(ZooKeeperInstall::find()?.program(&jvm)) };
    let program = if kind == EnsembleKind::ZooKeeper { zookeeper()? } else { zabra_program()? };
    let mut server = ServerSpec::new(program).with("maxSessionTimeout", "60000");
    server.data_root = data_root.map(Path::to_path_buf);
    // Use the tick time of ZooKeeper's sample configuration.
    let mut ensemble = EnsembleSpec::new(server, servers).with("tickTime", "2000").create()?;
    if kind == EnsembleKind::Mixed {
        for member in ensemble.members_mut().filter(|member| member.id() % 3 == 0) {
            member.set_program(zookeeper()?);
        }
    }
    ensemble.start()?;
    let leader = ensemble.wait_leader()?;
    let address = ensemble.server(leader).addr();
    let (mut client, _) = RawClient::connect(address, 10_000)?;
    client.call(&RawRequest::create(NODE, b"", 0))?;
    if nodes > 0 {
        fill(address, nodes, 100)?;
    }
    Ok(ensemble)
}

/// Kills the leader once all servers are serving, and returns the time until the next acknowledged write.
///
/// # Errors
/// Fails if no write is acknowledged within a minute.
pub(crate) fn trial(ensemble: &mut Ensemble) -> Result<Duration, Box<dyn Error>> {
    ensemble.start()?;
    let leader = ensemble.wait_leader()?;
    let survivors: Vec<SocketAddr> = ensemble
        .members()
        .filter(|member| member.id() != leader)
        .take(2)
        .map(|member| member.server().addr())
        .collect();
    let mut clients = Vec::new();
    for &address in &survivors {
        let mut client = RawClient::connect(address, 10_000)?.0;
        for _ in 0..WARM_UP_WRITES {
            client.call(&RawRequest::set_data(NODE, Some(b"before"), -1))?;
        }
        clients.push((address, client));
    }
    let (sender, first) = mpsc::channel();
    ensemble.server_mut(leader).kill()?;
    let killed = Instant::now();
    for (address, client) in clients {
        let sender = sender.clone();
        std::thread::spawn(move || {
            if let Some(acknowledged) = write_again(address, client, killed) {
                // The receiver is gone if the other client finished first.
                let _ = sender.send(acknowledged);
            }
        });
    }
    let acknowledged = first
        .recv_timeout(TRIAL_TIMEOUT)
        .map_err(|_| format!("no write was acknowledged within {TRIAL_TIMEOUT:?} of the kill"))?;
    Ok(acknowledged.duration_since(killed))
}

/// Retries a write, reconnecting as needed. Returns the time of the acknowledgement, or `None` on timeout.
fn write_again(address: SocketAddr, client: RawClient, killed: Instant) -> Option<Instant> {
    let mut client = Some(client);
    while killed.elapsed() < TRIAL_TIMEOUT {
        if client.is_none() {
            client = connect(address).ok();
        }
        match client.take().map(write) {
            Some(Ok(())) => return Some(Instant::now()),
            _ => std::thread::sleep(RETRY_PAUSE),
        }
    }
    None
}

fn connect(address: SocketAddr) -> io::Result<RawClient> {
    let mut client = RawClient::open(address)?;
    client.send_connect(&new_session_request(10_000))?;
    let Received::Frame(frame) = client.receive(RESPONSE_TIMEOUT)? else {
        return Err(io::ErrorKind::ConnectionReset.into());
    };
    let accepted = Connected::decode(&frame).is_ok_and(|connected| connected.is_accepted());
    if accepted { Ok(client) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
}

fn write(mut client: RawClient) -> io::Result<()> {
    client.send(&RawRequest::set_data(NODE, Some(b"after"), -1))?;
    match client.receive(RESPONSE_TIMEOUT)? {
        // The error code follows the 4-byte xid and the 8-byte zxid in the reply header.
        Received::Frame(frame) if frame.get(12..16) == Some(&[0; 4]) => Ok(()),
        _ => Err(io::ErrorKind::ConnectionReset.into()),
    }
}
