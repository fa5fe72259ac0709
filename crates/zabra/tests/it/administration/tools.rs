//! The commands of `zabra` that need an administrator or a backup identity.
//!
//! Test tags: slow

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use zabra_testkit::{EnsembleSpec, RawClient, free_port};

use super::site::{self, Origin, PASSWORD, Site};

/// Runs `zabra` in `dir`, with the login of `user`. Returns its standard error, as an `Err` if it fails.
fn run(mut zabra: Command, dir: &Path, user: Option<&str>, words: &str) -> Result<String, String> {
    zabra.args(words.split(' ')).current_dir(dir).env_remove("ZABRA_AUTH").stdin(Stdio::null());
    let output =
        zabra.envs(user.map(|user| ("ZABRA_AUTH", format!("digest:{user}:{PASSWORD}")))).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    if output.status.success() { Ok(stderr) } else { Err(format!("{words}: {stderr}")) }
}

#[track_caller]
fn assert_refused(result: Result<String, String>, remedies: &[&str]) {
    let error = result.unwrap_err();
    assert!(remedies.iter().all(|remedy| error.contains(remedy)), "{remedies:?}: {error}");
}

#[test]
fn backup_identity_keeps_a_series_of_an_ensemble_but_cannot_change_it() {
    let ensemble = EnsembleSpec::new(site::spec().with("admin.enableServer", "false"), 3).start().unwrap();
    let (dir, leader) = (TempDir::new().unwrap(), ensemble.wait_leader().unwrap());
    let zabra = |id: u8, user: Option<&str>, words: &str| {
        let words = format!("{words} -s {}", ensemble.server(id).addr());
        run(Command::new(crate::zabra_bin()), dir.path(), user, &words)
    };
    for id in 1..=3 {
        let warnings = zabra(id, Some("job"), "backup . --keep 1").unwrap();
        assert!(!warnings.contains("warning"), "{warnings}");
        assert!(ensemble.server(id).data_dir().join("last-backup").exists());
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    for words in
        ["restore . --yes", "reload", "limit list", "namespace create pay", "ensemble transfer-leader"]
    {
        assert_refused(zabra(leader, Some("job"), words), &["super user", "lacks this right"]);
    }
    assert_eq!(ensemble.leader(), Some(leader));
    assert_refused(zabra(leader, None, "backup zk.backup"), &["admin.backupIdentities", "ZABRA_AUTH"]);
}

#[test]
fn user_of_a_local_ensemble_administers_it_without_a_login() {
    let (mut ensemble, dir) = (EnsembleSpec::new(site::spec(), 3).create().unwrap(), TempDir::new().unwrap());
    let mut addresses = Vec::new();
    for id in 1..=3 {
        ensemble.server_mut(id).spec_mut().config.set("admin.serverPort", free_port().unwrap());
        addresses.push(ensemble.server(id).addr().to_string());
    }
    ensemble.start().unwrap();
    let zabra = |words: &str| {
        let mut command = Command::new(crate::zabra_bin());
        command.env("ZABRA_SERVER", addresses.join(","));
        run(command, dir.path(), None, words).unwrap();
    };
    zabra("shell -waitforconnection create /vault x digest:ann:hash:cdrwa");
    let refused =
        run(Command::new(crate::zabra_bin()), dir.path(), None, &format!("ask {} dump", addresses[0]));
    assert_refused(refused, &["4lw.commands.whitelist", "/commands/dump"]);
    let (_client, connected) = RawClient::connect(ensemble.server(1).addr(), 600_000).unwrap();
    zabra(&format!("close-session {:#x}", connected.session));
    for words in
        ["backup zk.backup", "reload", "limit set a watches=9", "limit list", "limit remove a", "console"]
    {
        zabra(words);
    }
    zabra("namespace ls");
    zabra("ensemble histories");
    zabra("restore zk.backup --yes");
}

#[test]
#[ignore = "needs root"]
fn only_root_and_the_servers_user_need_no_login_under_any_name_of_the_host() {
    Site::visit(|site| {
        let admin_port = free_port().unwrap();
        let server = site.start(site::spec().with("admin.serverPort", &admin_port.to_string()));
        let dir = TempDir::new().unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(0o777)).unwrap();
        let (host, port) = (site.server_address(), server.addr().port());
        let [local, own, url] =
            [format!("localhost:{port}"), format!("{host}:{port}"), format!("http://{host}:{admin_port}")];
        let zabra = |origin: Origin, user: Option<&str>, words: &str, server: &str| {
            run(site.zabra(origin), dir.path(), user, &format!("{words} -s {server}"))
        };
        zabra(Origin::Root, None, "backup shared.backup", &local).unwrap();
        fs::set_permissions(dir.path().join("shared.backup"), Permissions::from_mode(0o644)).unwrap();
        let changes = ["restore shared.backup --yes", "reload", "limit set a watches=9"];

        // No znode is protected, so the refusals do not depend on one.
        for (origin, server) in [
            (Origin::OtherUser, &local),
            (Origin::OtherUser, &own),
            (Origin::Remote, &own),
            (Origin::Remote, &url),
        ] {
            let backup = format!("backup {origin:?}.backup");
            assert_refused(zabra(origin, None, &backup, server), &["admin.backupIdentities", "ZABRA_AUTH"]);
            assert!(!zabra(origin, Some("job"), &backup, server).unwrap().contains("warning"));
            for (words, user) in changes.into_iter().zip([Some("job"), None, Some("invented")]) {
                assert_refused(zabra(origin, user, words, server), &["super user", "superDigest"]);
            }
        }
        for (origin, user, server) in [
            (Origin::ServerUser, None, &local),
            (Origin::ServerUser, None, &own),
            (Origin::Root, None, &url),
            (Origin::Remote, Some("super"), &own),
        ] {
            zabra(origin, user, "backup -", server).unwrap();
            changes.iter().for_each(|words| drop(zabra(origin, user, words, server).unwrap()));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn address_of_the_servers_host_works_as_a_backup_identity() {
    Site::visit(|site| {
        let host = site.server_address();
        let server = site.start(site::spec().with("admin.backupIdentities", &format!("ip:{host}")));
        let zabra = |origin: Origin, words: &str| {
            let mut command = site.zabra(origin);
            command.env("ZABRA_SERVER", format!("{host}:{}", server.addr().port()));
            run(command, Path::new("/"), None, words)
        };
        zabra(Origin::Root, "shell -waitforconnection setAcl / world:anyone:r").unwrap();
        for origin in [Origin::Root, Origin::OtherUser] {
            zabra(origin, "backup -").unwrap();
        }
        assert_refused(zabra(Origin::Remote, "backup -"), &["admin.backupIdentities"]);
    });
}

#[test]
fn refusal_fits_the_login() {
    let (server, dir) =
        (site::spec().with("admin.enableServer", "false").start().unwrap(), TempDir::new().unwrap());
    for (auth, remedy) in [
        ("", "Set ZABRA_AUTH=digest:USER:PASSWORD"),
        (" --auth digest:super:wrong", "The password is wrong"),
        (" --auth super:s3cret", "must have the form digest:USER:PASSWORD"),
    ] {
        let words = format!("backup zk.backup -s {}{auth}", server.addr());
        let error = run(Command::new(crate::zabra_bin()), dir.path(), None, &words).unwrap_err();
        assert!(error.contains(remedy) && !error.contains("zabra-auth"), "{error}");
        assert_eq!(error.contains("Set ZABRA_AUTH"), auth.is_empty(), "{error}");
    }
}

#[test]
fn console_without_a_login_names_the_console_password() {
    let server = site::spec().with("admin.serverPort", &free_port().unwrap().to_string()).start().unwrap();
    let mut zabra = Command::new(crate::zabra_bin());
    zabra.env_remove("ZABRA_CONSOLE_PASSWORD");
    let note = run(zabra, Path::new("/"), None, &format!("console -s {}", server.addr())).unwrap();
    assert!(note.contains("ZABRA_CONSOLE_PASSWORD") && note.contains("admin.consolePassword"), "{note}");
}

#[test]
fn shell_but_not_zkcli_says_how_to_give_a_required_login() {
    let spec = site::spec().with("admin.enableServer", "false").with("sessionRequireClientSASLAuth", "true");
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let server = spec.with("authProvider.1", provider).start().unwrap();
    for (shell, has_hint) in [("shell -s", true), ("zkcli -server", false)] {
        let words = format!("{shell} {} ls /", server.addr());
        let error = run(Command::new(crate::zabra_bin()), Path::new("/"), None, &words).unwrap_err();
        assert!(error.contains("failed to authenticate"), "{error}");
        assert_eq!(error.contains("CLIENT_JVMFLAGS"), has_hint, "{error}");
    }
}

#[test]
#[ignore = "needs root"]
fn refusal_names_an_admin_address_that_excludes_loopback() {
    Site::visit(|site| {
        let (host, port) = (site.server_address().to_string(), free_port().unwrap().to_string());
        let server = site::spec().with("admin.serverAddress", &host).with("admin.serverPort", &port);
        let server = server.start().unwrap();
        for server in [server.addr().to_string(), format!("http://{host}:{port}")] {
            let words = format!("backup - -s {server}");
            let error = run(site.zabra(Origin::Root), Path::new("/"), None, &words).unwrap_err();
            assert!(error.contains("admin.serverAddress"), "{error}");
            assert!(!error.contains("localhost") && !error.contains("URL"), "{error}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn roots_backup_goes_only_to_the_owner_of_both_the_directory_and_the_series() {
    const USER: u32 = 65534;
    let server = site::spec().with("admin.enableServer", "false").start().unwrap();
    for (dir_owner, mode, previous_owner, expected) in
        [(USER, 0o755, USER, USER), (USER, 0o755, 0, 0), (USER, 0o777, USER, 0), (0, 0o755, USER, 0)]
    {
        let dir = TempDir::new().unwrap();
        let backup = |words: &str| {
            let words = format!("backup {words} -s {}", server.addr());
            run(Command::new(crate::zabra_bin()), dir.path(), Some("job"), &words).unwrap();
        };
        let previous = "zabra-20200101T000000Z.backup";
        backup(previous);
        chown(dir.path().join(previous), Some(previous_owner), None).unwrap();
        chown(&dir, Some(dir_owner), None).unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(mode)).unwrap();
        backup(". --keep 2");
        let newest = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
        let newest = newest.metadata().unwrap();
        assert_eq!((newest.uid(), newest.mode() & 0o777), (expected, 0o600), "{dir_owner} {mode:o}");
    }
}
