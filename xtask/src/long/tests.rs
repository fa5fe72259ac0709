//! Runs trivial pieces in throwaway Git repositories.

mod containment;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{fs, thread};

use anyhow::Result;
use tempfile::TempDir;

use super::piece::{Piece, Prerequisite};
use super::process::Supervisor;
use super::record::{self, Outcome, Record, Row};
use super::release::Release;
use super::report;
use super::runner::Runner;
use super::select::{self, Shard};
use crate::workspace::Workspace;

const MINUTE: Duration = Duration::from_secs(60);
const RELEASE: Release = Release { commit: "0", date: "2000-01-01T00:00:00Z" };

struct Repo {
    workspace: Workspace,
    interrupted: Arc<AtomicBool>,
    _directory: TempDir,
}

impl Repo {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("Cargo.toml"), "[workspace]\nresolver = '3'").unwrap();
        fs::create_dir(directory.path().join("testing")).unwrap();
        let repo = Self::open(directory);
        repo.workspace.run("git init -q").unwrap();
        repo.commit();
        repo
    }

    fn open(directory: TempDir) -> Self {
        let workspace = Workspace::at(&directory.path().canonicalize().unwrap()).unwrap();
        Self { workspace, interrupted: Arc::default(), _directory: directory }
    }

    fn commit(&self) {
        let git = "git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false";
        self.workspace.run_all(&["git add -A", &format!("{git} commit -qm test")]).unwrap();
    }

    fn write(&self, path: &str, text: &str) {
        let file = self.workspace.root().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.workspace.root().join(path)).unwrap_or_default()
    }

    /// Returns a piece that runs a shell script.
    fn script(&self, name: &str, script: &str) -> Piece {
        self.write(&format!("{name}.sh"), script);
        piece(name, &format!("sh {name}.sh"))
    }

    /// Returns a piece that appends its name to `order.log`.
    fn logging(&self, name: &str) -> Piece {
        self.script(name, &format!("printf '{name} ' >>order.log"))
    }

    fn record(&self, table: &[Piece]) -> Record {
        Record::new(self.workspace.root(), table)
    }

    fn run(&self, table: &[Piece]) -> Result<()> {
        self.run_with(table, None, false)
    }

    fn run_with(&self, table: &[Piece], budget: Option<Duration>, force: bool) -> Result<()> {
        let supervisor = &Supervisor::new(Duration::from_secs(2), Arc::clone(&self.interrupted));
        let (workspace, record) = (&self.workspace, &self.record(table));
        Runner { workspace, record, supervisor, release: RELEASE, budget, force }.run(&Vec::from_iter(table))
    }

    /// Returns the output of `--status`, or its error, if the release set has all pieces.
    fn status(&self, table: &[Piece]) -> Result<String, String> {
        self.status_requiring(table, &Vec::from_iter(table.iter().map(|piece| piece.name.clone())))
    }

    fn status_requiring(&self, table: &[Piece], required: &[String]) -> Result<String, String> {
        let (selection, mut out) = (select::by_name(table, &[], None).unwrap(), Vec::new());
        let rows = self.record(table).read().unwrap();
        let result = report::status(&mut out, &selection, required, &rows, RELEASE);
        result.map(|()| String::from_utf8(out).unwrap()).map_err(|error| error.to_string())
    }

    fn outcomes(&self, table: &[Piece]) -> Vec<Option<Outcome>> {
        let rows = self.record(table).read().unwrap();
        table.iter().map(|piece| rows.get(&piece.name).map(|row| row.outcome)).collect()
    }
}

fn piece(name: &str, command: &str) -> Piece {
    Piece::template().run(name, command)
}

/// Returns a row from before the release. `ended` is in seconds since 1970.
fn old_row(outcome: Outcome, ended: i64, duration: Duration) -> Row {
    let ended = jiff::Timestamp::from_second(ended).unwrap();
    Row { commit: "0".into(), outcome, duration: Some(duration), ended, seed: None }
}

#[test]
fn output_of_a_failed_piece_outlasts_a_later_pass() {
    let repo = Repo::new();
    // With CARGO_TARGET_DIR, all repositories share the directory of the logs.
    let name = format!("a{}", repo.workspace.root().file_name().unwrap().to_string_lossy());
    let table = [repo.script(&format!("area/{name}"), "echo out; echo err >&2; test -e fixed")];
    repo.run(&table).unwrap_err();
    repo.write("fixed", "");
    repo.run(&table).unwrap();
    let files =
        fs::read_dir(repo.workspace.target().join("long-logs")).unwrap().map(|file| file.unwrap().path());
    let own = files.filter(|path| path.file_name().unwrap().to_string_lossy().contains(&name));
    let logs: Vec<_> = own.map(|path| fs::read_to_string(path).unwrap()).collect();
    assert!(matches!(&logs[..], [log] if log.contains("out\nerr\n")), "{logs:?}");
}

#[test]
fn result_survives_edits_and_holds_in_a_shallow_clone() {
    let (repo, table) = (Repo::new(), [piece("a", "true")]);
    repo.status(&table).unwrap_err();
    repo.run(&table).unwrap();
    repo.write("Cargo.toml", "[workspace]\nresolver = '2'");
    repo.status(&table).unwrap();
    repo.commit();
    let clone = tempfile::tempdir().unwrap();
    let mut git = repo.workspace.command("git clone -q --depth 1 --no-local .");
    assert!(git.arg(clone.path()).status().unwrap().success());
    Repo::open(clone).status(&[piece("a", "true with other arguments")]).unwrap();
}

#[test]
fn piece_is_due_again_after_a_release() {
    let repo = Repo::new();
    let table = [repo.logging("a")];
    repo.record(&table).write("a", old_row(Outcome::Passed, 1, MINUTE)).unwrap();
    let error = repo.status(&table).unwrap_err();
    assert!(error.contains("1 did not run since release 0 of 2000-01-01"), "{error}");
    repo.run(&table).unwrap();
    assert_eq!(repo.read("order.log"), "a ");
    repo.status(&table).unwrap();
}

#[test]
fn piece_outside_the_release_set_fails_the_status_only_after_a_failure() {
    let (repo, table) = (Repo::new(), [piece("set/a", "true"), piece("old", "true"), piece("new", "false")]);
    let status = || repo.status_requiring(&table, &["set".into()]);
    repo.record(&table).write("old", old_row(Outcome::Passed, 1, MINUTE)).unwrap();
    assert!(status().unwrap_err().ends_with("(run `cargo xtask long set/a`)"));
    repo.run(&table[..1]).unwrap();
    status().unwrap();
    repo.run(&table).unwrap_err();
    assert!(status().unwrap_err().contains("1 failed"));
}

#[test]
fn status_names_the_failed_pieces() {
    let (repo, table) = (Repo::new(), [piece("a", "true"), piece("b", "false"), piece("c", "true")]);
    repo.run(&table).unwrap_err();
    repo.record(&table).write("c", old_row(Outcome::TimedOut, 1, MINUTE)).unwrap();
    let error = "of the selected pieces, 2 failed (rerun with `cargo xtask long b c`)";
    assert_eq!(repo.status(&table), Err(error.into()));
}

#[test]
fn piece_on_request_fails_the_status_only_after_a_failure() {
    let (repo, table) = (Repo::new(), [piece("a", "true"), piece("b", "false").on_request()]);
    repo.run(&table[..1]).unwrap();
    assert!(repo.status(&table).unwrap().contains("not-run  (on request)"));
    repo.record(&table).write("b", old_row(Outcome::Passed, 1, MINUTE)).unwrap();
    repo.status(&table).unwrap();
    repo.run(&table).unwrap_err();
    assert!(repo.status(&table).unwrap_err().contains("`cargo xtask long b`"));
}

#[test]
fn piece_on_request_is_always_listed_but_selected_only_by_name() {
    let (repo, rare) = (Repo::new(), |name| piece(name, "true").on_request());
    let table = [piece("a/usual", "true"), rare("a/rare/1"), rare("a/rare/2")];
    for (names, selected, listed) in [
        ("", "a/usual", 3),
        ("a", "a/usual", 3),
        ("a/rare", "a/rare/1 a/rare/2", 2),
        ("a a/rare/2", "a/usual a/rare/2", 3),
    ] {
        let names: Vec<_> = names.split_whitespace().map(String::from).collect();
        let (selection, mut out) = (select::by_name(&table, &names, None).unwrap(), Vec::new());
        assert_eq!(Vec::from_iter(selection.pieces.iter().map(|it| &*it.name)).join(" "), selected);
        report::list(&mut out, &repo.workspace, &selection).unwrap();
        let out = String::from_utf8(out).unwrap();
        assert_eq!((out.lines().count(), out.matches("(on request)").count()), (listed, 2), "{out}");
    }
}

#[test]
fn seeds_are_fresh_unless_the_previous_run_failed() {
    let repo = Repo::new();
    let script = repo.script("a", "echo $1 $2 >seeds.log; test ! -e broken").command;
    let table = [piece("a", &format!("{script} {{seed}} {{seed-end}}")).fresh_seeds(20)];
    let run = |passes| {
        assert_eq!(repo.run_with(&table, None, true).is_ok(), passes);
        let seed = repo.record(&table).read().unwrap()["a"].seed.unwrap();
        assert_eq!(repo.read("seeds.log"), format!("{seed} {}\n", seed + 20));
        seed
    };
    let first = run(true);
    repo.write("broken", "");
    let failing = run(false);
    assert_ne!(failing, first);
    repo.workspace.run("rm broken").unwrap();
    assert_eq!(run(true), failing);
    assert_ne!(run(true), failing);
}

#[test]
fn missing_prerequisite_erases_no_result() {
    let (repo, table) = (Repo::new(), [piece("a", "true"), piece("b", "false")]);
    repo.run(&table).unwrap_err();
    let table = table.map(|piece| piece.programs(&["no-such-program"]));
    let error = repo.run_with(&table, None, true).unwrap_err().to_string();
    assert!(error.ends_with("`cargo xtask long a b`"), "{error}");
    assert_eq!(repo.outcomes(&table), [Outcome::Passed, Outcome::Failed].map(Some));
}

#[test]
fn missing_prerequisite_is_recorded_as_not_run() {
    let repo = Repo::new();
    let table = [
        repo.logging("a").programs(&["no-such-program"]),
        repo.logging("b").needs(Prerequisite::File("no/such/file")),
        repo.logging("c").needs(Prerequisite::Probe { command: "false".into(), advice: String::new() }),
    ];
    repo.run(&table).unwrap_err();
    assert_eq!(repo.outcomes(&table), [Some(Outcome::NotRun); 3]);
    assert_eq!(repo.read("order.log"), "");
    repo.status(&table).unwrap_err();
}

#[test]
fn failure_does_not_skip_later_pieces() {
    let (repo, table) =
        (Repo::new(), [piece("a", "false"), piece("b", "no-such-program"), piece("c", "true")]);
    let error = repo.run(&table).unwrap_err().to_string();
    assert!(error.ends_with("`cargo xtask long a b`"), "{error}");
    assert_eq!(repo.outcomes(&table), [Outcome::Failed, Outcome::Failed, Outcome::Passed].map(Some));
}

#[test]
fn failed_build_runs_once_and_fails_all_its_pieces() {
    let repo = Repo::new();
    let build = repo.script("build", "printf 'build ' >>order.log; false").command;
    let table = ["a", "b"].map(|name| repo.logging(name).prepare(&build));
    repo.run(&table).unwrap_err();
    assert_eq!(repo.outcomes(&table), [Some(Outcome::Failed); 2]);
    assert_eq!(repo.read("order.log"), "build ");
}

#[test]
fn build_does_not_count_towards_the_timeout() {
    let piece = Piece { timeout: Duration::from_secs(2), ..piece("a", "true").prepare("sleep 2.5") };
    Repo::new().run(&[piece]).unwrap();
}

#[test]
fn only_a_forced_run_repeats_a_passed_piece() {
    let repo = Repo::new();
    let table = [repo.logging("a")];
    repo.run(&table).unwrap();
    repo.run(&table).unwrap();
    assert_eq!(repo.read("order.log"), "a ");
    repo.run_with(&table, None, true).unwrap();
    assert_eq!(repo.read("order.log"), "a a ");
}

#[test]
fn budget_runs_the_failed_and_the_oldest_pieces_that_fit() {
    let repo = Repo::new();
    let table = ["recent", "slow", "old", "new", "failed"].map(|name| repo.logging(name));
    repo.record(&table).write("failed", old_row(Outcome::Failed, 4, MINUTE)).unwrap();
    for (name, ended, duration) in [("recent", 3, MINUTE), ("slow", 1, 9 * MINUTE), ("old", 2, MINUTE)] {
        repo.record(&table).write(name, old_row(Outcome::Passed, ended, duration)).unwrap();
    }
    repo.run_with(&table, Some(8 * MINUTE), false).unwrap();
    assert_eq!(repo.read("order.log"), "failed new old recent ");
    repo.status(&table).unwrap_err();
}

#[test]
fn concurrent_writers_keep_each_others_rows() {
    let repo = Repo::new();
    let table: Vec<_> = (0..20).map(|number| piece(&format!("p{number}"), "true")).collect();
    thread::scope(|scope| {
        for piece in &table {
            scope.spawn(|| {
                repo.record(&table).write(&piece.name, old_row(Outcome::Failed, 1, MINUTE)).unwrap()
            });
        }
    });
    assert_eq!(repo.outcomes(&table), [Some(Outcome::Failed); 20]);
}

#[test]
fn record_is_sorted_and_drops_removed_pieces() {
    let repo = Repo::new();
    repo.run(&[piece("removed", "true"), piece("z", "true")]).unwrap();
    repo.run(&[piece("z", "true"), piece("a", "true")]).unwrap();
    let text = repo.read(record::PATH);
    let names = text.lines().filter_map(|line| line.split(' ').next()).filter(|word| *word != "#");
    assert_eq!(Vec::from_iter(names), ["a", "z"]);
}

#[test]
fn merge_conflict_in_the_record_is_an_error() {
    let repo = Repo::new();
    repo.write(record::PATH, "# header\n<<<<<<< HEAD\n");
    let error = repo.run(&[piece("a", "true")]).unwrap_err().to_string();
    assert!(error.starts_with("line 2 of"), "{error}");
}

#[test]
fn shards_cover_each_piece_once() {
    let table: Vec<_> = (0..10).map(|number| piece(&format!("p{number}"), "true")).collect();
    for count in 1..=10 {
        let shard =
            |number| select::by_name(&table, &[], format!("{number}/{count}").parse().ok()).unwrap().pieces;
        let mut names: Vec<_> = (1..=count).flat_map(shard).map(|piece| &piece.name).collect();
        names.sort();
        assert_eq!(names, Vec::from_iter(table.iter().map(|piece| &piece.name)));
    }
    for invalid in ["0/2", "3/2", "1/0", "1", "a/b"] {
        assert!(invalid.parse::<Shard>().is_err(), "{invalid}");
    }
}

#[test]
fn empty_shard_is_an_error() {
    let table = [piece("a", "true"), piece("b", "true").on_request()];
    for names in [vec![], vec!["a".into()]] {
        let error = select::by_name(&table, &names, "2/2".parse().ok()).unwrap_err().to_string();
        assert!(error.starts_with("shard 2/2 has none of the selected pieces"), "{error}");
    }
}

#[test]
fn names_match_only_at_a_slash() {
    let table =
        ["corral/guest/uefi", "corral/guest/grub", "corral/fleet", "sim"].map(|name| piece(name, "true"));
    let count = |names: &[&str]| {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        select::by_name(&table, &names, None)
            .map(|selection| selection.pieces.len())
            .map_err(|error| error.to_string())
    };
    assert_eq!(count(&["corral", "sim", "corral/fleet"]), Ok(4));
    assert_eq!(count(&["corral/guest/"]), Ok(2));
    let error = "no piece is named `corral/gue`; choose from corral/fleet, corral/guest, or see --list";
    assert_eq!(count(&["corral/gue"]), Err(error.into()));
}
