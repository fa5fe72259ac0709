//! Consistency checks on the recorded history.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::record::{Action, History, Listing, Op, Outcome, SessionLifetime};

/// Reports each session whose ephemeral znode was missing while the session was alive, or still existed after
/// the session had ended.
pub(crate) fn ephemerals(record: &History) -> Vec<String> {
    let mut wrong = Vec::new();
    for listing in &record.listings {
        for life in &record.sessions {
            let there = listing.sessions.contains(&life.id);
            if there && must_be_gone(life, listing) {
                wrong.push(format!("session {:#x} had ended, but its ephemeral node was seen", life.id));
            }
            if !there && must_be_there(life, listing) {
                wrong.push(format!("session {:#x} was alive, but its ephemeral node was not seen", life.id));
            }
        }
    }
    wrong
}

fn must_be_gone(life: &SessionLifetime, listing: &Listing) -> bool {
    life.ended_at.is_some_and(|over| over < listing.sent_at)
}

fn must_be_there(life: &SessionLifetime, listing: &Listing) -> bool {
    life.ephemeral.is_some_and(|since| since < listing.sent_at)
        && life.alive > listing.returned_at
        && life.closing.is_none_or(|closing| closing > listing.returned_at)
}

/// Reports each test znode for which reads returned two different values at the same version. The
/// linearizability check detects this too, but only this check reports the conflicting values.
pub(crate) fn versions(record: &History) -> Vec<String> {
    let mut values: BTreeMap<(usize, i32), i64> = BTreeMap::new();
    let mut wrong = Vec::new();
    for op in &record.ops {
        let Outcome::Done { value, version } = op.outcome else { continue };
        let first = *values.entry((op.key, version)).or_insert(value);
        if first != value {
            wrong.push(format!("register {} had both {first} and {value} at version {version}", op.key));
        }
    }
    wrong
}

/// Runs the linearizability checker, a Go program in the directory `checker`, on the recorded operations of
/// each test znode. Returns the violations that it reports.
///
/// # Errors
/// Fails if the checker cannot be built or run.
pub(crate) fn linearizability(record: &History, checker: &Path) -> io::Result<Vec<String>> {
    // Build it first, because `go run` does not forward the program's exit code.
    let place = tempfile::tempdir()?;
    let program = place.path().join("check");
    let built =
        Command::new("go").args(["build", "-o"]).arg(&program).arg(".").current_dir(checker).status()?;
    if !built.success() {
        return Err(io::Error::other("failed to build the linearizability checker"));
    }
    let mut child = Command::new(&program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    if let Some(mut input) = child.stdin.take() {
        let mut text = String::new();
        for op in &record.ops {
            text.push_str(&line(op));
        }
        input.write_all(text.as_bytes())?;
    }
    let output = child.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    match output.status.code() {
        Some(0) => Ok(Vec::new()),
        Some(1) => Ok(said.lines().map(str::to_owned).collect()),
        _ => Err(io::Error::other(format!("the linearizability checker exited with {}", output.status))),
    }
}

/// Formats an operation as one input line for the linearizability checker. The fields are the client, key,
/// action, value and version of the request, the send and return times in nanoseconds, and the outcome with
/// its value and version.
fn line(op: &Op) -> String {
    let (action, value, version) = match op.action {
        Action::Write(value) => ("write", value, -1),
        Action::Swap { version, value } => ("swap", value, version),
        Action::Read => ("read", 0, -1),
    };
    let (outcome, got, at) = match op.outcome {
        Outcome::Done { value, version } => ("done", value, version),
        Outcome::Refused => ("refused", 0, 0),
        Outcome::Unknown => ("unknown", 0, 0),
    };
    let (call, back) = (op.sent_at.as_nanos(), op.returned_at.as_nanos());
    format!("{} {} {action} {value} {version} {call} {back} {outcome} {got} {at}\n", op.client, op.key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn life(over: Option<u64>, alive: u64) -> SessionLifetime {
        SessionLifetime {
            id: 7,
            ephemeral: Some(at(10)),
            alive: at(alive),
            closing: None,
            ended_at: over.map(at),
        }
    }

    fn seen(call: u64, back: u64, there: bool) -> Listing {
        Listing {
            sent_at: at(call),
            returned_at: at(back),
            sessions: there.then_some(7).into_iter().collect(),
        }
    }

    #[test]
    fn checker_reports_ephemeral_znodes_that_disappear_too_early_or_outlive_their_session() {
        for (life, listing, faults) in [
            (life(Some(50), 40), seen(60, 61, true), 1),
            (life(Some(50), 40), seen(60, 61, false), 0),
            (life(Some(50), 40), seen(49, 61, true), 0),
            (life(None, 100), seen(20, 30, false), 1),
            (life(None, 25), seen(20, 30, false), 0),
            (life(None, 100), seen(5, 30, false), 0),
        ] {
            let record = History {
                sessions: vec![life.clone()],
                listings: vec![listing.clone()],
                ..History::default()
            };
            assert_eq!(ephemerals(&record).len(), faults, "{life:?} {listing:?}");
        }
    }

    #[test]
    fn checker_reports_two_reads_that_return_different_values_for_the_same_version() {
        let op = |value, version| Op {
            client: 0,
            key: 0,
            action: Action::Read,
            sent_at: at(0),
            returned_at: at(1),
            outcome: Outcome::Done { value, version },
        };
        assert!(
            versions(&History { ops: vec![op(1, 1), op(1, 1), op(2, 2)], ..History::default() }).is_empty()
        );
        assert_eq!(versions(&History { ops: vec![op(1, 1), op(2, 1)], ..History::default() }).len(), 1);
    }

    #[test]
    fn linearizability_check_detects_stale_read() {
        let checker = Path::new(env!("CARGO_MANIFEST_DIR")).join("check");
        let op = |call, back, action, value, version| Op {
            client: 0,
            key: 0,
            action,
            sent_at: at(call),
            returned_at: at(back),
            outcome: Outcome::Done { value, version },
        };
        let mut ops = vec![
            op(0, 1, Action::Write(5), 5, 1),
            op(2, 3, Action::Read, 5, 1),
            op(4, 5, Action::Swap { version: 1, value: 6 }, 6, 2),
        ];
        let record = |ops: &[Op]| History { ops: ops.to_vec(), ..History::default() };
        assert_eq!(linearizability(&record(&ops), &checker).unwrap(), Vec::<String>::new());
        ops.push(op(6, 7, Action::Read, 5, 1));
        assert_ne!(linearizability(&record(&ops), &checker).unwrap(), Vec::<String>::new());
        // The read is valid if it started before the write.
        ops[3].sent_at = at(3);
        assert_eq!(linearizability(&record(&ops), &checker).unwrap(), Vec::<String>::new());
        // An unacknowledged write may or may not have been applied.
        ops[2].outcome = Outcome::Unknown;
        ops[3].sent_at = at(6);
        assert_eq!(linearizability(&record(&ops), &checker).unwrap(), Vec::<String>::new());
    }
}
