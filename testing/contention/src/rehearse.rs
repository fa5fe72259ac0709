//! Self-test that checks that the harness detects deliberate violations.

use std::io::{self, Write};

use crate::workers::Library;
use crate::{Failure, RunArgs, Servers, TestBed};

/// The injected bugs, as (scenario title, bug name, text expected in the reported violation).
const INJECTED_BUGS: &[(&str, &str, &str)] = &[
    ("lock calm", "lock", "beside"),
    ("lock calm", "fence", "entered"),
    ("lock calm", "herd", "thundering herd"),
    ("rwlock", "rwlock", "beside"),
    ("queue cuts", "queue-lose", "never taken"),
    ("queue cuts", "queue-double", "taken 2 times"),
    ("counter cuts", "counter", "a duplicate value"),
    ("barrier", "barrier", "passed"),
];

/// The maximum number of attempts to detect each injected bug. Several may be needed, because on a busy
/// machine the faulty client may never get to run the buggy operation.
const ATTEMPTS: usize = 3;

/// Tests the harness itself by making a kazoo client misbehave in each way listed in `INJECTED_BUGS`. Returns
/// `true` if the checks detected every bug.
pub(crate) fn run(args: &RunArgs) -> Result<bool, Failure> {
    let servers = if args.servers == Servers::ZooKeeper { Servers::ZooKeeper } else { Servers::Zabra };
    let args = RunArgs { quick: true, ..args.clone() };
    let mut stage = TestBed::start(&args, servers)?;
    let mut all = true;
    let mut out = io::stdout();
    for (number, &(title, cheat, expected)) in INJECTED_BUGS.iter().enumerate() {
        let wanted = RunArgs { only: Some(title.to_owned()), ..args.clone() };
        let scenarios = wanted.scenarios(servers);
        let scenario = scenarios.first().ok_or("no scenario matches the injected bug")?;
        let sabotage = (format!("{}-1", Library::Kazoo.name()), cheat.to_owned());
        let mut caught = false;
        for attempt in 1..=ATTEMPTS {
            let outcome =
                stage.runner(&args, Some(sabotage.clone())).run_scenario(scenario, 100 * attempt + number)?;
            if outcome.is_stuck {
                stage.restart_workers(&args)?;
            }
            if let Some(found) = outcome.violations.iter().find(|wrong| wrong.contains(expected)) {
                writeln!(out, "found  {title:14} {cheat:14} {found}")?;
                caught = true;
                break;
            }
            let other = outcome.violations.first();
            writeln!(out, "MISSED {title:14} {cheat:14} found only {other:?}")?;
        }
        all &= caught;
    }
    Ok(all)
}
