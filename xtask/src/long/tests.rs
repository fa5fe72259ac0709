//! Runs trivial pieces in throwaway Git repositories.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use anyhow::Result;
use tempfile::TempDir;

use super::crates::Crates;
use super::inputs::Inputs;
use super::piece::{Piece, Prerequisite};
use super::process::Supervisor;
use super::record::{self, Outcome, Record, Row};
use super::report;
use super::runner::Runner;
use super::select::{self, Shard};
use crate::workspace::Workspace;

const MINUTE: Duration = Duration::from_secs(60);

/// A repository in which `app` depends on `middle`, `middle` on `base`, and the tests of `app` on `rig`.
struct Repo {
    workspace: Workspace,
    crates: Crates,
    interrupted: Arc<AtomicBool>,
    _directory: TempDir,
}

impl Repo {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        };
        write(
            "Cargo.toml",
            "[workspace]\nresolver = '3'\nmembers = ['app', 'middle', 'base', 'rig', 'other']",
        );
        let app = "dependencies.middle.path = '../middle'\ndev-dependencies.rig.path = '../rig'";
        let middle = "dependencies.base.path = '../base'";
        for (name, manifest) in [("app", app), ("middle", middle), ("base", ""), ("rig", ""), ("other", "")] {
            write(
                &format!("{name}/Cargo.toml"),
                &format!("{manifest}\n[package]\nname = '{name}'\nedition = '2024'"),
            );
            write(&format!("{name}/src/lib.rs"), "");
        }
        write("app/src/lib.rs", r#"const UNIT: &str = include_str!("../../packaging/unit");"#);
        write("app/tests/it.rs", r#"const PAGE: &str = include_str!("../../docs/page.md");"#);
        write(".gitignore", "*.log");
        write("testing/data", "");
        let repo = Self::open(directory);
        repo.workspace.run_all(&["git init -q", "git add -A"]).unwrap();
        repo.commit();
        repo
    }

    fn open(directory: TempDir) -> Self {
        let workspace = Workspace::at(&directory.path().canonicalize().unwrap()).unwrap();
        let crates = Crates::load(&workspace, &[]).unwrap();
        Self { workspace, crates, interrupted: Arc::default(), _directory: directory }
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
        let (workspace, crates, record) = (&self.workspace, &self.crates, &self.record(table));
        Runner { workspace, crates, record, supervisor, budget, force }.run(&Vec::from_iter(table))
    }

    fn is_up_to_date(&self, table: &[Piece]) -> bool {
        let (rows, inputs) = (self.record(table).read().unwrap(), self.inputs());
        report::status(&mut Vec::new(), &Vec::from_iter(table), &rows, &inputs).is_ok()
    }

    fn outcomes(&self, table: &[Piece]) -> Vec<Option<Outcome>> {
        let rows = self.record(table).read().unwrap();
        table.iter().map(|piece| rows.get(&piece.name).map(|row| row.outcome)).collect()
    }

    fn inputs(&self) -> Inputs<'_> {
        Inputs::read(&self.workspace, &self.crates).unwrap()
    }

    /// Waits until the process whose ID is in `file` has ended.
    fn await_exit(&self, file: &str) {
        let stat = format!("/proc/{}/stat", self.read(file).trim().parse::<u32>().unwrap());
        // An orphan stays a zombie if the container's first process does not reap it.
        eventually(|| !fs::read_to_string(&stat).is_ok_and(|text| !text.contains(") Z ")));
    }
}

fn piece(name: &str, command: &str) -> Piece {
    Piece::template().run(name, command)
}

fn failed_row(ended: u64, duration: Duration) -> Row {
    let ended = SystemTime::UNIX_EPOCH + Duration::from_secs(ended);
    Row { commit: "0".into(), hash: None, outcome: Outcome::Failed, duration: Some(duration), ended }
}

fn eventually(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < MINUTE, "the condition was still false after a minute");
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn status_fails_only_after_an_input_changes() {
    let repo = Repo::new();
    let table = [piece("a", "true").crates(&["app"]).paths(&["testing"])];
    assert!(!repo.is_up_to_date(&table));
    repo.run(&table).unwrap();
    for unrelated in [
        "other/src/lib.rs",
        "rig/src/lib.rs",
        "app/tests/new.rs",
        "app/README.md",
        "app/out.log",
        "docs/page.md",
    ] {
        repo.write(unrelated, "// changed");
        assert!(repo.is_up_to_date(&table), "{unrelated}");
    }
    repo.commit();
    assert!(repo.is_up_to_date(&table));
    for input in ["base/src/lib.rs", "app/src/untracked.rs", "testing/data", "packaging/unit", "Cargo.lock"] {
        repo.write(input, "// changed");
        assert!(!repo.is_up_to_date(&table), "{input}");
        repo.run(&table).unwrap();
        assert!(repo.is_up_to_date(&table), "{input}");
    }
}

#[test]
fn tested_crate_adds_its_tests_and_their_inputs() {
    let (repo, piece) = (Repo::new(), piece("a", "true").tests(&["app"]));
    for input in ["rig/src/lib.rs", "app/tests/new.rs", "docs/page.md"] {
        let before = repo.inputs().hash(&piece).unwrap();
        repo.write(input, "// changed");
        assert_ne!(repo.inputs().hash(&piece).unwrap(), before, "{input}");
    }
}

#[test]
fn hash_covers_the_command_and_modes_and_deletions() {
    let (repo, first) = (Repo::new(), piece("a", "true").paths(&["testing"]));
    let hash = |piece: &Piece| repo.inputs().hash(piece).unwrap();
    let (data, original) = (repo.workspace.root().join("testing/data"), hash(&first));
    assert_ne!(hash(&first.run("a", "true again")), original);
    fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();
    let executable = hash(&first);
    fs::remove_file(data).unwrap();
    assert!(executable != original && hash(&first) != original && hash(&first) != executable);
}

#[test]
fn result_of_uncommitted_files_holds_in_a_clone_of_their_commit() {
    let repo = Repo::new();
    repo.write("base/src/new.rs", "// new");
    let table = [piece("a", "true {built}").crates(&["app"])];
    repo.run(&table).unwrap();
    repo.commit();
    let clone = tempfile::tempdir().unwrap();
    assert!(repo.workspace.command("git clone -q .").arg(clone.path()).status().unwrap().success());
    assert!(Repo::open(clone).is_up_to_date(&table));
}

#[test]
fn inputs_that_change_during_a_piece_are_not_claimed() {
    let repo = Repo::new();
    let table =
        [repo.script("a", "echo changed >testing/data"), repo.logging("b")].map(|it| it.paths(&["testing"]));
    repo.run(&table).unwrap_err();
    assert!(!repo.is_up_to_date(&table[..1]));
    repo.write("testing/data", "");
    assert!(!repo.is_up_to_date(&table[..1]));
    assert_eq!(repo.read("order.log"), "", "the second piece could have used an outdated build");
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
    assert!(!repo.is_up_to_date(&table));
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
fn only_a_forced_run_repeats_an_up_to_date_piece() {
    let repo = Repo::new();
    let table = [repo.logging("a")];
    repo.run(&table).unwrap();
    repo.run(&table).unwrap();
    assert_eq!(repo.read("order.log"), "a ");
    repo.run_with(&table, None, true).unwrap();
    assert_eq!(repo.read("order.log"), "a a ");
}

#[test]
fn timeout_allows_clean_up_and_then_kills_children() {
    let repo = Repo::new();
    let script = "trap 'echo cleaned >clean.log; exit 0' TERM
        (trap '' TERM; exec sleep 100) &
        echo $! >child.log
        wait";
    let table = [Piece { timeout: Duration::from_secs(2), ..repo.script("a", script) }];
    repo.run(&table).unwrap_err();
    assert_eq!(repo.outcomes(&table), [Some(Outcome::TimedOut)]);
    assert_eq!(repo.read("clean.log"), "cleaned\n");
    repo.await_exit("child.log");
}

#[test]
fn interrupted_run_keeps_earlier_rows() {
    let repo = Repo::new();
    let table =
        [piece("a", "true"), repo.script("b", "sleep 100 & echo $! >child.log; wait"), piece("c", "true")];
    thread::scope(|scope| {
        let run = scope.spawn(|| repo.run(&table));
        eventually(|| repo.read("child.log").ends_with('\n'));
        // SIGKILL would leave the record as it is now.
        let while_running = repo.outcomes(&table);
        repo.interrupted.store(true, Ordering::SeqCst);
        run.join().unwrap().unwrap_err();
        assert_eq!(while_running, [Some(Outcome::Passed), None, None]);
    });
    assert_eq!(repo.outcomes(&table), [Some(Outcome::Passed), None, None]);
    repo.await_exit("child.log");
}

#[test]
fn budget_runs_the_oldest_pieces_that_fit() {
    let repo = Repo::new();
    let table = ["recent", "slow", "old", "new"].map(|name| repo.logging(name));
    for (name, ended, duration) in [("recent", 3, MINUTE), ("slow", 1, 9 * MINUTE), ("old", 2, MINUTE)] {
        repo.record(&table).write(name, failed_row(ended, duration)).unwrap();
    }
    repo.run_with(&table, Some(8 * MINUTE), false).unwrap();
    assert_eq!(repo.read("order.log"), "new old recent ");
    assert!(!repo.is_up_to_date(&table));
}

#[test]
fn concurrent_writers_keep_each_others_rows() {
    let repo = Repo::new();
    let table: Vec<_> = (0..20).map(|number| piece(&format!("p{number}"), "true")).collect();
    thread::scope(|scope| {
        for piece in &table {
            scope.spawn(|| repo.record(&table).write(&piece.name, failed_row(1, MINUTE)).unwrap());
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
    for count in 1..=12 {
        let shard = |number| select::by_name(&table, &[], format!("{number}/{count}").parse().ok()).unwrap();
        let mut names: Vec<_> = (1..=count).flat_map(shard).map(|piece| &piece.name).collect();
        names.sort();
        assert_eq!(names, Vec::from_iter(table.iter().map(|piece| &piece.name)));
    }
    for invalid in ["0/2", "3/2", "1/0", "1", "a/b"] {
        assert!(invalid.parse::<Shard>().is_err(), "{invalid}");
    }
}

#[test]
fn names_match_only_at_a_slash() {
    let table =
        ["corral/guest/uefi", "corral/guest/grub", "corral/fleet", "sim"].map(|name| piece(name, "true"));
    let count = |names: &[&str]| {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        select::by_name(&table, &names, None).map(|pieces| pieces.len()).map_err(|error| error.to_string())
    };
    assert_eq!(count(&["corral", "sim", "corral/fleet"]), Ok(4));
    assert_eq!(count(&["corral/guest/"]), Ok(2));
    let error = "no piece is named `corral/gue`; choose from corral/fleet, corral/guest, or see --list";
    assert_eq!(count(&["corral/gue"]), Err(error.into()));
}
