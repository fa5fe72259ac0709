//! The committed file that holds the latest result of each piece.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use rustix::fs::{FlockOperation, flock};

use super::piece::Piece;

/// The location of the record in the checkout.
pub(super) const PATH: &str = "testing/long-checks.txt";

const HEADER: &str = "\
# The latest result of each piece of the long checks. `cargo xtask long` rewrites this file.
# Columns: piece, commit, input hash, result, duration, end time.
";

/// Stands for an unknown hash or duration.
const UNKNOWN: &str = "-";

/// The rows of the record, by piece.
pub(super) type Rows = BTreeMap<String, Row>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) commit: String,
    /// `None` if the inputs changed while the piece ran.
    pub(super) hash: Option<String>,
    pub(super) outcome: Outcome,
    /// The time that the command took when it last ran, without builds.
    pub(super) duration: Option<Duration>,
    pub(super) ended: SystemTime,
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
    /// Returns whether the piece passed with the inputs that have this hash.
    pub(super) fn passed_with(&self, hash: &str) -> bool {
        self.outcome == Outcome::Passed && self.hash.as_deref() == Some(hash)
    }

    fn parse(line: &str) -> Option<(&str, Self)> {
        let [name, commit, hash, outcome, duration, ended] = line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let outcomes = [Outcome::Passed, Outcome::Failed, Outcome::TimedOut, Outcome::NotRun];
        let row = Self {
            commit: commit.into(),
            hash: (hash != UNKNOWN).then(|| hash.into()),
            outcome: outcomes.into_iter().find(|known| known.name() == outcome)?,
            duration: (duration != UNKNOWN).then(|| humantime::parse_duration(duration)).transpose().ok()?,
            ended: humantime::parse_rfc3339(ended).ok()?,
        };
        Some((name, row))
    }

    /// The columns have fixed widths, so that a new row changes no other line.
    fn format(&self, name: &str) -> String {
        let hash = self.hash.as_deref().unwrap_or(UNKNOWN);
        let duration = self.duration.map_or(UNKNOWN.into(), |time| format!("{}s", time.as_secs()));
        let (outcome, ended) = (self.outcome.name(), humantime::format_rfc3339_seconds(self.ended));
        format!("{name:<40} {} {hash:<16} {outcome:<9} {duration:>5} {ended}\n", self.commit)
    }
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
        flock(&directory, FlockOperation::LockExclusive).with_context(|| format!("cannot lock {PATH}"))?;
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
