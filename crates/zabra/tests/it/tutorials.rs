//! Runs the `sh` blocks of the manual's tutorials with bash.
//!
//! The blocks run as printed, except that their ports are replaced by free ones. A test must not write to a server that
//! a contributor is running on the default ports.
//!
//! Test tags: serial

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use zabra_testkit::{free_port, free_ports_at};

const FIRST_STEPS: &str = include_str!("../../../../docs/start/first-steps.md");
const BACKUP: &str = concat!(
    include_str!("../../../../docs/operate/backup.md"),
    include_str!("../../../../docs/operate/restore-znodes.md"),
    include_str!("../../../../docs/operate/restore.md"),
    include_str!("../../../../docs/operate/recovery.md"),
    include_str!("../../../../docs/reference/restore.md"),
);

/// The time limit for a tutorial script. It must expire before nextest's own timeout, so that the test can
/// still print a hanging script's output and kill its servers.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Returns the contents of the code blocks in `language`, in order.
fn blocks<'a>(markdown: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = markdown.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Returns the `sh` blocks of the section with this `##` heading, including its subsections.
fn section_blocks<const N: usize>(page: &'static str, heading: &str) -> [&'static str; N] {
    let section = page.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let found = blocks(section.unwrap_or_else(|| panic!("the page has no section {heading:?}")), "sh");
    found.try_into().unwrap_or_else(|found| panic!("expected {N} sh blocks in {heading:?}, found {found:?}"))
}

/// Replaces the ports that the tutorials use with free ones.
fn with_free_ports(script: &str) -> String {
    // `zabra ensemble up --port-base P` also uses the ports from P+100, P+200 and P+300.
    let base = free_ports_at(&[0, 100, 200, 300].map(|from| [from, from + 1, from + 2]).concat()).unwrap();
    let mut ports = vec![("2181", base), ("2182", base + 1), ("2183", base + 2)];
    ports.extend(["2190", "8080", "8090"].map(|port| (port, free_port().unwrap())));
    let replace = |piece: &str| {
        let number = piece.trim_end_matches(|c: char| !c.is_ascii_digit());
        match ports.iter().find(|(documented, _)| *documented == number) {
            Some((_, free)) => piece.replacen(number, &free.to_string(), 1),
            None => piece.to_owned(),
        }
    };
    script.split_inclusive(|c: char| !c.is_ascii_digit()).map(replace).collect()
}

/// Runs the script in an empty directory and returns its standard output. Fails at the first command that fails.
fn run(script: &str) -> String {
    let root = TempDir::new().unwrap();
    let [bin, work, stdout, stderr] = ["bin", "work", "stdout", "stderr"].map(|name| root.path().join(name));
    fs::create_dir(&bin).unwrap();
    fs::create_dir(&work).unwrap();
    symlink(fs::canonicalize(crate::zabra_bin()).unwrap(), bin.join("zabra")).unwrap();
    let mut bash = Command::new("bash")
        .args(["-euxc", &with_free_ports(script)])
        .current_dir(work)
        .env_clear()
        .env("PATH", format!("{}:{}", bin.display(), env::var("PATH").unwrap()))
        .env("HOME", root.path())
        .env("LANG", "C.UTF-8")
        .stdin(Stdio::null())
        .stdout(File::create(&stdout).unwrap())
        .stderr(File::create(&stderr).unwrap())
        .process_group(0)
        .spawn()
        .unwrap();
    let started = Instant::now();
    while bash.try_wait().unwrap().is_none() && started.elapsed() < TIMEOUT {
        thread::sleep(Duration::from_millis(50));
    }
    // Stops the servers that a failed script has left behind. After a successful script, the group is empty.
    let _ = kill_process_group(Pid::from_child(&bash), Signal::TERM);
    let status = bash.wait().unwrap();
    let [stdout, stderr] = [stdout, stderr].map(|path| fs::read_to_string(path).unwrap());
    assert!(status.success(), "the script ended with {status}\nstdout:\n{stdout}\nstderr:\n{stderr}");
    stdout
}

#[test]
fn first_steps_tutorial_commands_print_the_documented_output() {
    let script = blocks(FIRST_STEPS, "sh").concat();
    let output = run(&format!("export SERVER_JVMFLAGS=-Dzookeeper.admin.serverPort=0\n{script}"));
    let samples = blocks(FIRST_STEPS, "text");
    assert!(!samples.is_empty());
    let mut rest = output.as_str();
    for sample in samples {
        rest = rest.split_once(sample).unwrap_or_else(|| panic!("{sample:?} is missing from:\n{output}")).1;
    }
}

#[test]
fn guide_for_teams_prints_the_documented_output() {
    let (mut script, mut expected) = (String::new(), Vec::new());
    for block in include_str!("../../../../docs/namespaces.md").split("```").skip(1).step_by(2) {
        let (language, text) = block.split_once('\n').unwrap();
        for line in text.lines() {
            match line.strip_prefix("$ ") {
                _ if language == "sh" => script.extend([line, "\n"]),
                // The output shows whether such a command has failed. It need not end its last line.
                Some(command) => script.extend([command, " 2>&1 || true; echo\n"]),
                None => expected.push(line),
            }
        }
    }
    let output = run(&format!(
        "printf '%s\\n' dataDir=./data clientPortAddress=127.0.0.1 clientPort=2181 admin.enableServer=false \
             \"DigestAuthenticationProvider.superDigest=$(zabra digest super:PASSWORD | cut -d'>' -f2)\" > zoo.cfg
        zabra server zoo.cfg >&2 &
        zabra shell -s 127.0.0.1:2181 -waitforconnection ls /
        {script}
        kill $!; wait $!"
    ));
    let mut lines = output.lines();
    for line in expected {
        assert!(lines.any(|printed| printed == line), "{line:?} is missing from:\n{output}");
    }
    assert!(output.contains("identity=digest:pay rate=2000"), "{output}");
}

/// Runs a script from the manual's backup page, with system paths redirected into the working directory. The
/// script is also adjusted to restore without confirmation, because it has no terminal.
fn run_backup_page(script: &str) -> String {
    let script = script.replace("/etc/zookeeper/conf/", "./").replace("/var/lib/", "./");
    run(&format!(
        "zabra() {{ if [[ $1 == restore ]]; then command zabra \"$@\" --yes; else exec_or_run \"$@\"; fi; }}
        # A server in the background must get the signal that is sent to `$!`.
        exec_or_run() {{ if [[ $BASHPID == $$ ]]; then command zabra \"$@\"; else exec zabra \"$@\"; fi; }}
        {script}"
    ))
}

#[test]
fn a_standalone_server_is_backed_up_and_restored_as_documented() {
    back_up_and_restore_a_standalone_server("");
}

#[test]
#[ignore = "needs curl"]
fn admin_server_takes_and_restores_a_snapshot_as_documented() {
    let [curl] = section_blocks(BACKUP, "ZooKeeper's snapshot and restore commands");
    back_up_and_restore_a_standalone_server(curl);
}

/// Runs the backup page's commands for a standalone server, with the commands in `curl` after the first restore.
fn back_up_and_restore_a_standalone_server(curl: &str) {
    let [backup, backup_files] = section_blocks(BACKUP, "Take a backup");
    let [history] = section_blocks(BACKUP, "Find out who changed a znode");
    let [subtree] = section_blocks(BACKUP, "Restore a subtree");
    let [restore] = section_blocks(BACKUP, "Restore all data");
    let [drill] = section_blocks(BACKUP, "Rehearse a restore");
    let [recreate] = section_blocks(BACKUP, "All servers are lost");
    let output = run_backup_page(&format!(
        "printf '%s\\n' dataDir=./data clientPortAddress=127.0.0.1 clientPort=2181 admin.serverAddress=127.0.0.1 \
             admin.serverPort=8080 admin.rateLimiterIntervalInMS=0 > zoo.cfg
        export ZABRA_SERVER=127.0.0.1:2181
        zabra server zoo.cfg & server=$!
        zabra shell -waitforconnection create /app
        zabra shell create /app/config replicas=3
        zabra shell create /kept
        {backup}{backup_files}
        before=$(date +%s%3N)
        zabra shell deleteall /app
        {history}{subtree}
        zabra shell get /app/config
        zabra shell create /after
        {restore}{curl}
        echo; zabra shell ls /
        {drill}
        kill $server; wait
        {recreate}
        zabra server zabra-new/zoo.cfg &
        zabra shell -waitforconnection ls /
        kill $!; wait $!",
        subtree = subtree.replace("'10 minutes ago'", "$before"),
    ));
    assert!(output.contains("delete  /app/config  v0  by session"), "{output}");
    assert!(output.contains("2 created, 0 changed, 0 deleted\nreplicas=3"), "{output}");
    assert_eq!(output.matches("[app, kept, zookeeper]\n").count(), 3, "{output}");
}

#[test]
fn an_ensemble_is_restored_and_recovered_as_documented() {
    let [backup, _] = section_blocks(BACKUP, "Take a backup");
    let [restore] = section_blocks(BACKUP, "Restore all data");
    let [compare, recover] = section_blocks(BACKUP, "A majority is permanently lost");
    let output = run_backup_page(&format!(
        "export ZABRA_SERVER=127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
        zabra ensemble up --port-base 2181 >&2 &
        until zabra status >&2; do sleep 0.2; done
        zabra shell -waitforconnection create /before
        {backup}
        zabra shell create /after
        {restore}
        for port in 2181 2182 2183; do zabra shell -s 127.0.0.1:$port -waitforconnection ls /; done
        kill $!; wait $!
        cp zabra-ensemble/server.1/zoo.cfg .
        zabra server zabra-ensemble/server.3/zoo.cfg &
        until command zabra ask 127.0.0.1:2183 srvr >&2; do sleep 0.2; done
        {compare}
        kill $!; wait $!
        {recover}
        zabra server zabra-new/zoo.cfg &
        zabra shell -s 127.0.0.1:2181 -waitforconnection ls /
        kill $!; wait $!",
        compare = compare.replace("zoo3:2181", "127.0.0.1:2183"),
        recover = recover.replace('\n', " --address 127.0.0.1:2190:8090"),
    ));
    assert_eq!(output.matches("[before, zookeeper]\n").count(), 4, "{output}");
    assert!(output.contains("  running  127.0.0.1:"), "{output}");
}

#[test]
#[ignore = "needs the corral binary"]
fn a_corral_cloud_is_backed_up_and_restored_as_documented() {
    let page = include_str!("../../../../docs/corral/restore-state.md");
    let [restore] = section_blocks(page, "Restore the backup");
    back_up_and_restore_a_corral_cloud(&format!("{} --yes", restore.trim_end()));
}

#[test]
#[ignore = "needs the corral binary"]
fn a_corral_cloud_is_restored_with_the_steps_of_earlier_releases() {
    back_up_and_restore_a_corral_cloud(
        "zabra restore corral.backup --to restored --drill
        mv corral-data/records/version-2 records.old
        mv restored/version-2 corral-data/records/",
    );
}

fn back_up_and_restore_a_corral_cloud(restore: &str) {
    let page = include_str!("../../../../docs/corral/backups.md");
    let [_, backup] = section_blocks(page, "Save the cluster state");
    let beside = || fs::canonicalize(crate::zabra_bin()).unwrap().with_file_name("corral");
    let corral = env::var_os("CORRAL_BIN").map_or_else(beside, Into::into);
    let output = run_backup_page(
        &format!(
            "ln -s \"$1\" ../bin/corral
        start() {{
            corral up --pretend --port 0 >&2 &
            until corral ls >&2; do sleep 0.2; done
        }}
        start
        corral run hello --name before >&2
        {backup}
        corral run hello --name after >&2
        kill $!; wait $!
        {restore}
        start
        corral ls --json
        corral stop before
        kill $!; wait $!"
        )
        .replace("\"$1\"", &format!("'{}'", corral.display())),
    );
    assert!(output.contains("\"before\"") && !output.contains("\"after\""), "{output}");
    assert!(output.ends_with("Stopped\n"), "{output}");
}
