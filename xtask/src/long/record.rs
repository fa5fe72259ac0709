//! The committed file that holds the latest result of each piece.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use jiff::fmt::friendly::SpanParser;

use super::piece::Piece;
use super::release::Release;

/// The location of the record in the checkout.
pub(super) const PATH: &str = "testing/long-checks.txt";

const HEADER: &str = "\
# The latest result of each piece of the long checks. `cargo xtask long` rewrites this file.
# Columns: piece, commit, result, duration, end time, and the first seed of a piece with fresh seeds.
";

/// Stands for an unknown duration.
const UNKNOWN: &str = "-";

/// The rows of the record, by piece.
pub(super) type Rows = BTreeMap<String, Row>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) commit: String,
    pub(super) outcome: Outcome,
    /// The time that the command took when it last ran, without builds.
    pub(super) duration: Option<Duration>,
    pub(super) ended: Timestamp,
    /// The first of the fresh seeds, if the piece has any.
    pub(super) seed: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    TimedOut,
    /// A prerequisite was missing.
    NotRun,
}

impl Outcome {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::TimedOut => "timed-out",
            Self::NotRun => "not-run",
        }
    }
}

impl Row {
    pub(super) fn passed_since(&self, release: Release) -> bool {
        self.outcome == Outcome::Passed && self.ended > release.time()
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed | Outcome::TimedOut)
    }

    fn parse(line: &str) -> Option<(&str, Self)> {
        let words: Vec<_> = line.split_whitespace().collect();
        let (&[name, commit, outcome, duration, ended], rest) = words.split_first_chunk()?;
        let seed = match rest {
            [] => None,
            [seed] => Some(seed.parse().ok()?),
            _ => return None,
        };
        let outcomes = [Outcome::Passed, Outcome::Failed, Outcome::TimedOut, Outcome::NotRun];
        let row = Self {
            commit: commit.into(),
            outcome: outcomes.into_iter().find(|known| known.name() == outcome)?,
            duration: (duration != UNKNOWN).then(|| parse_duration(duration)).transpose().ok()?,
            ended: ended.parse().ok()?,
            seed,
        };
        Some((name, row))
    }

    /// The columns have fixed widths, so that a new row changes no other line.
    fn format(&self, name: &str) -> String {
        let seed = self.seed.map_or_default(|seed| format!(" {seed}"));
        let duration = self.duration.map_or(UNKNOWN.into(), |time| format!("{}s", time.as_secs()));
        let (outcome, ended) = (self.outcome.name(), self.ended);
        format!("{name:<40} {} {outcome:<9} {duration:>5} {ended:.0}{seed}\n", self.commit)
    }
}

/// Parses a time such as `90s` or `1h 30m`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, jiff::Error> {
    SpanParser::new().parse_unsigned_duration(text)
}

#[derive(Debug)]
pub(super) struct Record {
    file: PathBuf,
    /// The names in the table. Other rows are dropped.
    names: BTreeSet<String>,
}

impl Record {
    pub(super) fn new(root: &Path, table: &[Piece]) -> Self {
        Self { file: root.join(PATH), names: table.iter().map(|piece| piece.name.clone()).collect() }
    }

    pub(super) fn read(&self) -> Result<Rows> {
        let text = match fs::read_to_string(&self.file) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            result => result.with_context(|| format!("cannot read {PATH}"))?,
        };
        let mut rows = Rows::new();
        for (line, number) in text.lines().zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, row) = Row::parse(line)
                .with_context(|| format!("line {number} of {PATH} is not a valid row; delete that line"))?;
            let is_first = rows.insert(name.into(), row).is_none();
            ensure!(is_first, "{PATH} has two rows for {name}; delete the older one");
        }
        rows.retain(|name, _| self.names.contains(name));
        Ok(rows)
    }

    /// Replaces one row, and keeps the rows that other runs have written in the meantime.
    pub(super) fn write(&self, name: &str, row: Row) -> Result<()> {
        // Lock the directory, because the rename replaces the file and would discard its lock.
        let directory = File::open(self.file.with_file_name(""))
            .with_context(|| format!("cannot open the directory of {PATH}"))?;
        directory.lock().with_context(|| format!("cannot lock {PATH}"))?;
        let mut rows = self.read()?;
        rows.insert(name.into(), row);
        let mut text = HEADER.to_owned();
        text.extend(rows.iter().map(|(name, row)| row.format(name)));

        let temporary = self.file.with_extension("txt.new");
        File::create(&temporary)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| fs::rename(&temporary, &self.file))
            .with_context(|| format!("cannot write {PATH}"))
    }
}
