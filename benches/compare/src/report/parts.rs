//! Starts and warms up the servers for each group of rows, and measures the rows.

use super::disk::{self, FsyncDelay};
use super::figures::count;
use super::load::Load;
use super::results::{Contender, Kind, Line};
use super::rounds::Rounds;
use super::rows::{Row, Subject};
use super::servers::{Programs, Servers};
use super::usage::wait_until_idle;
use super::{cloud, fairness, idle, listing, memory, restart, sessions, snapshots, stalls};
use crate::Failure;
use crate::filled::fill;
use crate::series::Round;
use std::time::Duration;
use zabra_load::{Op, Route};

/// A round in a large tree lasts this many ordinary rounds, so that it includes the snapshots that it causes.
const LARGE_ROUND: u32 = 5;

/// Measures `rows`. A failure is recorded, and the other rows are still measured.
pub(super) fn measure(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) {
    let mut part = |name: &str, run: Part, wants: fn(&Subject) -> bool| {
        let rows: Vec<Row> = rows.iter().copied().filter(|row| wants(&row.subject)).collect();
        if !rows.is_empty() {
            rounds.part(name, |rounds| run(programs, &rows, rounds));
        }
    };
    part("cloud deployment", deployment, |it| matches!(it, Subject::Cloud(_)));
    part("distant members", distant, |it| matches!(it, Subject::Distant));
    part("one server", standalone, |it| {
        matches!(it, Subject::Standalone(_) | Subject::Reader(_) | Subject::Idle)
    });
    part("large tree", large, |it| matches!(it, Subject::Large(_)));
    part("three servers", ensemble, |it| matches!(it, Subject::Ensemble(_)));
    part("no clients", unused, |it| matches!(it, Subject::Unused));
    part("TLS", tls, |it| matches!(it, Subject::Tls(_)));
    part("threads", threads, |it| matches!(it, Subject::Threads(_)));
    let mut trees = stalls::Trees::default();
    for &Row { name, subject } in rows {
        match subject {
            Subject::Memory => rounds.part(name, |it| memory::measure(programs, it)),
            Subject::Footprint => rounds.part(name, |it| memory::footprint(programs, it)),
            Subject::Fairness(clients) => {
                rounds.part(name, |it| fairness::measure(name, clients, programs, it))
            }
            Subject::Connects => rounds.part(name, |it| sessions::connects(programs, it)),
            Subject::Watchers => rounds.part(name, |it| sessions::watchers(programs, it)),
            Subject::Listing => rounds.part(name, |it| listing::measure(programs, it)),
            Subject::Stall(stall) => {
                rounds.part(name, |it| stalls::measure(name, stall, &mut trees, programs, it))
            }
            Subject::Snapshots(case) => rounds.part(name, |it| snapshots::measure(programs, it, name, case)),
            Subject::Restart => rounds.part(name, |it| restart::measure(programs, it)),
            _ => {}
        }
    }
}

/// Measures rows that share their servers.
type Part = fn(&Programs, &[Row], &mut Rounds<'_>) -> Result<(), Failure>;

fn deployment(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let scenarios = rows.iter().filter_map(|row| match row.subject {
        Subject::Cloud(scenario) => Some((row.name, scenario)),
        _ => None,
    });
    cloud::measure(programs, cloud::BETWEEN_ZONES, &scenarios.collect::<Vec<_>>(), rounds)
}

fn distant(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    cloud::measure(programs, cloud::BETWEEN_REGIONS, &[(rows[0].name, cloud::Scenario::Synthetic)], rounds)
}

fn standalone(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let has_readers = rows.iter().any(|row| matches!(row.subject, Subject::Reader(_)));
    let delay = has_readers.then(FsyncDelay::build).transpose()?;
    let variables = delay.as_ref().map_or_default(FsyncDelay::variables);
    let mut warm_ups: Vec<Load> = Vec::new();
    for load in rows.iter().flat_map(|row| match row.subject {
        Subject::Standalone(load) => vec![load],
        _ => [Op::Get, Op::Set].map(|op| Load { op, data_len: 100, connections: 1, depth: 1 }).to_vec(),
    }) {
        if warm_ups.iter().all(|known| known.op != load.op) {
            warm_ups.push(load);
        }
    }
    let supports = |row: &Row, contender| match row.subject {
        Subject::Standalone(load) => load.runs_on(contender),
        _ => contender.is_complete(),
    };
    let mut all = Vec::new();
    for contender in programs.contenders(|contender| rows.iter().any(|row| supports(row, contender))) {
        let servers = programs.standalone(contender, &variables)?;
        for load in warm_ups.iter().filter(|load| load.runs_on(contender)) {
            load.prepare(&servers)?;
            load.warm_up(&servers, &servers.routes, rounds.environment().warm_up_of(contender))?;
        }
        all.push(servers);
    }
    let long_rounds = rounds.environment().long_rounds();
    for row in rows {
        let entrants: Vec<&Servers> = all.iter().filter(|servers| supports(row, servers.contender)).collect();
        let outcome = match (row.subject, &delay) {
            (Subject::Standalone(load), _) => throughput(row.name, load.label(), load, &entrants, rounds),
            (Subject::Reader(kind), Some(delay)) => {
                disk::measure(row.name, kind, delay, &entrants, long_rounds, rounds)
            }
            _ => idle::measure(&entrants, long_rounds, rounds),
        };
        rounds.note(row.name, outcome);
    }
    Ok(())
}

fn throughput(
    name: &str,
    label: String,
    load: Load,
    entrants: &[&Servers],
    rounds: &mut Rounds<'_>,
) -> Result<(), Failure> {
    entrants.iter().try_for_each(|servers| load.prepare(servers))?;
    let (count, time) = (rounds.environment().rounds, rounds.environment().round);
    let mut entrants: Vec<_> = entrants.iter().map(|&servers| (servers.contender, servers)).collect();
    rounds.alternate(count, vec![Line::new(name, label, Kind::Throughput)], &mut entrants, |servers, _| {
        Ok(vec![load.measure(servers, &servers.routes, time)?])
    })
}

fn large(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let environment = rounds.environment();
    let (znodes, times, time) =
        (environment.znodes, environment.long_rounds(), environment.round * LARGE_ROUND);
    // The snapshot of a large tree would otherwise run on into the next contender's round.
    let settle = |servers: &Servers| wait_until_idle(&servers.processes(), Duration::from_secs(60));
    let mut entrants = Vec::new();
    for contender in programs.contenders(Contender::is_complete) {
        let servers = programs.for_tree(contender, znodes)?;
        fill(servers.routes[0].addr(), znodes, 100)?;
        entrants.push((contender, servers));
    }
    for row in rows {
        let Subject::Large(load) = row.subject else { continue };
        for (contender, servers) in &entrants {
            load.prepare(servers)?;
            load.warm_up(servers, &servers.routes, rounds.environment().warm_up_of(*contender))?;
            settle(servers)?;
        }
        let line =
            Line::new(row.name, format!("{}, {} znodes", load.label(), count(znodes)), Kind::Throughput);
        rounds.alternate(times, vec![line], &mut entrants, |servers, _| {
            let round = load.measure_in(znodes, servers, &servers.routes, time)?;
            settle(servers)?;
            Ok(vec![round])
        })?;
    }
    Ok(())
}

fn ensemble(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    for row in rows {
        let Subject::Ensemble(load) = row.subject else { continue };
        let mut all = Vec::new();
        for contender in programs.contenders(|contender| contender != Contender::Floor) {
            let servers = programs.ensemble(contender)?;
            load.prepare(&servers)?;
            // Three JVMs compile their code on the same cores.
            load.warm_up(&servers, &servers.routes, rounds.environment().warm_up_of(contender) * 2)?;
            all.push(servers);
        }
        let label = format!("{}, three servers", load.label());
        throughput(row.name, label, load, &all.iter().collect::<Vec<_>>(), rounds)?;
    }
    Ok(())
}

fn unused(programs: &Programs, _: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    idle::without_clients(programs, rounds)
}

/// Measures two variants of a load one after the other, in an order that changes with each round.
fn pair(
    load: Load,
    variants: [(&Servers, &Route); 2],
    round: usize,
    time: Duration,
) -> Result<[Round; 2], Failure> {
    let measure = |at: usize| load.measure(variants[at].0, std::slice::from_ref(variants[at].1), time);
    let mut both = [measure(round % 2)?, measure(1 - round % 2)?];
    both.rotate_left(round % 2);
    Ok(both)
}

fn tls(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let loads = || {
        rows.iter().filter_map(|row| match row.subject {
            Subject::Tls(load) => Some((row.name, load)),
            _ => None,
        })
    };
    let mut entrants = Vec::new();
    for contender in programs.contenders(Contender::is_complete) {
        let (servers, secure) = programs.with_tls(contender)?;
        for (_, load) in loads() {
            load.prepare(&servers)?;
            load.warm_up(
                &servers,
                &[secure.clone(), servers.routes[0].clone()],
                rounds.environment().warm_up_of(contender),
            )?;
        }
        entrants.push((contender, (servers, secure)));
    }
    let (count, time) = (rounds.environment().rounds, rounds.environment().round);
    for (name, load) in loads() {
        let label = load.label();
        let lines = vec![
            Line::new(name, format!("{label}, TLS"), Kind::Throughput),
            Line::new(
                format!("{name}-cpu"),
                format!("{label}: CPU time with TLS, relative to plaintext"),
                Kind::Times,
            ),
        ];
        rounds.alternate(count, lines, &mut entrants, |(servers, secure), round| {
            let [plain, secure] =
                pair(load, [(servers, &servers.routes[0]), (servers, secure)], round, time)?;
            let cpu = |round: &Round| round.cpu_us_per_op.unwrap_or(f64::NAN);
            let cost = Round {
                values: vec![cpu(&secure) / cpu(&plain)],
                cpu_us_per_op: None,
                foreign_cpus: plain.foreign_cpus.zip(secure.foreign_cpus).map(|(a, b)| a.max(b)),
                details: serde_json::json!({ "plain_cpu_us": cpu(&plain), "tls_cpu_us": cpu(&secure) }),
            };
            Ok(vec![secure, cost])
        })?;
    }
    Ok(())
}

fn threads(programs: &Programs, rows: &[Row], rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let mut entrants = Vec::new();
    for contender in programs.contenders(|contender| contender == Contender::Zabra) {
        let start = |count| programs.standalone(contender, &[format!("TOKIO_WORKER_THREADS={count}").into()]);
        entrants.push((contender, [start(1)?, start(2)?]));
    }
    let (count, time) = (rounds.environment().rounds, rounds.environment().round);
    for row in rows {
        let Subject::Threads(load) = row.subject else { continue };
        entrants.iter().flat_map(|(_, both)| both).try_for_each(|servers| load.prepare(servers))?;
        let lines = [(1, "one network thread"), (2, "two network threads")].map(|(count, words)| {
            Line::new(format!("{}-{count}", row.name), format!("{}, {words}", load.label()), Kind::Scaling)
        });
        rounds.alternate(count, lines.into(), &mut entrants, |both, round| {
            Ok(pair(load, both.each_ref().map(|servers| (servers, &servers.routes[0])), round, time)?.into())
        })?;
    }
    Ok(())
}
