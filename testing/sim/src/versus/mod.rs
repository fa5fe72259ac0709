//! Runs one schedule of faults and load with fast failover on and off, and compares what the clients lose.
//!
//! `plan` derives the schedule from the seed, and `trial` runs it. `exceptions` derives from the injected faults
//! which losses cannot be avoided, and `verdict` compares the rest.

mod client;
mod exceptions;
mod faults;
mod losses;
mod plan;
mod trial;
mod verdict;

use crate::settings::Settings;
use crate::world::Outcome;
use plan::Plan;
use verdict::Verdict;

/// Compares the two runs of a seed. A violated safety property in either run ends the comparison.
pub(crate) fn run(seed: u64, settings: Settings) -> Outcome {
    let plan = Plan::new(seed);
    let (off_outcome, off) = trial::run(&plan, false, settings);
    if off_outcome.violation.is_some() {
        return Outcome { report: format!("{plan}\nfast failover is off\n"), ..off_outcome };
    }
    let (mut outcome, on) = trial::run(&plan, true, settings);
    outcome.counts.add(&off_outcome.counts);
    outcome.fingerprint ^= off_outcome.fingerprint.rotate_left(1);
    let off_trace = off_outcome.trace.into_iter().map(|line| format!("off {line}"));
    outcome.trace = off_trace.chain(outcome.trace.into_iter().map(|line| format!("on  {line}"))).collect();
    if outcome.violation.is_some() {
        return Outcome { report: format!("{plan}\nfast failover is on\n"), ..outcome };
    }
    let verdict = Verdict::new(&plan, &on, &off);
    let violation = verdict.violation().map(|violation| (plan.end, violation));
    Outcome { violation, report: format!("{plan}\n{verdict}"), ..outcome }
}
