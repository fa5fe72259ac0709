//! Formats the results for a terminal.

use super::figures::{figure, percent, rounded};
use super::results::{Cell, Contender, Environment, Kind, Line, Results};
use super::targets::Target;
use std::fmt::Write;

const NAME_WIDTH: usize = 29;
const CELL_WIDTH: usize = 20;
const RATIO_WIDTH: usize = 11;

/// Returns the contenders with which Zabra is compared.
fn others(environment: &Environment) -> impl Iterator<Item = Contender> {
    environment.versions.keys().copied().filter(|&contender| contender != Contender::Zabra)
}

/// Describes the run and names the columns.
pub(super) fn head(environment: &Environment) -> String {
    let machine = |key| environment.machine(key);
    let mut text = format!(
        "{} cores ({}), commit {}; {} rounds of {} ms\n\
         A cell is the median, with the server CPU time per operation in µs. ~ marks a noisy cell.\n\
         A ratio is Zabra's figure divided by the other's.\n\n{:NAME_WIDTH$}",
        machine("cores"),
        machine("processor"),
        machine("commit"),
        environment.rounds,
        environment.round.as_millis(),
        "row",
    );
    for &contender in environment.versions.keys() {
        let _ = write!(text, "{:>CELL_WIDTH$}", environment.title(contender));
    }
    for other in others(environment) {
        let _ = write!(text, "{:>RATIO_WIDTH$}", format!("/{}", other.name()));
    }
    text + "  target"
}

pub(super) fn line(environment: &Environment, line: &Line) -> String {
    let mut text = format!("{:NAME_WIDTH$}", line.name);
    for contender in environment.versions.keys() {
        let cell = line.cells.get(contender).map(|it| cell(it, line.kind));
        let _ = write!(text, "{:>CELL_WIDTH$}", cell.unwrap_or_default());
    }
    for other in others(environment) {
        let ratio = line.ratio(other).map(|ratio| match other {
            Contender::Floor => percent(ratio),
            _ => format!("{ratio:.2}×"),
        });
        let _ = write!(text, "{:>RATIO_WIDTH$}", ratio.unwrap_or_default());
    }
    for target in Target::of(line, environment) {
        let Some(met) = target.is_met(line) else { continue };
        let goal = match target {
            Target::AtLeast(ratio, Contender::Floor) => format!("{} of the floor", percent(ratio)),
            Target::AtLeast(ratio, other) => format!("{ratio}× {}", other.name()),
            Target::BetterPeer(ratio) => format!("{ratio}× the better peer"),
            Target::Fraction(divisor, other) => format!("at most 1/{divisor} of {}", other.name()),
            Target::Minimum(limit) => format!("at least {}", figure(limit, line.kind)),
            Target::AtMost(limit) => format!("at most {}", figure(limit, line.kind)),
        };
        let _ = write!(text, "  {} ({goal})", if met { "met" } else { "MISSED" });
    }
    text.trim_end().to_owned()
}

fn cell(cell: &Cell, kind: Kind) -> String {
    let cpu = cell.cpu_us.map_or_default(|cpu| format!(" ({})", rounded(cpu, 3)));
    format!("{}{}{cpu}", if cell.noisy { "~" } else { "" }, figure(cell.value, kind))
}

/// Describes the conditions during the run.
pub(super) fn foot(results: &Results) -> String {
    let (fastest, slowest) = results.environment.fsync_range();
    let cells = results.lines.iter().flat_map(|line| line.cells.values());
    let foreign = cells.filter_map(|cell| cell.foreign_cpus).fold(0.0, f64::max);
    let is_missed =
        |line: &&Line| Target::of(line, &results.environment).iter().any(|it| it.is_met(line) == Some(false));
    let missed: Vec<_> = results.lines.iter().filter(is_missed).map(|line| line.name.as_str()).collect();
    let missed =
        if missed.is_empty() { String::new() } else { format!("\nmissed targets: {}", missed.join(", ")) };
    format!(
        "\nfsync of 4 KiB: {fastest:.0} to {slowest:.0} µs; other processes and steal time: up to {foreign:.2} cores{missed}"
    )
}

pub(super) fn all(results: &Results) -> String {
    let lines: Vec<_> = results.lines.iter().map(|it| line(&results.environment, it)).collect();
    format!("{}\n{}\n{}", head(&results.environment), lines.join("\n"), foot(results))
}
