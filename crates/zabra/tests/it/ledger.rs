//! Tests of `zabra archive`, run on a copy of a checked-in archive in format version 1.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

/// A directory with `archive/`, `identity.txt`, `signer.pub`, `checkpoint.txt` and `proof.json`.
struct Workspace(TempDir);

impl Workspace {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/../archive/tests/fixtures/format-1/.");
        assert!(Command::new("cp").args(["-R", fixture]).arg(dir.path()).status().unwrap().success());
        Self(dir)
    }

    /// Runs `zabra archive WORDS`, checks the exit code, and returns standard output and standard error.
    #[track_caller]
    fn run(&self, words: &str, code: i32) -> (String, String) {
        let mut command = Command::new(crate::zabra_bin());
        let output =
            command.arg("archive").args(words.split(' ')).current_dir(self.0.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{words}: {output:?}");
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    #[track_caller]
    fn json(&self, words: &str, code: i32) -> Value {
        serde_json::from_str(&self.run(&format!("{words} --json"), code).0).unwrap()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }
}

#[test]
fn info_command_lists_the_restorable_ranges_and_the_gaps_in_an_archive() {
    let workspace = Workspace::new();
    let (text, _) = workspace.run("list archive", 0);
    assert!(
        text.contains("Gap         after 0x12 up to 0x14") && text.contains("Restorable  0xf ("),
        "{text}"
    );
    let info = workspace.json("info archive", 0);
    assert_eq!(info["timelines"][0]["spans"][1]["last_zxid"], "0x17");
    assert_eq!(info["timelines"][1]["encrypted"], true);
    assert!(workspace.run("info .", 2).1.contains("is not an archive"));
}

#[test]
fn verify_command_reports_what_it_could_not_check() {
    let workspace = Workspace::new();
    let (text, _) = workspace.run("verify archive", 0);
    assert!(["--key", "--since", "--identity", "is intact"].iter().all(|word| text.contains(word)), "{text}");
    let full = "verify archive --key signer.pub --since checkpoint.txt --identity identity.txt";
    assert!(!workspace.run(full, 0).0.contains("--"));
    let report = workspace.json(full, 0);
    assert_eq!((&report["ok"], &report["timelines"][1]["digests"]), (&true.into(), &3.into()));
    workspace.run(&format!("verify archive --key {}", workspace.read("signer.pub").trim()), 0);
}

#[test]
fn verify_command_reports_the_first_bad_zxid() {
    let workspace = Workspace::new();
    workspace.write("latest.txt", &workspace.run("checkpoint archive", 0).0);
    fs::remove_file(workspace.0.path().join("archive/0000065536/log/000000000001")).unwrap();
    let command = "verify archive --key signer.pub --since latest.txt";
    let (text, error) = workspace.run(command, 1);
    assert!(
        text.contains("truncated") && error.contains("the first bad zxid is 0x1000000000002"),
        "{text}{error}"
    );
    assert_eq!(workspace.json(command, 1)["findings"][0]["first_bad_zxid"], "0x1000000000002");
}

#[test]
fn archive_commands_reject_unusable_keys() {
    let workspace = Workspace::new();
    workspace.write("empty", "# no key\n");
    assert!(workspace.run("verify archive --key empty", 2).1.contains("no public key"));
    assert!(workspace.run("verify archive --key a+b+c", 2).1.contains("not a public signing key"));
    workspace.run("keygen other --signing other", 0);
    assert!(workspace.run("verify archive --key other", 2).1.contains("private signing key"));
    assert!(workspace.run("verify archive --key other.pub", 1).0.contains("not trusted"));
    workspace.run("keygen wrong", 0);
    assert!(workspace.run("verify archive --identity wrong", 2).1.contains("none of the given private keys"));
}

#[test]
fn proofs_can_be_verified_without_access_to_the_archive() {
    let workspace = Workspace::new();
    assert!(workspace.run("prove archive --zxid 0x1000000000003", 2).1.contains("--identity"));
    let (inclusion, _) = workspace.run("prove archive --zxid 0x16 --checkpoint checkpoint.txt", 0);
    assert_eq!(inclusion, workspace.read("proof.json"));
    workspace.write("extends.json", &workspace.run("prove archive --since checkpoint.txt", 0).0);
    fs::remove_dir_all(workspace.0.path().join("archive")).unwrap();

    assert!(workspace.run("check-proof extends.json --key signer.pub", 0).0.contains("extends the history"));
    assert!(workspace.run("check-proof proof.json --key signer.pub", 0).0.contains("secret 22"));
    let result = workspace.json("check-proof proof.json --key signer.pub", 0);
    assert_eq!(result["transaction"]["operations"][0]["path"], "/node1");

    let mut altered: Value = serde_json::from_str(&inclusion).unwrap();
    altered["index"] = 0.into();
    workspace.write("proof.json", &altered.to_string());
    assert_eq!(workspace.json("check-proof proof.json --key signer.pub", 1)["ok"], false);
    workspace.run("check-proof checkpoint.txt --key signer.pub", 2);
}

#[test]
fn keygen_command_writes_a_private_key_file_and_never_overwrites_an_existing_one() {
    let workspace = Workspace::new();
    for (file, options, prefix) in [("age", "", "age1pq1"), ("signing", " --signing server-1", "server-1+")] {
        let (public, _) = workspace.run(&format!("keygen {file}{options}"), 0);
        assert!(public.starts_with(prefix), "{public}");
        assert_eq!(fs::metadata(workspace.0.path().join(file)).unwrap().permissions().mode() & 0o777, 0o600);
        let private = workspace.read(file);
        assert!(workspace.run(&format!("keygen {file}{options}"), 2).1.contains("exists"));
        assert_eq!((workspace.read(file), workspace.read(&format!("{file}.pub"))), (private, public));
    }
}
