//! A server writes its files again if another program deletes or replaces them.
//!
//! Test tags: slow

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use zabra_system::file::rename;
use zabra_testkit::{
    JvmOptions, Program, RawClient, RawRequest, ServerProcess, ServerSpec, Shape, ZooKeeperInstall,
    four_letter,
};

use crate::members::TEST_TIMEOUT;
use crate::members::helpers::{connect, has, start, voters, wait_until, write};

const NOTICED: &str = "another program has deleted or replaced";
const REWRITTEN: &str = "wrote the deleted data files again";
const ON_DISK: &str = "everything acknowledged is on disk";

fn standalone() -> ServerSpec {
    ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]))
}

fn logged(server: &ServerProcess, text: &str) -> usize {
    server.log_tail(usize::MAX).matches(text).count()
}

fn version_dir(server: &ServerProcess) -> PathBuf {
    server.data_dir().join("version-2")
}

/// Returns the zxids and paths of the server's files that start with `prefix`, newest first.
fn files(server: &ServerProcess, prefix: &str) -> Vec<(i64, PathBuf)> {
    let named = |entry: fs::DirEntry| {
        let zxid = i64::from_str_radix(entry.file_name().to_str()?.strip_prefix(prefix)?, 16).ok()?;
        Some((zxid, entry.path()))
    };
    let entries = fs::read_dir(version_dir(server)).unwrap();
    let mut files: Vec<_> = entries.map(Result::unwrap).filter_map(named).collect();
    files.sort_by(|a, b| b.cmp(a));
    files
}

fn remove(server: &ServerProcess, prefix: &str, kept: usize) {
    files(server, prefix).iter().skip(kept).for_each(|(_, path)| fs::remove_file(path).unwrap());
}

/// Changes the files of a server while it cannot change them itself.
fn while_paused(server: &ServerProcess, change: impl FnOnce(&ServerProcess)) {
    server.pause().unwrap();
    change(server);
    server.resume().unwrap();
}

/// Changes the files, and waits until the server has written them again.
fn wait_for_rewrite(server: &ServerProcess, change: impl FnOnce(&ServerProcess)) {
    let before = logged(server, REWRITTEN);
    while_paused(server, change);
    wait_until(server, "the rewrite", |it| logged(it, REWRITTEN) > before);
}

#[track_caller]
fn assert_has(server: &ServerProcess, paths: &[&str]) {
    paths.iter().for_each(|path| assert!(has(server, path), "{path} is missing\n{}", server.log_tail(60)));
}

fn exit_code(server: &mut ServerProcess) -> Option<i32> {
    zabra_testkit::eventually("the exit", || server.exited().unwrap().is_some());
    server.exited().unwrap().unwrap().code()
}

/// Applies `change` before a clean stop and before a kill, and checks that each restart has all writes.
fn survive(change: impl Fn(&ServerProcess)) {
    let mut server = standalone().start().unwrap();
    write(&server, "/first");
    while_paused(&server, &change);
    write(&server, "/second");
    server.restart().unwrap();
    assert_has(&server, &["/first", "/second"]);
    wait_until(&server, "the snapshot after the start", |it| files(it, "snapshot.")[0].0 > 0);
    wait_for_rewrite(&server, &change);
    write(&server, "/third");
    server.kill().unwrap();
    server.start().unwrap();
    assert_has(&server, &["/first", "/second", "/third"]);
}

#[test]
fn deleted_logs_are_written_again() {
    survive(|server| remove(server, "log.", 0));
}

#[test]
fn deleted_snapshots_are_written_again() {
    survive(|server| remove(server, "snapshot.", 0));
}

#[test]
fn moved_version_directory_is_written_again() {
    survive(|server| {
        rename(version_dir(server), tempfile::tempdir_in(server.home()).unwrap().keep()).unwrap()
    });
}

#[test]
fn truncated_log_is_replaced_by_a_snapshot() {
    survive(|server| fs::write(&files(server, "log.")[0].1, "").unwrap());
}

#[test]
fn log_that_is_overwritten_with_an_older_copy_is_replaced_by_a_snapshot() {
    let mut server = standalone().start().unwrap();
    write(&server, "/first");
    let log = files(&server, "log.").remove(0).1;
    let mut copy = fs::read(&log).unwrap();
    write(&server, "/second");
    // The server looks at all of its files when it writes one again.
    wait_for_rewrite(&server, |it| fs::remove_file(version_dir(it).join("history")).unwrap());
    copy.resize(fs::metadata(&log).unwrap().len() as usize, 0);
    while_paused(&server, |_| fs::write(&log, copy).unwrap());
    write(&server, "/third");
    server.restart().unwrap();
    assert_has(&server, &["/first", "/second", "/third"]);
}

#[test]
fn files_from_another_server_are_moved_aside() {
    let mut other = standalone().with("snapCount", "10").start().unwrap();
    let client = connect(&other, TEST_TIMEOUT);
    (0..40).for_each(|n| _ = client.create(format!("/other{n}"), "").wait().unwrap());
    drop(client);
    other.stop().unwrap();
    let mut server = standalone().start().unwrap();
    write(&server, "/first");
    // Like tar, this removes a file of the same name before it creates the new one.
    while_paused(&server, |server| {
        for (_, file) in [files(&other, "log."), files(&other, "snapshot.")].concat() {
            let target = version_dir(server).join(file.file_name().unwrap());
            let _absent = fs::remove_file(&target);
            fs::copy(file, target).unwrap();
        }
    });
    write(&server, "/second");
    server.restart().unwrap();
    assert_has(&server, &["/first", "/second"]);
    assert!(!has(&server, "/other0"));
    assert!(version_dir(&server).join("foreign.1/log.1").exists());
}

#[test]
fn later_files_from_another_server_neither_supersede_nor_purge_the_servers_own() {
    let mut other = standalone().with("snapCount", "10").start().unwrap();
    let client = connect(&other, TEST_TIMEOUT);
    (0..80).for_each(|n| _ = client.create(format!("/other{n}"), "").wait().unwrap());
    drop(client);
    other.stop().unwrap();
    let mut server = standalone().with("autopurge.purgeInterval", "100ms").start().unwrap();
    write(&server, "/first");
    while_paused(&server, |server| {
        let copied = [files(&other, "log."), files(&other, "snapshot.")].concat();
        for (_, file) in copied.into_iter().filter(|(zxid, _)| *zxid > 1) {
            fs::copy(&file, version_dir(server).join(file.file_name().unwrap())).unwrap();
        }
    });
    wait_until(&server, "the move", |it| logged(it, "another program has added") > 0);
    write(&server, "/second");
    server.restart().unwrap();
    assert_has(&server, &["/first", "/second"]);
    assert!(!has(&server, "/other0") && logged(&server, NOTICED) == 0);
}

#[test]
fn deleted_data_directory_gets_its_permissions_and_its_lock_back() {
    let mut server = standalone().start().unwrap();
    fs::set_permissions(server.data_dir(), fs::Permissions::from_mode(0o700)).unwrap();
    server.restart().unwrap();
    write(&server, "/first");
    wait_for_rewrite(&server, |it| fs::remove_dir_all(it.data_dir()).unwrap());
    assert_eq!(server.data_dir().metadata().unwrap().permissions().mode() & 0o777, 0o700);
    let second = standalone().with("dataDir", server.data_dir().to_str().unwrap()).start();
    assert!(second.unwrap_err().to_string().contains("is in use by"));
    server.kill().unwrap();
    server.start().unwrap();
    assert_has(&server, &["/first"]);
}

#[test]
fn script_that_keeps_three_logs_loses_nothing() {
    // The server keeps all logs of the first run open, and only some of the second.
    for count in [8, 50] {
        let mut server = standalone().with("txnLogSizeLimitInKb", "1").start().unwrap();
        let client = connect(&server, TEST_TIMEOUT);
        let paths: Vec<_> = (0..count).map(|n| format!("/n{n}")).collect();
        paths.iter().for_each(|path| _ = client.create(path, vec![7; 2000]).wait().unwrap());
        while_paused(&server, |it| remove(it, "log.", 3));
        server.restart().unwrap();
        paths.iter().for_each(|path| assert!(client.exists(path).wait().unwrap().is_some(), "{path}"));
    }
}

#[test]
fn writes_wait_while_the_directory_cannot_be_created() {
    let mut server = standalone().start().unwrap();
    let (mut client, _) = RawClient::connect(server.addr(), 40_000).unwrap();
    assert_eq!(client.call(&RawRequest::create("/first", b"", 0)).unwrap().err, 0);
    while_paused(&server, |it| {
        fs::remove_dir_all(it.data_dir()).unwrap();
        fs::write(it.data_dir(), "not a directory").unwrap();
    });
    wait_until(&server, "the failure", |it| logged(it, "so writes wait") > 0);
    client.send(&RawRequest::delete("/first", -1)).unwrap();
    assert!(client.wait_for_bytes(std::time::Duration::from_millis(200)).is_err());
    let status =
        Command::new(crate::zabra_bin()).arg("status").arg(server.addr().to_string()).output().unwrap();
    assert!(String::from_utf8_lossy(&status.stderr).contains("data files were deleted"), "{status:?}");

    fs::remove_file(server.data_dir()).unwrap();
    assert_eq!(client.receive_reply(Shape::Nothing).unwrap().err, 0);
    assert_eq!(client.call(&RawRequest::create("/second", b"", 0)).unwrap().err, 0);
    server.kill().unwrap();
    server.start().unwrap();
    assert_eq!([has(&server, "/first"), has(&server, "/second")], [false, true]);
}

#[test]
fn directory_that_another_server_has_taken_is_left_alone() {
    let mut first = standalone().start().unwrap();
    write(&first, "/first");
    first.pause().unwrap();
    fs::remove_dir_all(first.data_dir()).unwrap();
    let mut second = standalone().with("dataDir", first.data_dir().to_str().unwrap()).start().unwrap();
    write(&second, "/second");
    first.resume().unwrap();
    assert_eq!(exit_code(&mut first), Some(3));
    assert!(logged(&first, "is in use by") > 0 && logged(&first, "are on disk") == 0);
    second.restart().unwrap();
    assert_eq!([has(&second, "/first"), has(&second, "/second")], [false, true]);
}

#[test]
fn deleted_temporary_directory_is_not_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let (path, data) = (dir.path().to_owned(), dir.path().join("data"));
    let mut server = standalone().with("dataDir", data.to_str().unwrap()).start().unwrap();
    write(&server, "/first");
    while_paused(&server, |_| dir.close().unwrap());
    server.stop().unwrap();
    assert!(!path.exists());
    assert_eq!((logged(&server, ON_DISK), logged(&server, "may lack acknowledged writes")), (0, 1));
}

/// Writes through snapshots and purges of both kinds, and checks that the server sees no loss.
fn assert_healthy(mut server: ServerProcess) {
    server.spec_mut().config.set("snapCount", "10");
    for interval in ["0", "20ms"] {
        server.spec_mut().config.set("autopurge.purgeInterval", interval);
        server.start().unwrap();
        let client = connect(&server, TEST_TIMEOUT);
        let snapshots = logged(&server, "snapshot taken");
        wait_until(&server, "snapshots", |it| {
            (0..10).for_each(|_| _ = client.set("/", "x").wait().unwrap());
            let mut purge = Command::new(crate::zabra_bin());
            assert!(
                purge
                    .args(["data", "purge"])
                    .arg(it.home().join("zoo.cfg"))
                    .output()
                    .unwrap()
                    .status
                    .success()
            );
            logged(it, "snapshot taken") > snapshots + 5
        });
        drop(client);
        server.stop().unwrap();
    }
    assert_eq!((logged(&server, NOTICED), logged(&server, ON_DISK)), (0, 2), "{}", server.log_tail(60));
}

#[test]
fn purges_in_symlinked_directories_cause_no_rewrite() {
    let mut server = standalone().create().unwrap();
    let [data, logs, link] = ["real-data", "real-logs", "logs"].map(|name| server.home().join(name));
    [&data, &logs, &link].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
    symlink(&data, server.data_dir()).unwrap();
    symlink(&logs, link.join("version-2")).unwrap();
    server.spec_mut().config.set("dataLogDir", link.to_str().unwrap());
    assert_healthy(server);
    assert!(!data.join("version-2/snapshot.0").exists() && !logs.join("log.1").exists());
}

#[test]
fn deleted_target_of_a_symlink_is_created_again() {
    let mut server = standalone().create().unwrap();
    let real = server.home().join("real");
    fs::create_dir(&real).unwrap();
    symlink(&real, server.data_dir()).unwrap();
    server.start().unwrap();
    write(&server, "/first");
    while_paused(&server, |_| fs::remove_dir_all(&real).unwrap());
    server.restart().unwrap();
    assert_has(&server, &["/first"]);
}

/// Makes the server run in a mount namespace of its own, after `mount` with `options` on its data directory.
fn mount_on_data_dir(server: &mut ServerProcess, options: &str) {
    let script = format!(r#"mount {options} '{}' && exec "$@""#, server.data_dir().display());
    let words = ["unshare", "--mount", "sh", "-c", &script, "sh", crate::zabra_bin(), "server"];
    server.spec_mut().program = Program::Native(words.map(Into::into).into());
}

#[test]
#[ignore = "needs root to mount a volume"]
fn server_writes_nothing_below_an_unmounted_volume() {
    let mut server = standalone().create().unwrap();
    let volume = server.home().join("volume");
    fs::create_dir(&volume).unwrap();
    mount_on_data_dir(&mut server, &format!("--bind '{}'", volume.display()));
    server.start().unwrap();
    write(&server, "/first");
    let mut unmount = Command::new("nsenter");
    unmount.args(["--mount", "--target", &server.pid().unwrap().to_string(), "umount", "--lazy"]);
    assert!(unmount.arg(server.data_dir()).status().unwrap().success());
    assert_eq!(exit_code(&mut server), Some(3));
    assert!(logged(&server, "probably unmounted") > 0, "{}", server.log_tail(20));
    assert_eq!(fs::read_dir(server.data_dir()).unwrap().count(), 0);
    server.restart().unwrap();
    assert_has(&server, &["/first"]);
}

#[test]
#[ignore = "needs root to mount an overlay"]
fn files_in_the_lower_layer_of_an_overlay_cause_no_rewrite() {
    let mut server = standalone().start().unwrap();
    write(&server, "/first");
    server.kill().unwrap();
    // The temporary directory may itself be on an overlay, which cannot be an upper layer.
    let layers = tempfile::tempdir_in("/dev/shm").unwrap();
    let (lower, upper, work) =
        (server.home().join("lower"), layers.path().join("up"), layers.path().join("work"));
    rename(server.data_dir(), &lower).unwrap();
    [&upper, &work].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
    let [lower, upper, work] = [&lower, &upper, &work].map(|dir| Path::display(dir));
    mount_on_data_dir(
        &mut server,
        &format!("-t overlay -o 'lowerdir={lower},upperdir={upper},workdir={work}' overlay"),
    );
    assert_healthy(server);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_starts_on_rewritten_files() {
    let changes: [fn(&ServerProcess); 2] = [
        |server| fs::remove_dir_all(server.data_dir()).unwrap(),
        |server| fs::write(&files(server, "log.")[0].1, "").unwrap(),
    ];
    for change in changes {
        let mut server = standalone().start().unwrap();
        write(&server, "/first");
        wait_for_rewrite(&server, change);
        write(&server, "/second");
        server.kill().unwrap();
        server.spec_mut().program = ZooKeeperInstall::require().program(&JvmOptions::small());
        server.start().unwrap();
        assert_has(&server, &["/first", "/second"]);
    }
}

#[test]
fn ensemble_survives_the_deletion_of_every_members_files() {
    let (mut ensemble, ids) = (voters(3).start().unwrap(), [1, 2, 3]);
    write(ensemble.server(1), "/first");
    for id in ids {
        assert_has(ensemble.server(id), &["/first"]);
        // This is what `find -mtime` does to an idle member.
        while_paused(ensemble.server(id), |it| {
            let mut find = Command::new("find");
            assert!(find.arg(it.data_dir()).args(["-type", "f", "-delete"]).status().unwrap().success());
        });
    }
    write(ensemble.server(1), "/second");
    ids.iter().for_each(|&id| ensemble.server_mut(id).stop().unwrap());
    start(&mut ensemble, &ids);
    for id in ids {
        assert_has(ensemble.server(id), &["/first", "/second"]);
        wait_for_rewrite(ensemble.server(id), |it| fs::remove_dir_all(it.data_dir()).unwrap());
    }
    write(ensemble.server(1), "/third");
    ids.iter().for_each(|&id| ensemble.server_mut(id).kill().unwrap());
    start(&mut ensemble, &ids);
    for server in ids.map(|id| ensemble.server(id)) {
        assert_has(server, &["/first", "/second", "/third"]);
        let counts = ["currentEpoch not found", "missing"].map(|text| logged(server, text));
        assert_eq!(counts, [1, 0], "{}", server.log_tail(200));
    }
}

#[test]
fn leader_sends_no_log_that_lacks_the_end_of_an_epoch() {
    let spec = voters(3).with_observers(1).with("txnLogSizeLimitInKb", "1").with("snapshotSizeFactor", "0");
    let mut ensemble = spec.with("commitLogCount", "500").with("forceSync", "no").start().unwrap();
    let old_leader = ensemble.wait_leader().unwrap();
    let others = [old_leader % 3 + 1, (old_leader + 1) % 3 + 1];
    let client = connect(ensemble.server(others[0]), TEST_TIMEOUT);
    // Each of these transactions ends its log file.
    let create = |path: &str| {
        client.create(path, vec![7; 2000]).idempotent().wait().unwrap();
        client.exists(path).wait().unwrap().unwrap().czxid
    };
    let seen = create("/seen");
    wait_until(ensemble.server(4), "the observer", |it| {
        four_letter(it.addr(), "srvr", TEST_TIMEOUT).unwrap().contains(&format!("Zxid: {seen:#x}"))
    });
    ensemble.server_mut(4).stop().unwrap();
    let missed = create("/missed");
    ensemble.server_mut(old_leader).stop().unwrap();
    create("/later");
    // The leader no longer has the old epoch in memory.
    (0..600).for_each(|_| _ = client.set("/later", "").wait().unwrap());
    for server in others.map(|id| ensemble.server(id)) {
        wait_until(server, "a snapshot", |it| files(it, "snapshot.")[0].0 >= missed);
        fs::remove_file(version_dir(server).join(format!("log.{missed:x}"))).unwrap();
    }
    start(&mut ensemble, &[4]);
    assert_has(ensemble.server(4), &["/missed"]);
    assert_eq!(logged(ensemble.server(4), "mismatch"), 0, "{}", ensemble.server(4).log_tail(60));
    assert_eq!(logged(ensemble.server(4), NOTICED), 0, "a leader's snapshot is no loss");
}
