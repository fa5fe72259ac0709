//! `corral voters restore --from`. The tutorial tests of `zabra` restore a backup file; these restore copies of `records`.
//!
//! Test tags: suite=emergencies

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use zabra_testkit::eventually;

use super::{Site, sizes};
use crate::cloud::{Cloud, corral};
use crate::hosts::JoinedCloud;
use crate::user::User;

/// Copies the cluster state of a stopped host.
pub(crate) fn back_up(data: &Path) -> PathBuf {
    let backup = data.with_extension("backup");
    assert!(Command::new("cp").arg("-a").arg(data.join("records")).arg(&backup).status().unwrap().success());
    backup
}

/// Returns the command's stdout, or its stderr if it fails.
pub(crate) fn restore(data: &Path, source: &Path, options: &[&str]) -> Result<String, String> {
    let output =
        corral(data).args(["voters", "restore", "--from"]).arg(source).args(options).output().unwrap();
    let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(out) } else { Err(error) }
}

#[track_caller]
fn await_restored_sizes(host: &Cloud) {
    eventually("the host serves the restored state", || {
        let sizes = String::from_utf8(host.run(&["size", "ls"]).stdout).unwrap();
        if sizes.contains("before") && !sizes.contains("after") { Ok(()) } else { Err(sizes) }
    });
}

/// Grows a cloud to three voters, and backs it up between adding the sizes `before` and `after`. Only `--join` remains.
fn grow_and_back_up(site: &Site) -> ([Cloud; 3], PathBuf) {
    let first = site.spawn(0, "--hosts", &[0]).ready();
    let [second, third] = [1, 2].map(|number| site.spawn(number, "--join", &[0])).map(Cloud::ready);
    first.line_ok("run hello --name db");
    first.line_ok("stop db");
    first.line_ok("size add before --cpus 1 --memory 1G");
    first.line_ok("set quorum.voters 3");
    site.await_voters(&first, &[0, 1, 2]);
    assert!(first.end("TERM"));
    let backup = back_up(&site.directory(0));
    let first = site.spawn(0, "--join", &[1, 2]).ready();
    site.await_voters(&first, &[0, 1, 2]);
    first.line_ok("size add after --cpus 1 --memory 1G");
    ([first, second, third], backup)
}

#[test]
fn finding_of_an_unknown_vm_says_that_it_has_no_network_if_its_host_remembers_none() {
    let home = tempfile::tempdir().unwrap();
    let data = &home.path().join("data");
    let cloud = Cloud::start(data);
    cloud.line_ok("run hello --name early");
    assert!(cloud.end("TERM"));
    let backup = &back_up(data);
    let cloud = Cloud::start(data);
    cloud.line_ok("run hello --name late");
    assert!(cloud.end("TERM"));
    fs::remove_file(data.join("applied.json")).unwrap();
    restore(data, backup, &["--yes"]).unwrap();
    let cloud = Cloud::start(data);
    eventually("the VM is listed", || {
        let found = cloud.line_ok("findings");
        if found.contains("It has no network connection") { Ok(()) } else { Err(found) }
    });
}

#[test]
fn single_host_is_restored_and_the_restore_is_undone() {
    let home = tempfile::tempdir().unwrap();
    let data = &home.path().join("data");
    let cloud = Cloud::start(data);
    cloud.line_ok("run hello --name db");
    cloud.line_ok("size add before --cpus 1 --memory 1G");
    assert!(cloud.end("TERM"));
    let backup = &back_up(data);
    let cloud = Cloud::start(data);
    cloud.line_ok("size add after --cpus 1 --memory 1G");
    assert!(restore(data, backup, &["--yes"]).unwrap_err().contains("Corral is running"));
    assert!(cloud.end("TERM"));

    assert!(restore(data, backup, &[]).unwrap_err().contains("nothing was changed"));
    let retired = &data.join("records/retired");
    assert!(!retired.exists());
    let report = restore(data, backup, &["--yes"]).unwrap();
    assert!(report.contains("hosts: 1; VMs: 1") && report.contains(retired.to_str().unwrap()), "{report}");
    let cloud = Cloud::start(data);
    await_restored_sizes(&cloud);
    assert!(cloud.line_ok("ls").contains("db"));
    assert!(cloud.end("TERM"));

    // A repeated restore moves the state that an undo needs.
    let earlier = &data.join("records/retired.1");
    assert!(restore(data, backup, &["--yes"]).unwrap().contains(earlier.to_str().unwrap()));
    restore(data, earlier, &["--yes"]).unwrap();
    assert!(sizes(&Cloud::start(data)).contains("after"));
}

#[test]
fn vm_that_was_started_after_the_backup_is_adopted_and_only_root_administrators_see_that() {
    let home = tempfile::tempdir().unwrap();
    let data = &home.path().join("data");
    let cloud = Cloud::start(data);
    cloud.line_ok("run hello --name db");
    cloud.line_ok("stop db");
    assert!(cloud.end("TERM"));
    let backup = &back_up(data);
    let cloud = Cloud::start(data);
    cloud.line_ok("start db");
    assert_eq!(cloud.line_ok("findings --json").trim(), "[]");
    assert!(cloud.end("TERM"));
    let guests = || fs::read(data.join("pretended.json")).unwrap();
    let before = guests();

    let report = restore(data, backup, &["--yes"]).unwrap();
    assert!(report.lines().last().unwrap().contains("`corral findings`"), "{report}");
    let cloud = Cloud::start(data);
    eventually("the VM is adopted", || {
        let found = cloud.line_ok("findings");
        if found.contains("Adopted") && !found.contains("Waiting") { Ok(()) } else { Err(found) }
    });
    assert!(cloud.line_ok("ls").contains("Running"));
    assert_eq!(guests(), before);
    assert!(User::admin(&cloud).create_account("ann").call("listRestoreFindings", &[]).is_err());
    cloud.line_ok("stop db");
}

#[test]
fn running_vm_is_left_alone_and_explained_until_its_storage_host_returns() {
    let hosts = JoinedCloud::new();
    let (data, start) = (&hosts.directory("records"), || hosts.start("records", "agent,api,controller"));
    let (cloud, storage) = (start(), hosts.start("st", "storage"));
    eventually("the pool is up", || cloud.line_ok("pool ls").contains(" Up "));
    cloud.line_ok("run hello --name db");
    cloud.line_ok("stop db");
    assert!(cloud.end("TERM"));
    let (backup, cloud) = (&back_up(data), start());
    cloud.line_ok("start db");
    assert!(storage.end("TERM") && cloud.end("TERM"));
    let guests = || fs::read(data.join("pretended.json")).unwrap();
    let before = guests();

    restore(data, backup, &["--yes"]).unwrap();
    let cloud = start();
    eventually("`why` explains the old state", || {
        let why = cloud.line_ok("why db");
        if why.contains("found running") && !why.contains("corral start") { Ok(()) } else { Err(why) }
    });
    let _storage = hosts.start("st", "storage");
    eventually("the VM is adopted", || cloud.line_ok("ls").contains("Running"));
    assert_eq!(guests(), before);
}

#[test]
fn adoption_of_an_unknown_disk_names_the_command_that_undoes_it() {
    let home = tempfile::tempdir().unwrap();
    let data = &home.path().join("data");
    let add_vm = |name: &str| {
        let cloud = Cloud::start(data);
        cloud.line_ok(&format!("run hello --name {name}"));
        cloud.line_ok(&format!("stop {name}"));
        let volume = cloud.api(&["listVolumes", &format!("name=ROOT-{name}")])["volume"][0].clone();
        assert!(cloud.end("TERM"));
        ["path", "storage"].map(|field| volume[field].as_str().unwrap().to_owned())
    };
    add_vm("db");
    let (backup, [disk, host]) = (&back_up(data), add_vm("web"));
    restore(data, backup, &["--yes"]).unwrap();
    let cloud = Cloud::start(data);
    let adopted = eventually("the disk is adopted", || {
        let output = cloud.run(&["volume", "adopt", "db", &disk, "--on", &host]);
        let said = String::from_utf8(output.stderr).unwrap();
        if output.status.success() { Ok(said) } else { Err(said) }
    });
    assert!(adopted.contains("`corral undo ROOT-db --operation"), "{adopted}");
}

#[test]
fn unusable_source_changes_nothing_and_damaged_state_is_kept() {
    let home = tempfile::tempdir().unwrap();
    let [data, other, file] = &["data", "other", "file"].map(|name| home.path().join(name));
    for data in [data, other] {
        assert!(Cloud::start(data).end("TERM"));
    }
    let refusal = |source: &Path| restore(data, source, &["--yes"]).unwrap_err();
    assert!(refusal(file).contains("No such file"));
    fs::write(file, "any text").unwrap();
    assert!(refusal(file).contains("not a Zabra backup"));
    fs::write(file, "").unwrap();
    assert!(refusal(file).contains("truncated"));
    assert!(refusal(home.path()).contains("has no version-2"));
    assert!(refusal(&other.join("records")).contains("pass --force"));
    assert!(!data.join("records/retired").exists());

    let files = || fs::read_dir(data.join("records/version-2")).unwrap().map(|it| it.unwrap().path());
    let damaged = Vec::from_iter(files());
    damaged.iter().for_each(|file| fs::write(file, "damaged").unwrap());
    let report = restore(data, &other.join("records"), &["--yes", "--force"]).unwrap();
    assert!(report.contains("unreadable"), "{report}");
    assert_eq!(fs::read_dir(data.join("records/retired/version-2")).unwrap().count(), damaged.len());
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/emergencies`"]
fn grown_cloud_that_has_lost_all_state_is_restored_and_its_vms_wait_for_absent_hosts() {
    let site = Site::new(3);
    let (hosts, backup) = grow_and_back_up(&site);
    drop(hosts);
    (0..3).for_each(|number| fs::remove_dir_all(site.directory(number).join("records")).unwrap());

    restore(&site.directory(1), &backup, &["--yes"]).unwrap();
    let second = site.spawn(1, "--join", &[0]).ready();
    let first = site.spawn(0, "--join", &[1, 2]).ready();
    await_restored_sizes(&first);
    eventually("the VM waits", || second.line_ok("why db").contains("restored from a backup").then_some(()));
    assert!(second.line_err("start db").contains("not reported since"));

    let third = site.spawn(2, "--join", &[0]).ready();
    site.await_voters(&third, &[0, 1, 2]);
    eventually("the VM starts", || third.run(&["start", "db"]).status.success().then_some(()));

    // A later start must not make the host the only voter again.
    assert!(second.end("TERM"));
    third.line_ok("size add later --cpus 1 --memory 1G");
    let second = site.spawn(1, "--join", &[0]).ready();
    assert!(sizes(&second).contains("later"));
    site.await_voters(&second, &[0, 1, 2]);
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/emergencies`"]
fn voters_that_still_have_a_quorum_follow_a_restore_and_keep_their_state() {
    let site = Site::new(3);
    let ([first, second, third], backup) = grow_and_back_up(&site);
    assert!(first.end("TERM"));
    restore(&site.directory(0), &backup, &["--yes"]).unwrap();
    let first = site.spawn(0, "--join", &[1, 2]).ready();
    assert!(!second.wait() && !third.wait());
    let [second, third] = [1, 2].map(|number| site.spawn(number, "--join", &[0])).map(Cloud::ready);
    [&first, &second, &third].into_iter().for_each(await_restored_sizes);
    site.await_voters(&first, &[0, 1, 2]);
    assert!((0..3).all(|number| site.directory(number).join("records/retired/version-2").exists()));
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/emergencies`"]
fn reinstalled_voter_is_restored_and_the_other_hosts_follow() {
    let site = Site::new(3);
    let [first, second, third] = site.found();
    first.line_ok("size add before --cpus 1 --memory 1G");
    assert!(first.end("TERM"));
    drop((second, third));
    let backup = back_up(&site.directory(0));
    fs::remove_dir_all(site.directory(0)).unwrap();
    (1..3).for_each(|number| fs::remove_dir_all(site.directory(number).join("records")).unwrap());

    assert!(restore(&site.directory(0), &backup, &["--yes"]).unwrap().contains("belongs to no cloud"));
    let hosts = [0, 1, 2].map(|number| site.spawn(number, "--hosts", &[0, 1, 2]).ready());
    hosts.iter().for_each(await_restored_sizes);
    site.await_voters(&hosts[2], &[0, 1, 2]);
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/emergencies`"]
fn voter_whose_old_files_are_put_back_before_its_start_does_not_become_the_only_voter() {
    let site = Site::new(3);
    let [first, second, _third] = site.found();
    assert!(first.end("TERM"));
    let (data, records) = (site.directory(0), site.directory(0).join("records"));
    restore(&data, &back_up(&data), &["--yes"]).unwrap();
    fs::remove_dir_all(records.join("version-2")).unwrap();
    zabra_system::file::rename(records.join("retired/version-2"), records.join("version-2")).unwrap();
    second.line_ok("size add after --cpus 1 --memory 1G");
    let first = site.spawn(0, "--hosts", &[0, 1, 2]).ready();
    assert!(sizes(&first).contains("after"));
    site.await_voters(&first, &[0, 1, 2]);
}
