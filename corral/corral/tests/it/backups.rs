//! The `backup` commands, on simulated clouds. The guides cover their most common uses.
//!
//! Test tags: slow

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;
use zabra_testkit::eventually;

use crate::cloud::{Cloud, corral};
use crate::hosts::JoinedCloud;
use crate::user::{User, text};

fn parsed(cloud: &Cloud, line: &str) -> Value {
    serde_json::from_str(&cloud.line_ok(&format!("{line} --json"))).unwrap()
}

/// Returns one field of each row that a command lists.
fn column(cloud: &Cloud, line: &str, field: &str) -> Value {
    parsed(cloud, line).as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// Returns the command that adds the repository `name` in `home`.
fn add(home: &Path, name: &str) -> String {
    format!("backup repo add {name} {0}/{name} --password-file {0}/password", home.display())
}

/// Starts a cloud with the repository `vault` and the VM `db`.
fn start() -> (TempDir, Cloud) {
    let home = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(&home.path().join("first"));
    fs::write(home.path().join("password"), "correct horse\n").unwrap();
    assert_eq!(cloud.line_ok(&add(home.path(), "vault")), "vault  0 backups found\n");
    cloud.line_ok("run hello --name db --size tiny --disk 3G");
    (home, cloud)
}

#[test]
fn new_cloud_restores_the_vms_of_a_deleted_cloud() {
    let (home, cloud) = start();
    let home = home.path();
    cloud.line_ok("rm db");
    cloud.line_ok("run hello --name db --size tiny --disk 3G --net guests=10.77.0.77");
    cloud.line_ok("volume create data 2G --attach db");
    cloud.line_ok("backup create db --name first");
    let second = parsed(&cloud, "backup create db");
    let serials = column(&cloud, "volume ls", "corralserial");
    assert_eq!(second["type"], "INCREMENTAL");
    drop(cloud);
    fs::remove_dir_all(home.join("first")).unwrap();

    let cloud = Cloud::start(&home.join("second"));
    fs::write(home.join("password"), "wrong horse\n").unwrap();
    assert!(cloud.line_err(&add(home, "vault")).contains("password"));
    assert_eq!(parsed(&cloud, "backup repo ls"), json!([]));
    // The same password, as an editor on Windows saves it.
    fs::write(home.join("password"), "\u{feff}correct horse \r\n").unwrap();
    let added = cloud.run(&format!("{} --read-only true", add(home, "vault")).split(' ').collect::<Vec<_>>());
    assert_eq!(String::from_utf8_lossy(&added.stdout), "vault  2 backups found\n");
    assert!(String::from_utf8_lossy(&added.stderr).contains("keep a copy of the password"));
    let shown = cloud.line_ok("backup show db");
    assert!(shown.contains(text(&second["id"])) && shown.contains("10.77.0.77 in guests"), "{shown}");
    assert!(
        shown.lines().any(|line| line.starts_with("former account") && line.ends_with("admin")),
        "{shown}"
    );
    assert!(cloud.line_ok("backup ls --all").to_lowercase().contains("former"));

    cloud.assert_refused(&[("backup rm --of db --yes", "another cloud took the backups of db")]);
    let vm = parsed(&cloud, "backup restore db --keep-addresses");
    assert_eq!(vm["ipaddress"], "10.77.0.77");
    assert_eq!(json!([vm["name"], vm["state"], vm["memory"]]), json!(["db", "Running", 128]));
    assert_eq!(column(&cloud, "volume ls", "corralserial"), serials);
    let volumes = parsed(&cloud, "show db")["volumes"].clone();
    assert_eq!(json!([volumes[0]["size"], volumes[1]["size"]]), json!([3_u64 << 30, 2_u64 << 30]));
    cloud.assert_refused(&[
        ("backup restore db --yes", "a VM named db already exists, but the backup is of another VM"),
        ("backup create db", "`corral backup repo update vault --read-only false`"),
        (&format!("backup rm {}", text(&second["id"])), "with --read-only false"),
    ]);

    cloud.line_ok("backup repo update vault --read-only false");
    cloud.line_ok("backup create db --name third");
    assert_eq!(parsed(&cloud, "backup show db")["name"], "third", "the name now stands for the restored VM");
    let old_vm = format!("{}  not in this cloud, former account admin", text(&second["virtualmachineid"]));
    cloud.assert_refused(&[("backup rm --of db --yes", &old_vm)]);
    assert_eq!(parsed(&cloud, "backup show third")["corralformeraccount"], Value::Null);

    assert_eq!(volumes[1]["name"], "data");
    cloud.line_ok("backup restore first --as db2 --no-start");
    assert_eq!(parsed(&cloud, "show db2")["volumes"][1]["name"], "db2-data");
    cloud.api(&["createBackup", &format!("virtualmachineid={}", text(&vm["id"])), "name=first"]);
    eventually("the second backup named first is complete", || {
        column(&cloud, "backup ls", "status")
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it == "BackedUp")
            .then_some(())
    });
    cloud.line_ok("backup create db --name db");
    cloud.assert_refused(&[
        ("backup show first", "VM db, former account admin"),
        ("backup restore third --volume data --as data", "another name with --as"),
        ("backup rm db", "both a VM and a backup"),
        ("backup restore typo", "`corral backup ls --all`"),
    ]);
    assert!(String::from_utf8_lossy(&cloud.run(&["backup", "ls", "typo"]).stderr).contains("no VM named"));
}

#[test]
fn name_of_a_vm_selects_no_backup_of_another_vm_for_a_change() {
    let (_home, cloud) = start();
    cloud.line_ok("run hello --name web --size tiny");
    let backup = parsed(&cloud, "backup create web --name db");
    cloud.assert_refused(&[("backup restore db --yes", "a backup of the VM web")]);
    cloud.line_ok(&format!("backup restore {} --yes", text(&backup["id"])));
    cloud.line_ok("backup create web --name web-1");
    cloud.line_ok("backup restore web-1 --yes");

    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    let vm = ada.deploy(&[("name", "db")])["id"].clone();
    cloud.line_ok(&format!("backup create {}", text(&vm)));
    let account = ada.send("listAccounts")["account"][0]["id"].clone();
    admin.send(&format!("deleteAccount id={} cleanup=true", text(&account)));
    eventually("the backup is inherited", || {
        column(&cloud, "backup ls", "corralformeraccount").as_array()?.contains(&json!("ada")).then_some(())
    });
    cloud.assert_refused(&[("backup rm --of db --yes", "the former account ada")]);
    cloud.line_ok(&format!("backup rm --of {} --yes", text(&vm)));
}

#[test]
fn new_vm_gets_the_kept_mac_addresses_that_are_free() {
    const MACS: [&str; 2] = ["00:50:56:00:00:01", "00:50:56:00:00:02"];
    let (home, cloud) = start();
    let disk = home.path().join("old.raw");
    fs::write(&disk, [0; 512]).unwrap();
    cloud.line_ok(
        "ip range 203.0.113.10 203.0.113.20 --subnet 203.0.113.0/24 --router 203.0.113.1 --uplink up0",
    );
    cloud.line_ok("net create app");
    cloud.line_ok("net create lab");
    let nics = format!("--net guests --net app --mac {} --mac {}", MACS[0], MACS[1]);
    cloud.line_ok(&format!("import {} --size tiny {nics}", disk.display()));
    cloud.line_ok("backup create old");
    assert!(cloud.line_ok("backup show old").contains(&format!("in app, MAC address {}", MACS[1])));

    // Returns which saved address each NIC has.
    let restore = |options: &str| {
        let line = format!("backup restore old --no-start --json {options}");
        let output = cloud.run(&line.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{output:?}");
        let vm: Value = serde_json::from_slice(&output.stdout).unwrap();
        let nics = vm["nic"].as_array().unwrap().iter();
        let kept: Vec<_> = nics.map(|nic| MACS.iter().position(|mac| nic["macaddress"] == *mac)).collect();
        for (index, mac) in MACS.iter().enumerate() {
            let is_named = String::from_utf8_lossy(&output.stderr).contains(mac);
            assert_eq!(is_named, !kept.contains(&Some(index)), "{output:?}");
        }
        kept
    };
    assert_eq!(restore("--as twin"), [None, None]);
    assert_eq!(restore("--as moved --net lab --net guests"), [Some(1), None]);
    cloud.line_ok("rm old");
    assert_eq!(restore("--as heir"), [Some(0), Some(1)]);
}

#[test]
fn copy_of_a_cloud_does_not_pass_for_the_original() {
    let (home, cloud) = start();
    let [first, second] = ["first", "second"].map(|name| home.path().join(name));
    cloud.line_ok("backup create db --name inherited");
    assert!(cloud.end("TERM"));
    assert!(std::process::Command::new("cp").arg("-a").args([&first, &second]).status().unwrap().success());
    let copy = Cloud::start(&second);
    let foreign = parsed(&copy, "backup create db --name foreign --full");
    eventually("the copy has noticed", || {
        copy.line_ok("alerts").contains("copied or new data").then_some(())
    });
    assert!(copy.end("TERM"));

    let cloud = Cloud::start(&first);
    cloud.line_ok("backup repo sync vault");
    assert_eq!(column(&cloud, "backup ls", "corralwriter"), json!(["ThisCloud", "Unknown"]));
    assert_eq!(parsed(&cloud, "backup show db")["name"], "inherited");
    assert_eq!(cloud.line_ok("backup rm --of db --yes"), "inherited  gone\n");
    cloud.assert_refused(&[
        ("backup restore db --yes", "a copy of this cloud may have taken"),
        ("backup rm --of db --yes", "a copy of this cloud may have taken"),
        ("backup repo adopt vault", "pass --yes"),
        ("backup cancel db", "not a backup in progress"),
    ]);
    cloud.line_ok("backup restore db --as other --no-start");
    cloud.line_ok("backup restore foreign --yes");
    assert_eq!(cloud.line_ok("backup repo adopt vault --yes"), "vault  1 backup adopted\n");
    assert_eq!(parsed(&cloud, "backup show db")["id"], foreign["id"]);
}

#[test]
fn restore_overwrites_only_the_named_vm_and_only_after_confirmation() {
    let (_home, cloud) = start();
    let disk = |vm: &str| parsed(&cloud, &format!("show {vm}"))["volumes"][0]["path"].clone();
    let backup = parsed(&cloud, "backup create db --name monday");
    let before = disk("db");
    cloud.assert_refused(&[
        ("backup restore db", "pass --yes"),
        ("backup restore db --yes --size large", "--as NAME"),
        ("backup restore db@2001-01-01 --yes", "its oldest is from"),
        ("backup restore db@01/02/2027 --yes", "not a valid date"),
        ("backup restore db --as DB", "already exists"),
        ("backup restore db --volume 7", "device 0  ROOT-db"),
    ]);
    assert_eq!((disk("db"), &parsed(&cloud, "show db")["state"]), (before.clone(), &json!("Running")));

    let copy = parsed(&cloud, "backup restore monday --as copy --size large --no-start");
    assert_eq!(json!([copy["state"], copy["memory"]]), json!(["Stopped", 8192]));
    let volume = cloud.line_ok("backup restore db --volume root --as old --attach copy");
    assert_eq!((&*volume, disk("db")), ("old  3 GiB  attached to copy\n", before.clone()));

    let restored = parsed(&cloud, &format!("backup restore db@{} --yes", text(&backup["created"])));
    assert_eq!(json!([restored["id"], restored["state"]]), json!([backup["virtualmachineid"], "Running"]));
    assert_ne!(disk("db"), before);

    cloud.line_ok("stop db");
    cloud.api(&["updateVirtualMachine", &format!("id={}", text(&restored["id"])), "name=renamed"]);
    assert!(cloud.line_err("backup restore db --yes").contains("no VM named \"db\" has backups"));
    assert_eq!(parsed(&cloud, "backup restore renamed --yes")["state"], "Stopped");
    let hint = crate::undo::hint(&cloud, "backup restore renamed --yes").unwrap();
    assert!(cloud.line_ok(&hint).contains("restore undone"));
}

#[test]
fn vm_of_a_dead_host_is_restored_on_another_host() {
    let (hosts, home) = (JoinedCloud::new(), tempfile::tempdir().unwrap());
    let (cloud, dead) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    fs::write(home.path().join("password"), "correct horse").unwrap();
    let vm = parsed(&cloud, "run hello --name db");
    cloud.line_ok(&add(home.path(), "vault"));
    cloud.line_ok("backup create db");
    let _other = hosts.start("b", "agent");
    assert!(dead.end("TERM"));
    eventually("the host is gone", || (parsed(&cloud, "show db")["corralhealth"] == "unknown").then_some(()));

    assert!(cloud.line_err("backup restore db --yes").contains("its host is unreachable; add --as NAME"));
    assert!(cloud.line_ok("backup restore db --as copy").ends_with("Running\n"));
    cloud.line_ok(&format!("host rm {} --force", text(&vm["hostid"])));
    eventually("the VM has failed", || (parsed(&cloud, "show db")["state"] == "Error").then_some(()));
    let restored = parsed(&cloud, "backup restore db --yes");
    assert_eq!(json!([restored["state"], restored["id"]]), json!(["Running", vm["id"]]));
}

#[test]
fn directory_is_that_of_the_host_where_the_repository_is_added() {
    let (hosts, mounts) = (JoinedCloud::new(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let first = hosts.start_in(mounts[0].path(), "records", "agent,api,controller");
    let blind = parsed(&first, "run hello --name db")["hostname"].clone();
    let second = hosts.start_in(mounts[1].path(), "b", "agent,api");
    eventually("both hosts are up", || {
        (column(&first, "host ls", "state") == json!(["Up", "Up"])).then_some(())
    });
    let password = mounts[0].path().join("password");
    fs::write(&password, "correct horse").unwrap();
    let add = |cloud: &Cloud, name: &str| {
        let added = parsed(
            cloud,
            &format!("backup repo add {name} /proc/self/cwd/{name} --password-file {}", password.display()),
        );
        (mounts.each_ref().map(|it| it.path().join(name).exists()), added["corralunseenby"].clone())
    };
    assert_eq!(add(&first, "one").0, [true, false]);
    assert_eq!(add(&second, "two"), ([false, true], json!([blind])));
    let listed = String::from_utf8(first.run(&["backup", "repo", "ls"]).stderr).unwrap();
    assert!(listed.contains(&format!("two is not visible on {},", text(&blind))), "{listed}");

    std::os::unix::fs::symlink(mounts[1].path().join("two"), mounts[0].path().join("two")).unwrap();
    assert_eq!(parsed(&first, "backup repo sync two")["corralunseenby"], Value::Null);
    first.line_ok("backup create db --repo two");
    fs::remove_dir_all(mounts[0].path().join("one")).unwrap();
    second.assert_refused(&[("backup repo sync one", &format!("every host (on host {})", text(&blind)))]);

    let third = tempfile::tempdir().unwrap();
    let storage = hosts.start_in(third.path(), "c", "api,storage");
    eventually("the storage host has joined", || first.line_ok("pool ls").contains("Up").then_some(()));
    let (stand_ins, unseen_by) = add(&storage, "three");
    assert_eq!((stand_ins, unseen_by.as_array().map(Vec::len)), ([false; 2], Some(2)));
    assert!(third.path().join("three").exists());
}

#[test]
fn backups_are_verified_counted_and_deleted_with_their_increments() {
    let (_home, cloud) = start();
    assert!(cloud.line_ok("backup create db --name a").starts_with("a  full  "));
    assert!(cloud.line_ok("backup create db --name b --freeze never").starts_with("b  incremental  "));
    assert!(cloud.line_ok("backup create db --name c --full").starts_with("c  full  "));
    assert!(cloud.line_ok("backup verify b --no-boot").ends_with("the copy was not booted\n"));
    assert!(!cloud.line_ok("backup verify db --text login: --timeout 1m").contains("not booted"));
    assert_eq!(column(&cloud, "backup ls db", "corralverification"), json!([null, "Passed", "Passed"]));
    assert!(cloud.line_ok("show db").contains("UTC in vault, restore test passed\n"));

    let quota = cloud.line_ok("quota");
    let used = quota.lines().find_map(|line| line.strip_prefix("backups "));
    assert!(
        used.is_some_and(|it| it.trim().starts_with("3 ")) && quota.contains("backup-storage"),
        "{quota}"
    );

    cloud.assert_refused(&[
        ("backup create db --name a", "already exists"),
        ("backup rm db", "--of VM"),
        ("backup rm --of db", "deletes 3 backups of db; pass --yes"),
        ("backup rm c typo", "no backup is named \"typo\""),
        ("backup rm a", "increment"),
    ]);
    assert_eq!(cloud.line_ok("backup rm a b"), "b  gone\na  gone\n");
    cloud.line_ok("rm db");
    assert!(cloud.line_ok("backup ls").contains("db (gone)"));
    assert_eq!(cloud.line_ok("backup rm --of db --yes"), "c  gone\n");
    assert_eq!(cloud.line_ok("backup repo prune vault"), "vault  pruned\n");
    assert_eq!(cloud.line_ok("backup repo sync vault"), "vault  0 backups found\n");
}

#[test]
fn vanished_backup_raises_an_alert_and_stops_prunes_until_it_is_discarded() {
    let (home, cloud) = start();
    cloud.line_ok("backup create db");
    let snapshots = fs::read_dir(home.path().join("vault")).unwrap().map(|entry| entry.unwrap().path());
    snapshots.filter(|it| it.join("manifest.json").exists()).for_each(|it| fs::remove_dir_all(it).unwrap());
    // The first request finds the loss, and the API refuses the second.
    cloud.assert_refused(&[("backup repo prune vault", "--discard-vanished"); 2]);
    eventually("the alert is raised", || {
        String::from_utf8_lossy(&cloud.run(&["alerts"]).stdout).contains("backups-vanished")
    });
    assert_eq!(cloud.line_ok("backup repo prune vault --discard-vanished"), "vault  pruned\n");
    assert_eq!(cloud.line_ok("backup repo prune vault"), "vault  pruned\n");
}

#[test]
fn check_and_repair_find_deleted_data_and_a_refused_restore_names_an_intact_backup() {
    let (home, cloud) = start();
    let disks = || {
        let snapshots = fs::read_dir(home.path().join("vault")).unwrap().map(|entry| entry.unwrap().path());
        Vec::from_iter(
            snapshots.map(|it| it.join(corral_model::Manifest::disk_file(0))).filter(|it| it.exists()),
        )
    };
    cloud.line_ok("backup create db --name intact");
    let earlier = disks();
    cloud.line_ok("backup create db --name broken --full");
    fs::remove_file(disks().iter().find(|it| !earlier.contains(it)).unwrap()).unwrap();
    let intact = parsed(&cloud, "backup show intact")["id"].as_str().unwrap().to_owned();

    cloud.assert_refused(&[("backup repo check vault", "damaged")]);
    let refusal = cloud.line_err("backup restore db --as copy");
    assert!(refusal.contains("broken is damaged") && refusal.contains(&intact), "{refusal}");
    cloud.assert_refused(&[("backup repo repair vault", "could not save 1 of its backups, such as broken")]);
    let refusal = cloud.line_err("backup restore db --as copy");
    assert!(refusal.lines().any(|it| it.contains("newest good") && it.contains(&intact)), "{refusal}");
    cloud.line_ok("backup rm broken");
    cloud.line_ok("backup repo check vault");
}

#[test]
fn restored_vm_names_its_image_and_so_do_its_clones_and_backups() {
    let (_home, cloud) = start();
    for line in [
        "backup create db",
        "backup restore db --as second",
        "backup create second",
        "backup restore second --as third",
        "clone third fourth",
    ] {
        cloud.line_ok(line);
    }
    assert_eq!(column(&cloud, "ls", "templatename"), json!(["hello", "hello", "hello", "hello"]));
}

#[test]
fn copy_of_a_repository_serves_restores_when_the_original_is_damaged_or_lost() {
    let (home, cloud) = start();
    let (vault, offsite) = (home.path().join("vault"), home.path().join("offsite"));
    cloud.line_ok("backup create db --name first");
    cloud.line_ok(&add(home.path(), "offsite"));
    let entries = |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    for snapshot in entries(&vault).filter(|path| path.is_dir() && path.extension().is_none()) {
        let copy = offsite.join(snapshot.file_name().unwrap());
        fs::create_dir(&copy).unwrap();
        entries(&snapshot).for_each(|it| _ = fs::copy(&it, copy.join(it.file_name().unwrap())).unwrap());
        let _ = fs::remove_file(snapshot.join("disk-0.qcow2"));
    }
    assert_eq!(cloud.line_ok("backup repo sync offsite"), "offsite  1 backup found\n");
    cloud.assert_refused(&[
        ("backup verify first", "missing or damaged"),
        ("backup repo prune vault", "repo repair vault"),
    ]);
    assert_eq!(column(&cloud, "backup repo ls", "corralstate"), json!(["Damaged", "Up"]));
    cloud.line_ok("backup restore first --volume root --as volume");
    cloud.assert_refused(&[("backup repo repair vault", "could not save 1 of its backups, such as first")]);
    assert_eq!(column(&cloud, "backup repo ls", "corralstate"), json!(["Up", "Up"]));
    let repaired = parsed(&cloud, "backup show db");
    assert!(repaired["corralreadback"].is_string() && cloud.line_ok("backup show first").contains("Damaged"));

    fs::remove_dir_all(&vault).unwrap();
    cloud.line_err("backup repo sync vault");
    cloud.line_ok("backup restore first --as db2 --no-start");
}

/// Removes the snapshot with the `files` or the `manifest` of a backup from the simulated repository `vault`.
fn remove_snapshot(home: &Path, backup: &Value, kind: &str) {
    let tags = [format!("backup={}", text(&backup["id"])), format!("kind={kind}")];
    let is_meant = |path: &PathBuf| {
        fs::read_to_string(path.join("snapshot.json")).is_ok_and(|it| tags.iter().all(|tag| it.contains(tag)))
    };
    let mut snapshots = fs::read_dir(home.join("vault")).unwrap().map(|entry| entry.unwrap().path());
    fs::remove_dir_all(snapshots.find(is_meant).unwrap()).unwrap();
}

#[test]
fn lost_files_are_named_and_no_increment_or_restore_relies_on_them() {
    let (home, cloud) = start();
    let good = parsed(&cloud, "backup create db --name good");
    let lost = parsed(&cloud, "backup create db --name lost --full");
    let increment = parsed(&cloud, "backup create db --name increment");
    remove_snapshot(home.path(), &lost, "files");
    cloud.line_ok("backup repo sync vault");
    let shown = cloud.line_ok("backup show increment");
    assert!(
        shown.contains("Damaged") && shown.contains("lost the volume ROOT-db of the backup lost"),
        "{shown}"
    );
    let next = parsed(&cloud, "backup create db --name next");
    assert_eq!(next["type"], "FULL");
    cloud.line_ok("backup rm next");

    cloud.assert_refused(&[("backup repo repair vault", "could not save 2 of")]);
    let repair = parsed(&cloud, "backup show db");
    let error = cloud.line_err("backup restore db --yes");
    let choices: Vec<_> =
        error.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    assert_eq!(choices, [&repair, &increment, &good].map(|it| text(&it["id"])), "{error}");
    cloud.line_ok(&format!("backup restore {} --yes", choices[0]));
    cloud.line_ok("backup create db --name later");
    cloud.line_ok("backup restore db --yes");
}

#[test]
fn repair_replaces_a_lost_manifest() {
    let (home, cloud) = start();
    remove_snapshot(home.path(), &parsed(&cloud, "backup create db --name first"), "manifest");
    assert_eq!(cloud.line_ok("backup repo repair vault"), "vault  repaired\n");
    cloud.line_ok("backup repo sync vault");
    cloud.line_ok("backup restore first --yes");
}

#[test]
fn changed_schedule_keeps_the_omitted_options() {
    let (_home, cloud) = start();
    cloud.line_ok("backup schedule db weekly --on fri --keep all --freeze never --verify monthly --no-boot");
    let rest = "UTC, keeping all, no freeze, verified monthly without booting\n";
    assert_eq!(
        cloud.line_ok("backup schedule db weekly --at 22:30"),
        format!("db  weekly on Friday at 22:30 {rest}  was weekly on Friday at 00:00 {rest}")
    );
    let changed = cloud.line_ok("backup schedule db weekly --verify never --freeze auto --keep 4");
    assert!(changed.starts_with("db  weekly on Friday at 22:30 UTC, keeping 4\n"), "{changed}");
    cloud.assert_refused(&[
        ("backup schedule db daily --keep 0", "a number from 1"),
        ("backup schedule db daily --no-boot", "need --verify"),
        ("backup schedule db daily --timezone Mars/Olympus", "Mars/Olympus"),
        ("backup unschedule db daily", "no such schedule"),
    ]);
    cloud.line_ok("backup schedule db hourly");
    cloud.line_ok("backup unschedule db hourly");
    assert_eq!(column(&cloud, "backup schedules", "intervaltype"), json!(["WEEKLY"]));
    assert!(cloud.line_ok("show db").contains("  weekly on Friday at 22:30 UTC, keeping 4\n"));

    assert!(cloud.line_err("backup repo rm vault").contains("ends the backups of 1 VM; pass --yes"));
    cloud.line_ok("backup repo rm vault --yes");
    assert_eq!(parsed(&cloud, "backup schedules"), json!([]));
}

#[test]
fn backups_belong_to_the_project_or_the_account_of_their_vm() {
    let (home, cloud) = start();
    cloud.line_ok("project add apollo");
    cloud.line_ok("run hello --name db --project apollo");
    cloud.line_ok("backup create db --name shared --project apollo");
    cloud.line_ok("backup schedule db daily --project apollo");
    cloud.line_ok("backup restore db --as copy --project apollo");
    assert_eq!(column(&cloud, "ls --project apollo", "name"), json!(["db", "copy"]));
    assert_eq!(column(&cloud, "backup schedules --project apollo", "virtualmachinename"), json!(["db"]));
    assert_eq!([parsed(&cloud, "backup ls"), parsed(&cloud, "backup schedules")], [json!([]), json!([])]);
    assert_eq!(column(&cloud, "backup ls --all", "project"), json!(["apollo"]));

    cloud.line_ok(&format!("{} --users false", add(home.path(), "archive")));
    let ann = User::admin(&cloud).create_account("ann");
    for (line, is_ok, said) in [
        ("run hello --name web", true, ""),
        ("backup create web", false, "with --repo: "),
        ("backup create web --repo archive", false, "administrator"),
        ("backup create web --repo vault", true, ""),
        ("backup restore shared --as mine", false, "no backup is named"),
        ("backup repo ls", false, "root administrator"),
    ] {
        let output = ann.run(&line.split(' ').collect::<Vec<_>>());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() == is_ok && error.contains(said), "{line}: {error}");
    }
}

#[test]
fn bad_repository_is_refused_without_showing_its_secrets() {
    let (home, cloud) = start();
    let path = home.path().display();
    fs::write(home.path().join("blank"), " \r\n").unwrap();
    let with_password =
        |address: &str| format!("backup repo add x {address} --password-file {path}/password");
    cloud.assert_refused(&[
        (&add(home.path(), "vault"), "already"),
        (&with_password("relative/path"), "absolute path"),
        (
            &with_password(&format!("{path}/missing/parent")),
            "/missing/parent: backup repository x: the directory's parent does not exist",
        ),
        (&format!("backup repo add x {path}/x --password-file {path}/blank"), "holds no password"),
        (&format!("backup repo add x {path}/x --password-file {path}/none"), "/none"),
        ("backup repo sync valt", "available: vault"),
    ]);

    // Both requests are refused before any connection to the address.
    let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];
    for (address, keys, said) in [
        ("s3:http://127.0.0.1:0/bucket", &keys[..1], "AWS_SECRET_ACCESS_KEY is not set"),
        ("s3:http://id:hunter2@127.0.0.1:0/bucket", &keys[..], "address"),
    ] {
        let mut command = corral(&home.path().join("first"));
        command
            .env_remove("AWS_SECRET_ACCESS_KEY")
            .env_remove("AWS_SESSION_TOKEN")
            .envs(keys.iter().copied());
        let output = command.args(with_password(address).split(' ')).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(said) && !error.contains("hunter2"), "{error}");
    }
    assert_eq!(column(&cloud, "backup repo ls", "name"), json!(["vault"]));
    assert!(!cloud.line_ok("backup repo ls --json").contains("horse"));
}
