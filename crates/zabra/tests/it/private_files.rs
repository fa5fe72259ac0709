//! Other users have no access to the files that hold znodes, sessions or credentials.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use zabra_testkit::{Program, ServerProcess, ServerSpec, eventually, free_port};

use crate::members::helpers::{has, wait_until, write};

/// The names of the files and directories that hold nothing private.
const PUBLIC: &str =
    "data logs archive series recovered myid zabra.lock archive.state archive-signing.key.pub";

/// Returns a server that the shell starts with `launch`, such as `exec`.
fn server(launch: &str) -> ServerProcess {
    let words = ["sh", "-c", &format!(r#"{launch} "$0" server "$@""#), crate::zabra_bin()];
    ServerSpec::new(Program::Native(words.map(Into::into).into()))
        .with("preAllocSize", "64")
        .create()
        .unwrap()
}

/// Runs a script in the server's home, and returns its output.
#[track_caller]
fn run(server: &ServerProcess, script: &str) -> String {
    let mut bash = Command::new("bash");
    bash.args(["-euc", &format!(r#"zabra() {{ "$ZABRA" "$@"; }}; {script}"#)])
        .env("ZABRA", crate::zabra_bin());
    let output = bash.current_dir(server.home()).stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn mode(server: &ServerProcess, name: &str) -> u32 {
    server.home().join(name).metadata().unwrap().mode() & 0o7777
}

fn walk(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|entry| walk(&entry)).chain([path.to_owned()]).collect()
}

/// Checks everything below `dirs`, among which there must be a file for each of the `prefixes`.
#[track_caller]
fn assert_private(server: &ServerProcess, dirs: &[&str], prefixes: &[&str]) {
    let paths: Vec<_> = dirs.iter().flat_map(|dir| walk(&server.home().join(dir))).collect();
    let name = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
    for prefix in prefixes {
        assert!(paths.iter().any(|path| name(path).starts_with(prefix)), "no {prefix} in {paths:#?}");
    }
    let is_open = |path: &&PathBuf| path.metadata().is_ok_and(|it| it.mode() & 0o007 != 0);
    let open: Vec<_> = paths
        .iter()
        .filter(|path| PUBLIC.split(' ').all(|public| public != name(path)))
        // The running archiver replaces `archive.state` through such a file.
        .filter(|path| !name(path).starts_with(".zabra-archive-"))
        .filter(is_open)
        .collect();
    assert!(open.is_empty(), "other users have access to {open:#?}");
}

// Test tags: slow
#[test]
fn routines_leave_no_data_open_to_other_users() {
    for (umask, file_mode) in [("022", 0o640), ("000", 0o660)] {
        let mut server = server(&format!("umask {umask}; exec"));
        let home = server.home().display().to_string();
        let config = &mut server.spec_mut().config;
        config.set("dataLogDir", format!("{home}/logs"));
        config.set("archive.url", format!("file://{home}/archive"));
        config.set("archive.interval", "100ms");
        run(&server, "mkdir -m 755 data archive; mkdir -m 2775 data/version-2");
        server.start().unwrap();
        write(&server, "/first");
        let modes = ["data", "data/version-2", "logs/version-2/log.1"].map(|name| mode(&server, name));
        assert_eq!(modes, [0o755, 0o2770, file_mode]);
        eventually("an archived transaction", || !run(&server, "find archive -path '*/log/*'").is_empty());
        assert_private(&server, &["data", "logs", "archive"], &["snapshot.", "history", "timeline.json"]);

        // The deleted log is one that ZooKeeper could have written.
        server.pause().unwrap();
        run(&server, "chmod 644 logs/version-2/log.1; chmod 755 logs/version-2; rm -r logs");
        run(&server, "umask 077; cp data/version-2/snapshot.0 data/version-2/snapshot.99");
        server.resume().unwrap();
        wait_until(&server, "the rewrite", |it| {
            it.log_tail(usize::MAX).contains("wrote the deleted data files")
        });
        run(
            &server,
            &format!(
                "umask {umask}; mkdir -m 750 out; zabra shell -server {} export / out/export",
                server.addr()
            ),
        );
        server.stop().unwrap();
        assert_private(&server, &["data", "logs", "archive", "out"], &["log.1", "foreign.1", "export"]);

        let [quorum, election, client] = [(); 3].map(|()| free_port().unwrap());
        let tools = format!(
            "umask {umask}; mkdir -m 755 series recovered; chmod 644 logs/version-2/log.1
             zabra backup --from zoo.cfg out/backup; zabra backup --from zoo.cfg series --keep 1
             zabra restore out/backup --to out/restored
             zabra data log logs/version-2/log.1 --chop --zxid 1; mv logs/version-2/*.chopped1 out
             grep ^data zoo.cfg > member.cfg; echo 1 > data/myid
             printf '%s\n' initLimit=5 syncLimit=5 'server.1=127.0.0.1:{quorum}:{election};127.0.0.1:{client}' >> member.cfg
             zabra ensemble recover member.cfg --to recovered"
        );
        run(&server, &tools);
        assert_private(&server, &["out", "series", "recovered"], &["log.1.chopped", "zabra-", "zoo.cfg"]);
        let series = fs::read_dir(server.home().join("series")).unwrap();
        assert_eq!(
            Vec::from_iter(series.map(|file| file.unwrap().metadata().unwrap().mode() & 0o777)),
            [0o600]
        );
    }
}

#[test]
fn embedded_server_has_a_private_directory() {
    let server = zabra_embedded::blocking::Server::builder().start_blocking().unwrap();
    let modes = ["", "version-2"].map(|name| server.data_dir().join(name).metadata().unwrap().mode());
    assert_eq!(modes.map(|mode| mode & 0o007), [0, 0]);
}

/// Returns a server with the uid 4321 and the gid 4322, whose `version-2` has this owner and mode.
fn ordinary_server(owner: &str, mode: &str) -> ServerProcess {
    // The user may be unable to enter the checkout.
    let launch = r#"umask 022; exec setpriv --reuid=4321 --regid=4322 --clear-groups ./zabra server "$@"; :"#;
    let server = server(launch);
    run(
        &server,
        r#"umask 022; ln "$ZABRA" zabra || cp "$ZABRA" zabra; chmod 755 .; mkdir -p data/version-2"#,
    );
    run(&server, &format!("chown 4321 data; chown {owner} data/version-2; chmod {mode} data/version-2"));
    server
}

#[test]
#[ignore = "needs root"]
fn directory_that_cannot_be_closed_is_used_with_a_warning() {
    // The first is a volume under `fsGroup`. A chmod of the second would lose its setgid bit.
    for owner in ["0:4322", "4321:7"] {
        let mut server = ordinary_server(owner, "2775");
        run(&server, "install -o 4321 -m 644 /dev/null data/version-2/old");
        server.start().unwrap();
        write(&server, "/first");
        assert!(server.log_tail(usize::MAX).contains("run chmod o="));
        let modes = ["", "old", "log.1"].map(|name| mode(&server, &format!("data/version-2/{name}")));
        assert_eq!(modes, [0o2775, 0o640, 0o640]);
    }
}

#[test]
#[ignore = "needs root"]
fn files_that_root_leaves_belong_to_the_server() {
    let mut server = ordinary_server("4321:4322", "755");
    server.start().unwrap();
    write(&server, "/first");
    write(&server, "/second");
    server.kill().unwrap();
    let repair = "umask 077; cd data/version-2; zabra data log log.1 --chop --zxid 3; mv log.1.chopped3 log.1
                  echo 'this is no transaction' >> log.1; zabra data repair .. --apply; ls";
    assert!(run(&server, repair).contains("\nremoved-log.1\n"));
    assert_eq!(run(&server, "find data/version-2 ! -user 4321 -o ! -group 4322"), "");
    server.start().unwrap();
    assert!(has(&server, "/first"));
}

/// The source files that may create files by themselves, because those hold nothing private or get a mode of their own.
const CREATORS: &[&str] = &[
    "admin-api/src/openapi.rs",
    "archive/src/store.rs",
    "cli/src/output_file/temporary.rs",
    "embedded/src/ensemble.rs",
    "embedded/src/server.rs",
    "server/src/memory/marker.rs",
    "server/src/quorum/addresses.rs",
    "shell/src/commands/extra/edit.rs",
    "shell/src/interactive/saved_commands.rs",
    "storage/src/lock.rs",
    "storage/src/private.rs",
    "system/src/file.rs",
    "tools/src/commands/ensemble/children.rs",
    "tools/src/commands/ensemble/join/files.rs",
    "tools/src/commands/ensemble/layout.rs",
    "tools/src/commands/ensemble/recover/staging.rs",
    "tools/src/commands/migrate/prepare.rs",
    "tools/src/commands/migrate/relocate/directories.rs",
    "tools/src/commands/migrate/relocate/service.rs",
    "zabra/src/container.rs",
    "zabra/src/container/directories.rs",
    "zabra/src/container/recovery/volume.rs",
    "zabra/src/container/split.rs",
    "zabra/src/process/jps.rs",
    "zabra/src/shadow.rs",
    "zabra/src/shadow/watchdog.rs",
];

/// Returns the name of each source file in `crates/`, and its code without the tests.
pub(crate) fn sources() -> impl Iterator<Item = (String, String)> {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let paths = fs::read_dir(crates).unwrap().flat_map(|entry| walk(&entry.unwrap().path().join("src")));
    paths.filter_map(move |path| {
        let name = path.strip_prefix(crates).unwrap().to_str().unwrap();
        if !name.ends_with(".rs") || name.contains("/test") {
            return None;
        }
        let text = fs::read_to_string(&path).unwrap();
        // A module's tests come last. Neither `#[cfg(test)] mod NAME;` nor a method is such an end.
        let is_end = |&(at, _): &(usize, &str)| {
            text[at..].lines().nth(1).is_some_and(|line| !line.starts_with(' ') && line.ends_with('{'))
        };
        let end = text.match_indices("#[cfg(test)]").find(is_end).map_or(text.len(), |(at, _)| at);
        Some((name.to_owned(), text[..end].to_owned()))
    })
}

/// Clippy's `disallowed-methods` would also apply to tests.
#[test]
fn only_listed_source_files_create_files_with_the_standard_library() {
    let calls = "File::create( File::create_new( fs::write( fs::copy( fs::create_dir .create(true) .create_new(true) DirBuilder::new OFlags::CREATE \
                 tempfile::Builder TempDir::new tempdir(";
    let mut unlisted = Vec::new();
    for (name, code) in sources().filter(|(name, _)| !CREATORS.contains(&name.as_str())) {
        // This excludes `OutputFile::create`.
        let is_call = |(at, call): (usize, &str)| {
            !call.starts_with("File") || !code[..at].ends_with(char::is_alphabetic)
        };
        let is_called = |call: &&str| code.match_indices(call).any(is_call);
        unlisted.extend(calls.split(' ').filter(is_called).map(|call| format!("{name}: {call}")));
    }
    assert!(
        unlisted.is_empty(),
        "use zabra_storage::private, zabra_system::file or zabra_cli::output_file, or add the file to CREATORS: {unlisted:#?}"
    );
}
