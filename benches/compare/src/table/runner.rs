//! Runs measurements on the servers in turn and collects the results.

use super::case::Case;
use super::print::{CaseResult as Line, head};
use super::progress::Progress;
use super::selection::Selection;
use super::series::{Round, Series};
use super::settings::RunSettings;
use crate::Failure;
use crate::side::Side;
use serde_json::{Value, json};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

/// The number of times each measurement is repeated on the minimal baseline server. Its results vary little,
/// so it needs fewer repetitions than ZooKeeper and Zabra.
const FLOOR_ROUNDS: usize = 2;
/// The number of failed measurements after which a benchmark is abandoned.
const FAILURES_MAX: usize = 2;

/// Runs the measurements, prints the table and stores the results.
pub(crate) struct Runner<'a> {
    effort: &'a RunSettings,
    selection: &'a Selection,
    sides: &'a [Side],
    /// Set when the current group of benchmarks has timed out, so that no further measurement starts.
    timed_out: &'a AtomicBool,
    progress: Progress,
    out: &'a mut dyn Write,
    measured: Vec<Measured>,
    notes: Vec<String>,
}

/// A metric's median results, with the values of all its repetitions.
struct Measured {
    line: Line,
    rounds: Value,
}

impl<'a> Runner<'a> {
    /// Creates a runner for the selected table rows and servers. `parts` holds the estimated duration of each
    /// group of benchmarks, and the watchdog sets `late` when a group times out.
    pub(crate) fn new(
        effort: &'a RunSettings,
        selection: &'a Selection,
        sides: &'a [Side],
        late: &'a AtomicBool,
        parts: Vec<Duration>,
        out: &'a mut dyn Write,
    ) -> Self {
        let (measured, notes) = (Vec::new(), Vec::new());
        Self {
            effort,
            selection,
            sides,
            timed_out: late,
            progress: Progress::new(parts),
            out,
            measured,
            notes,
        }
    }

    /// Returns the settings of this benchmark run.
    pub(crate) const fn effort(&self) -> &'a RunSettings {
        self.effort
    }

    /// Returns whether the user selected this row of the benchmark table with `--rows`.
    pub(crate) fn wants(&self, row: u8) -> bool {
        self.selection.has(row)
    }

    /// Returns the server implementations in `of` that the user selected with `--sides`.
    pub(crate) fn sides(&self, of: &[Side]) -> Vec<Side> {
        of.iter().copied().filter(|side| self.sides.contains(side)).collect()
    }

    /// Shows the current step in the progress bar.
    pub(crate) fn show_step(&self, what: &str) {
        self.progress.show_step(what);
    }

    /// Repeatedly calls `measure` for each server in `sides` in turn, and prints the median of each metric in
    /// `cases`. Each call returns one value per metric. Failed calls are reported and excluded from the
    /// medians.
    ///
    /// # Errors
    /// Fails if the watchdog's timeout expires or the table cannot be printed.
    pub(crate) fn compare(
        &mut self,
        cases: &[Case],
        sides: &[Side],
        mut measure: impl FnMut(Side) -> Result<Round, Failure>,
    ) -> Result<(), Failure> {
        let rounds = self.effort.rounds;
        self.compare_rounds(rounds, cases, sides, |side, _| measure(side))
    }

    /// Like [`Runner::compare`], with an explicit number of rounds. `measure` also receives the zero-based
    /// round number.
    ///
    /// # Errors
    /// See [`Runner::compare`].
    pub(crate) fn compare_rounds(
        &mut self,
        rounds: usize,
        cases: &[Case],
        sides: &[Side],
        mut measure: impl FnMut(Side, usize) -> Result<Round, Failure>,
    ) -> Result<(), Failure> {
        let cases: Vec<&Case> = cases.iter().collect();
        let Some(name) = cases.first().map(|case| case.name.clone()) else { return Ok(()) };
        let mut all: Vec<(Side, Series)> =
            self.sides(sides).into_iter().map(|side| (side, Series::default())).collect();
        let mut failures = 0;
        for round in 0..rounds {
            for (side, series) in &mut all {
                if (*side == Side::Floor && round >= FLOOR_ROUNDS) || failures >= FAILURES_MAX {
                    continue;
                }
                if self.timed_out.load(SeqCst) {
                    return Err(format!("{name}: this part of the table timed out").into());
                }
                self.show_step(&format!("{name}, round {} of {rounds}, {}", round + 1, side.name()));
                match measure(*side, round) {
                    Ok(round) => series.push(round),
                    Err(failure) => {
                        failures += 1;
                        self.failed(&format!("{name}, round {}, {}", round + 1, side.name()), &failure);
                    }
                }
            }
        }
        for (at, case) in cases.into_iter().enumerate() {
            let of = |side| all.iter().find(|(other, _)| *other == side);
            let middle = |side| {
                of(side).map_or_else(|| Series::default().medians(at), |(_, series)| series.medians(at))
            };
            let rounds = all.iter().map(|(side, series)| (side.name().to_owned(), series.json(at))).collect();
            let line = Line {
                case: case.clone(),
                zookeeper: middle(Side::ZooKeeper),
                ours: middle(Side::Zabra),
                floor: middle(Side::Floor),
                with_cpu: at == 0,
            };
            self.print(&line.line())?;
            self.measured.push(Measured { line, rounds: Value::Object(rounds) });
        }
        Ok(())
    }

    /// Prints a note under the benchmark results table, and keeps a copy of the note.
    ///
    /// # Errors
    /// Fails if the note cannot be printed.
    pub(crate) fn note(&mut self, text: &str) -> Result<(), Failure> {
        self.print(&format!("   {text}"))?;
        self.notes.push(text.to_owned());
        Ok(())
    }

    /// Reports a failed measurement.
    pub(crate) fn failed(&mut self, what: &str, failure: &Failure) {
        let text = format!("FAILED {what}: {}", zabra_types::chain(&**failure));
        // If printing fails, the next line of the table reports the error.
        let _ = self.note(&text);
    }

    /// Starts a group of benchmarks and prints its heading.
    pub(super) fn begin(&mut self, name: &str) -> Result<(), Failure> {
        self.progress.next_part();
        self.print(&format!("\n{name}\n{}", head()))
    }

    /// Clears the progress message at the end of a group of benchmarks.
    pub(super) fn end(&self) {
        self.show_step("");
    }

    /// Returns every metric with the values of all its repetitions, as JSON.
    pub(super) fn json(&self) -> Value {
        let cases = self.measured.iter().map(|Measured { line, rounds }| {
            json!({
                "row": line.case.row, "case": line.case.name, "unit": line.case.unit,
                "target": line.case.target.text(), "reached": line.reached(), "ratio": line.ratio(),
                "genuine": line.zookeeper.value, "zabra": line.ours.value, "floor": line.floor.value,
                "cpu_us_per_op": {
                    "genuine": line.zookeeper.cpu_us_per_op, "zabra": line.ours.cpu_us_per_op,
                    "floor": line.floor.cpu_us_per_op, "ratio": line.cpu_ratio(),
                },
                "noisy": line.noisy(), "rounds": rounds,
            })
        });
        cases.collect()
    }

    /// Returns the stored notes.
    pub(super) fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Prints the whole table again in row order, followed by the number of targets met.
    ///
    /// # Errors
    /// Fails if any measurement failed or the table cannot be printed.
    pub(super) fn summary(&mut self, took: Duration) -> Result<(), Failure> {
        self.progress.finish();
        self.measured.sort_by_key(|measured| measured.line.case.row);
        let lines: Vec<String> = self.measured.iter().map(|measured| measured.line.line()).collect();
        self.print(&format!("\nAll rows, after {} s\n{}\n{}", took.as_secs(), head(), lines.join("\n")))?;
        let count = |reached| {
            self.measured.iter().filter(|measured| measured.line.reached() == Some(reached)).count()
        };
        let failed = self.notes.iter().filter(|note| note.starts_with("FAILED")).count();
        self.print(&format!(
            "{} targets reached, {} not; {failed} failures; ~ stands for rounds in which other programs were busy",
            count(true),
            count(false)
        ))?;
        if failed > 0 {
            Err(format!("{failed} measurements failed; see FAILED above").into())
        } else {
            Ok(())
        }
    }

    fn print(&mut self, text: &str) -> Result<(), Failure> {
        let out = &mut self.out;
        self.progress.suspend(|| writeln!(out, "{text}").and_then(|()| out.flush()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Target;

    const SIDES: [Side; 3] = [Side::ZooKeeper, Side::Zabra, Side::Floor];

    fn round(value: f64) -> Round {
        Round { values: vec![value], cpu_us_per_op: None, foreign_cpus: Some(0.0), details: Value::Null }
    }

    /// Runs a benchmark comparison with three repetitions, and returns its printed output, its JSON and its
    /// final result.
    fn run_comparison(
        measure: impl FnMut(Side) -> Result<Round, Failure>,
    ) -> (String, Value, Result<(), Failure>) {
        let effort = RunSettings::of(true, Some(3), std::env::temp_dir());
        let selection = "2".parse().unwrap();
        let late = AtomicBool::new(false);
        let mut out = Vec::new();
        let mut runner = Runner::new(&effort, &selection, &SIDES, &late, Vec::new(), &mut out);
        let case = Case::more(2, "set", "op/s", Target::Times(2.0));
        runner.compare(&[case], &SIDES, measure).unwrap();
        let (json, end) = (runner.json(), runner.summary(Duration::ZERO));
        (String::from_utf8(out).unwrap(), json, end)
    }

    #[test]
    fn benchmark_alternates_between_the_compared_servers() {
        let mut seen = Vec::new();
        let (printed, json, end) = run_comparison(|side| {
            seen.push(side);
            Ok(round(if side == Side::ZooKeeper { 10.0 } else { 25.0 }))
        });
        let (g, z, f) = (Side::ZooKeeper, Side::Zabra, Side::Floor);
        assert_eq!(seen, [g, z, f, g, z, f, g, z]);
        assert!(printed.contains("2.50x"), "{printed}");
        assert!(printed.contains("1 targets reached, 0 not; 0 failures"), "{printed}");
        assert_eq!((&json[0]["ratio"], &json[0]["reached"]), (&json!(2.5), &json!(true)));
        assert_eq!(json[0]["rounds"]["zabra"].as_array().unwrap().len(), 3);
        end.unwrap();
    }

    #[test]
    fn failed_benchmark_round_is_reported_and_the_remaining_rounds_still_run() {
        let mut left = 1;
        let (printed, json, end) = run_comparison(|side| {
            if side == Side::ZooKeeper && std::mem::take(&mut left) > 0 {
                return Err("the disk is full".into());
            }
            Ok(round(1.0))
        });
        assert!(printed.contains("FAILED set, round 1, genuine: the disk is full"), "{printed}");
        assert_eq!(json[0]["genuine"], json!(1.0));
        end.unwrap_err();

        let mut attempts = 0;
        let (_, json, _) = run_comparison(|_| {
            attempts += 1;
            Err("it is gone".into())
        });
        assert_eq!((attempts, &json[0]["ratio"]), (FAILURES_MAX, &Value::Null));
    }
}
