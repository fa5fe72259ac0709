//! Runs the `sh` blocks of the manual's tutorials for Corral with bash, against simulated VMs.

use std::os::unix::fs::symlink;
use std::process::Command;
use std::{env, fs};

use crate::clients;
use crate::cloud::Cloud;

const QUICK_START: &str = include_str!("../../../../docs/corral/quick-start.md");

/// The networking tutorials, concatenated because the second page uses the VMs that the first page creates.
const NETWORKING: &str = concat!(
    include_str!("../../../../docs/corral/networks.md"),
    include_str!("../../../../docs/corral/load-balancers.md"),
);

/// The storage tutorials. The second page uses the VM and the volume that the first page creates.
const STORAGE: &str = concat!(
    include_str!("../../../../docs/corral/volumes.md"),
    include_str!("../../../../docs/corral/snapshots.md"),
);

/// The backup guides. The second page uses the first page's VM and repository.
const BACKUPS: &str = concat!(
    include_str!("../../../../docs/corral/backups.md"),
    include_str!("../../../../docs/corral/restore.md"),
);

/// Returns the contents of the page's code blocks in `language`, in order.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

#[test]
fn commands_in_the_quick_start_guide_print_the_documented_output() {
    // Cargo has already built the binary, and `Cloud` runs `corral up` with simulated VMs on a free port.
    let commands = blocks(QUICK_START, "sh");
    assert_eq!(commands[..2], ["cargo install --locked --path corral/corral\n", "corral up\n"]);
    // A simulated VM has no shell, and needs no download. The scenarios `vms.first_steps` open a real shell.
    let session = QUICK_START.lines().find_map(|line| line.strip_prefix("$ corral run ")).unwrap();
    let run = format!("corral run {}\n", session.replace("--ssh", "--wait"));
    let script = [&["corral set image.mirror http://127.0.0.1:0\n", run.as_str()], &commands[2..]].concat();
    let first_row = "db  10.77.0.2  Running\n";
    assert!(QUICK_START.contains(first_row));
    check(&script, &[vec![first_row], blocks(QUICK_START, "text")].concat());
}

// Test tags: slow
#[test]
fn commands_in_the_networking_docs_print_the_documented_output() {
    check(&blocks(NETWORKING, "sh"), &blocks(NETWORKING, "text"));
}

// Test tags: slow
#[test]
fn commands_in_the_vpc_guide_print_the_documented_output() {
    let guide = include_str!("../../../../docs/corral/vpcs.md");
    check(&blocks(guide, "sh"), &blocks(guide, "text"));
}

// Test tags: slow
#[test]
fn commands_in_the_storage_docs_print_the_documented_output() {
    check(&blocks(STORAGE, "sh"), &blocks(STORAGE, "text"));
}

// Test tags: slow
#[test]
fn commands_in_the_backup_docs_print_the_documented_output() {
    let outside = tempfile::tempdir().unwrap();
    let outside = outside.path().display();
    // Each check starts a new cloud, so the last section recovers a cloud that is gone.
    let (routine, recovery) = BACKUPS.split_once("\n## Recover a lost cloud\n").unwrap();
    for pages in [routine, recovery] {
        // Zabra's tests run its commands.
        let commands: String =
            blocks(pages, "sh").into_iter().filter(|it| !it.starts_with("zabra ")).collect();
        let script = commands.replace("/mnt/vault", &format!("{outside}/vault"));
        check(&[&script.replace("vault.password", &format!("{outside}/password"))], &blocks(pages, "text"));
    }
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn python_examples_in_the_use_cases_print_the_documented_output() {
    let page = include_str!("../../../../docs/corral/examples.md");
    let (root, python) = (clients::root(), clients::installed("python"));
    let zabra = zabra_embedded::blocking::Server::start().unwrap();
    // kazoo and cs are installed in different virtual environments.
    let setup = format!(
        "trap 'kill $(jobs -p) || true' EXIT
         ln -s '{root}/corral' corral
         export PATH='{bin}':$PATH PYTHONPATH=$(echo '{root}'/testing/interop/.cache/venv/lib/python3*/site-packages)\n",
        root = root.display(),
        bin = python.parent().unwrap().display(),
    );
    let script = blocks(page, "sh").concat().replace("127.0.0.1:2181", &zabra.connect_string());
    // The second VM may start before the first one's address is free again.
    let samples: Vec<_> = blocks(page, "text").into_iter().map(|text| text.trim_end_matches("2\n")).collect();
    check(&[&setup, &script], &samples);
}

/// Runs `commands` against a new cloud, and checks that their output contains `samples` in order.
fn check(commands: &[&str], samples: &[&str]) {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let _cloud = Cloud::start(&home.join("corral-data"));

    // The quick start assumes that the reader has an SSH key and an image. Simulated VMs accept any file as an image.
    fs::create_dir(home.join(".ssh")).unwrap();
    fs::write(home.join(".ssh/id_ed25519.pub"), crate::KEY).unwrap();
    fs::write(home.join("disk.qcow2"), "anything").unwrap();
    let bin = home.join("bin");
    fs::create_dir(&bin).unwrap();
    symlink(fs::canonicalize(crate::corral_bin()).unwrap(), bin.join("corral")).unwrap();

    let output = Command::new("bash")
        .arg("-euxo")
        .args(["pipefail", "-c"])
        .arg(commands.concat())
        .current_dir(home)
        .env_clear()
        .env("PATH", format!("{}:{}", bin.display(), env::var("PATH").unwrap()))
        .env("HOME", home)
        .output()
        .unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "the script failed\nstdout:\n{stdout}\nstderr:\n{stderr}");

    assert!(!samples.is_empty());
    let mut rest = stdout.as_str();
    for sample in samples {
        rest = rest.split_once(sample).unwrap_or_else(|| panic!("{sample:?} is missing from:\n{stdout}")).1;
    }
}
