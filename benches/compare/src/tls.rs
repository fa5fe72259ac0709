//! Measures the cost of TLS: handshakes, gets and sets on each server's secure port, compared with its
//! plaintext port.

use crate::side::{HEAP_MIB, Side};
use crate::{Failure, handshakes};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use zabra_load::{
    Op, Process, Route, Row, RunConfig, WorkloadSpec, drive, drive_with, micros_exact, prepare,
};
use zabra_testkit::{ServerProcess, ServerSpec, free_port};
use zabra_tls::{StoreOptions, TlsOptions};

/// The directory with P-256 keys and their certificates.
pub(crate) const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/tls/tests/fixtures");
/// The only cipher suite that the client offers, so that both servers do the same work.
const CIPHER_SUITE: &str = "TLS_AES_128_GCM_SHA256";
const CONNECTIONS: usize = 64;
const HANDSHAKES_AT_ONCE: usize = 8;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// How many times to measure each workload on each server. The run with the median throughput is
    /// reported.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The duration of a round, in seconds.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..))]
    seconds: u16,
    /// The warm-up time per load for ZooKeeper, in seconds.
    #[arg(long, default_value_t = 15)]
    warm_up: u16,
    /// The directory for the servers' data.
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    data_root: PathBuf,
}

#[derive(Clone, Copy, Debug)]
enum Load {
    Plain(Op),
    Secure(Op),
    Handshakes,
}

/// A server with a plaintext port and a TLS port.
struct TlsServer {
    server: ServerProcess,
    secure: Route,
}

/// Measures both servers in turn and prints a table.
pub(crate) fn run(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    let (zookeeper, zabra) = (TlsServer::start(Side::ZooKeeper, args)?, TlsServer::start(Side::Zabra, args)?);
    writeln!(out, "TLS 1.3, {CIPHER_SUITE}, P-256 certificates on both sides; {CONNECTIONS}x1, 100 B\n")?;
    writeln!(
        out,
        "| Load | ZooKeeper, op/s | Zabra, op/s | ratio | ZooKeeper, CPU us/op | Zabra, CPU us/op | foreign CPU |"
    )?;
    writeln!(out, "|---|--:|--:|--:|--:|--:|--:|")?;
    for (name, load) in [
        ("get", Load::Plain(Op::Get)),
        ("get, TLS", Load::Secure(Op::Get)),
        ("set", Load::Plain(Op::Set)),
        ("set, TLS", Load::Secure(Op::Set)),
        ("full handshakes", Load::Handshakes),
    ] {
        let measure = |server: &TlsServer, seconds: u16| {
            server
                .measure(load, Duration::from_secs(seconds.into()))
                .map_err(|error| format!("{name}: {error}"))
        };
        measure(&zookeeper, args.warm_up)?;
        let (mut theirs, mut ours) = (Vec::new(), Vec::new());
        for _ in 0..args.rounds {
            theirs.push(measure(&zookeeper, args.seconds)?);
            ours.push(measure(&zabra, args.seconds)?);
        }
        let (theirs, ours) = (median_round(theirs), median_round(ours));
        let cpu = |row: &Row| row.cpu_per_op.map_or(f64::NAN, micros_exact);
        writeln!(
            out,
            "| {name} | {:.0} | {:.0} | {:.1} | {:.1} | {:.1} | {:.2} |",
            theirs.throughput,
            ours.throughput,
            ours.throughput / theirs.throughput,
            cpu(&theirs),
            cpu(&ours),
            theirs.foreign_cpus.max(ours.foreign_cpus)
        )?;
    }
    Ok(())
}

fn median_round(mut rounds: Vec<Row>) -> Row {
    rounds.sort_by(|a, b| a.throughput.total_cmp(&b.throughput));
    rounds.swap_remove(rounds.len() / 2)
}

/// Starts a server that has a TLS port beside its plaintext port. Also returns the route to the TLS port.
pub(crate) fn start_with_tls(spec: ServerSpec) -> Result<(ServerProcess, Route), Failure> {
    let port = free_port()?;
    let ca_path = format!("{FIXTURES}/certificates/ca.pem");
    let server = spec
        .with("secureClientPort", &port.to_string())
        .with("secureClientPortAddress", "127.0.0.1")
        .with("serverCnxnFactory", "org.apache.zookeeper.server.NettyServerCnxnFactory")
        .with("ssl.keyStore.location", &format!("{FIXTURES}/stores/plain.pem"))
        .with("ssl.trustStore.location", &ca_path)
        .start()?;
    let store = |file: String| StoreOptions { location: Some(file.into()), ..StoreOptions::default() };
    let client = TlsOptions {
        key_store: store(format!("{FIXTURES}/stores/client.pem")),
        trust_store: store(ca_path),
        enabled_protocols: vec!["TLSv1.3".to_owned()],
        cipher_suites: vec![CIPHER_SUITE.to_owned()],
        ..TlsOptions::client()
    };
    let secure = Route::from(SocketAddr::from(([127, 0, 0, 1], port))).with_tls(client, "127.0.0.1")?;
    Ok((server, secure))
}

impl TlsServer {
    fn start(side: Side, args: &Args) -> Result<Self, Failure> {
        let (server, secure) = start_with_tls(side.spec(HEAP_MIB, &args.data_root)?)?;
        prepare(server.addr(), WorkloadSpec::of(Op::Get))?;
        Ok(Self { server, secure })
    }

    fn measure(&self, load: Load, measure: Duration) -> Result<Row, Failure> {
        let process = [Process::new(self.server.pid().ok_or("the server is not running")?)];
        let warm_up = Duration::from_millis(200);
        let of = |op| RunConfig {
            shape: WorkloadSpec::of(op),
            connections: CONNECTIONS,
            depth: 1,
            warm_up,
            measure,
        };
        let row = match load {
            Load::Plain(op) => drive(self.server.addr(), &process, &of(op)),
            Load::Secure(op) => drive(&self.secure, &process, &of(op)),
            Load::Handshakes => {
                drive_with(&process, || handshakes::run(&self.secure, HANDSHAKES_AT_ONCE, measure))
            }
        }?;
        if row.errors > 0 {
            return Err(format!("{} requests failed", row.errors).into());
        }
        Ok(row)
    }
}
