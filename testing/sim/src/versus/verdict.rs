//! Compares the losses with fast failover on and off.

use std::fmt;
use std::time::Duration;

use super::exceptions::{Exceptions, RESUME_WITHIN, overlap};
use super::losses::{ClientLosses, Losses};
use super::plan::{ClientPlan, Plan, TICK, Workload};
use crate::time::Time;
use crate::violation::Violation;

/// The noise margin of the clients' losses, as a part of those without fast failover. The two runs differ in timing,
/// and so in which server a client tries at which moment.
const NOISE: f64 = 0.2;

/// The additional noise margin of each client's waiting time, in seconds.
const WAIT_NOISE: f64 = 0.1;

/// One count of both runs.
#[derive(Debug, Default)]
struct Row {
    name: &'static str,
    on: f64,
    off: f64,
    /// The part of `on` that the exceptions cover.
    excused: f64,
    margin: f64,
    /// The clients that lost more with fast failover, apart from the exceptions.
    worse: Vec<String>,
}

impl Row {
    fn is_worse(&self) -> bool {
        self.on - self.excused > self.off + self.margin + 1e-6
    }
}

/// One client's loss in one run, and the part of it that an exception covers.
#[derive(Clone, Copy, Debug)]
struct Share {
    total: f64,
    covered: f64,
}

/// The comparison of two runs.
#[derive(Debug)]
pub(super) struct Verdict {
    rows: [Row; 6],
    /// The longest pause of all writes after a leader was lost, and its limit.
    write_pause: (Duration, Duration),
}

impl Verdict {
    pub(super) fn new(plan: &Plan, on: &Losses, off: &Losses) -> Self {
        let exceptions = Exceptions::new(plan, on.lost_leader.as_ref());
        let runs = Runs { plan, on, off, exceptions: &exceptions };
        let rows = [
            runs.disconnections("expired live sessions", true),
            runs.disconnections("dropped connections", false),
            runs.elections(),
            runs.waits("seconds without reads", Workload::Reader),
            runs.waits("seconds without writes", Workload::Writer),
            runs.lock(),
        ];
        Self { rows, write_pause: (runs.write_pause(), RESUME_WITHIN + plan.transfer_time()) }
    }

    pub(super) fn violation(&self) -> Option<Violation> {
        let worse: Vec<_> = self.rows.iter().filter(|row| row.is_worse()).map(|row| row.name).collect();
        let (pause, limit) = self.write_pause;
        if !worse.is_empty() {
            let what = format!("fast failover has more {}", worse.join(", "));
            Some(Violation { property: "no_worse_than_off", what })
        } else if pause > limit {
            let what = format!(
                "writes resumed {pause:.1?} after the leader was lost, instead of within {limit:.1?}"
            );
            Some(Violation { property: "writes_resume", what })
        } else {
            None
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<26}{:>8}{:>8}{:>8}{:>8}", "", "on", "excused", "off", "margin")?;
        for row @ Row { name, on, off, excused, margin, worse } in &self.rows {
            let flag = if row.is_worse() { format!("  WORSE {}", worse.join(" ")) } else { String::new() };
            writeln!(f, "{name:<26}{on:>8.1}{excused:>8.1}{off:>8.1}{margin:>8.1}{flag}")?;
        }
        let (pause, limit) = self.write_pause;
        writeln!(
            f,
            "{:<26}{:>8.1}  (limit {:.1})",
            "seconds to resume writes",
            pause.as_secs_f64(),
            limit.as_secs_f64()
        )
    }
}

struct Runs<'a> {
    plan: &'a Plan,
    on: &'a Losses,
    off: &'a Losses,
    exceptions: &'a Exceptions,
}

impl Runs<'_> {
    /// Adds up a loss over the chosen clients. An exception covers only what a client loses in addition, so the same
    /// loss in both runs leaves no room for another one.
    fn sum(
        &self,
        name: &'static str,
        is_chosen: impl Fn(Workload) -> bool,
        share: impl Fn(&ClientPlan, &ClientLosses) -> Share,
    ) -> Row {
        let mut row = Row { name, ..Row::default() };
        for (index, client) in self.plan.clients.iter().enumerate().filter(|(_, it)| is_chosen(it.workload)) {
            let (on, off) = (share(client, &self.on.clients[index]), share(client, &self.off.clients[index]));
            let excused = (on.covered - off.covered).max(0.0);
            (row.on, row.off, row.excused) = (row.on + on.total, row.off + off.total, row.excused + excused);
            if on.total - excused > off.total + WAIT_NOISE {
                row.worse.push(format!("c{index}(member {}, {:?})", client.home, client.timeout));
            }
        }
        row
    }

    fn disconnections(&self, name: &'static str, only_expired: bool) -> Row {
        let is_live = |workload| !matches!(workload, Workload::Probe | Workload::LockHolder(_));
        let row = self.sum(name, is_live, |client, losses| {
            let lost = losses.disconnections.iter().filter(|lost| lost.has_expired || !only_expired);
            // A local session ends with its connection. Nothing justifies the expiry of any other.
            let may_lose = client.is_local || !only_expired;
            let covered =
                lost.clone().filter(|lost| may_lose && self.exceptions.allows_disconnection(client, lost));
            Share { total: lost.count() as f64, covered: covered.count() as f64 }
        });
        Row { margin: (row.off * NOISE).ceil(), ..row }
    }

    fn waits(&self, name: &'static str, workload: Workload) -> Row {
        let row = self.sum(
            name,
            |its| its == workload,
            |client, losses| {
                let lost = losses.disconnections.iter();
                let lost = lost.filter(|lost| self.exceptions.allows_disconnection(client, lost));
                let lost: Vec<_> = lost.map(|lost| lost.at).collect();
                let allowed = |member| self.exceptions.allowed_waits(client, member, &lost);
                let total: Duration = losses.waits.iter().map(|wait| wait.until.since(wait.from)).sum();
                let covered: Duration =
                    losses.waits.iter().map(|wait| overlap(wait, &allowed(wait.member))).sum();
                Share { total: total.as_secs_f64(), covered: covered.as_secs_f64() }
            },
        );
        let clients = self.plan.clients.iter().filter(|client| client.workload == workload).count();
        Row { margin: row.off * NOISE + WAIT_NOISE * clients as f64, ..row }
    }

    fn elections(&self) -> Row {
        let (on, off) = (self.on.elections as f64, self.off.elections as f64);
        let allowed = self.exceptions.replacements.iter().filter(|it| it.elects).count() as f64;
        Row { name: "elections", on, off, excused: (on.min(allowed) - off).max(0.0), ..Row::default() }
    }

    /// Sessions expire at whole ticks, so a small difference in timing can cost one tick.
    fn lock(&self) -> Row {
        let mut row =
            Row { name: "seconds of a dead lock", margin: TICK.as_secs_f64() + 0.2, ..Row::default() };
        for client in &self.plan.clients {
            let Workload::LockHolder(death) = client.workload else { continue };
            let seconds = |until: Time| until.since(death).as_secs_f64();
            (row.on, row.off) = (seconds(self.on.unlocked), seconds(self.off.unlocked));
            let allowed = self.exceptions.extended_session(client, death).map_or(0.0, seconds);
            row.excused = (row.on.min(allowed) - row.off).max(0.0);
            row.worse.push(format!("(member {}, {:?})", client.home, client.timeout));
        }
        row
    }

    fn write_pause(&self) -> Duration {
        let writes = &self.on.writes;
        let gaps = || writes.iter().copied().zip(writes.iter().copied().skip(1).chain([self.plan.end]));
        let replacements = self.exceptions.replacements.iter().filter(|it| it.is_possible);
        let pauses = replacements.flat_map(|it| {
            let begun = gaps().filter(|(last, _)| *last <= it.span.until);
            begun.map(|(last, next)| next.since(last.max(it.span.from)))
        });
        pauses.max().unwrap_or_default()
    }
}
