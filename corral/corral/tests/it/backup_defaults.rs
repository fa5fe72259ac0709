//! The backup schedules for all VMs, on simulated clouds.
//!
//! Test tags: slow

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cloud::Cloud;
use crate::everyday::on_terminal;
use crate::networks::id;
use crate::user::User;

/// Starts a cloud with the repository `vault`, which is added with `options`.
fn start(options: &str) -> (TempDir, Cloud) {
    let home = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(&home.path().join("data"));
    fs::write(home.path().join("password"), "correct horse\n").unwrap();
    let line = format!("backup repo add vault {0}/vault --password-file {0}/password", home.path().display());
    cloud.line_ok(format!("{line} {options}").trim_end());
    (home, cloud)
}

fn backups_of(user: &User, vm: &str) -> Value {
    user.send(&format!("listVirtualMachines id={vm} corralbackups=true"))["virtualmachine"][0]["corralbackups"]
        .clone()
}

/// Returns the scopes of the default schedules that apply to a VM.
fn scopes(user: &User, vm: &str) -> Value {
    let rows = user.send(&format!("listDefaultBackupSchedules virtualmachineid={vm}"));
    rows["defaultbackupschedule"].as_array().into_iter().flatten().map(|it| it["scope"].clone()).collect()
}

#[test]
fn commands_set_a_schedule_for_all_and_show_which_vms_it_covers() {
    let (home, cloud) = start("");
    let screen = |line| on_terminal(&home.path().join("data"), line, "").1;
    assert!(screen("run hello --name db").contains("No schedule backs up db."));
    assert_eq!(
        cloud.line_ok("backup default set monthly --at 03:00 --on 28 --keep 14 --spread 4h"),
        "all VMs of the cloud: monthly on day 28 at 03:00 UTC, keeping 14, spread over 240 min\n"
    );
    let changed = cloud.line_ok("backup default set monthly --verify monthly");
    assert!(
        changed.contains("03:00 UTC, keeping 14, verified monthly, spread over 240 min\n  was"),
        "{changed}"
    );
    assert!(!screen("run hello --name web").contains("No schedule"));
    assert!(cloud.line_ok("show web").contains("all VMs of the cloud: monthly"));
    assert_eq!(User::admin(&cloud).count("listBackupSchedule listall=true"), 0);

    cloud.line_ok("backup create db");
    let listed = screen("ls");
    let row = |name| listed.lines().find(|line| line.starts_with(name)).unwrap().trim_end();
    assert!(row("db").ends_with(" UTC") && row("web").ends_with(" none"), "{listed}");
    assert!(!cloud.line_ok("ls").contains("backup"), "a pipe keeps the released columns");

    cloud.line_ok("backup opt-out db");
    let shown = cloud.line_ok("show db");
    assert!(shown.contains("opted out") && !shown.contains("all VMs"), "{shown}");
    cloud.line_ok("backup opt-in db");
    cloud.line_ok("backup default set monthly --account admin");
    assert!(cloud.line_ok("show db").contains("all VMs of account admin: monthly on day 1"));
    cloud.line_ok("project create shop");
    assert!(cloud.line_ok("--project shop backup default set weekly").starts_with("all VMs of project shop"));
    assert_eq!(cloud.line_ok("backup default ls").lines().count(), 4);
    cloud.assert_refused(&[
        ("backup default set hourly --spread 1h", "at most 59 minutes"),
        ("backup default rm weekly", "for the cloud. To remove the weekly schedule of project:shop, pass"),
        ("backup default rm daily", "no such default schedule for the cloud; see"),
        ("backup unschedule db", "corral backup opt-out"),
    ]);
    cloud.line_ok("backup default rm monthly --account admin");
    assert!(cloud.line_ok("show db").contains("all VMs of the cloud"));
    cloud.line_ok("backup default rm monthly");
    assert!(!cloud.line_ok("show db").contains("all VMs"));
    assert_eq!(cloud.line_ok("backup ls").lines().count(), 2);
}

#[test]
fn only_root_administrators_escape_a_schedule_whose_offering_is_reserved() {
    let (_home, cloud) = start("--users false");
    let admin = User::admin(&cloud);
    let (ada, bob) = (admin.create_account("ada"), admin.create_account("bob"));
    let vm = id(&ada.deploy(&[("name", "db")]));
    let reserved = admin.send("listBackupOfferings")["backupoffering"][0].clone();
    let line = format!(
        "importBackupOffering name=open description=a externalid={}",
        crate::user::text(&reserved["externalid"])
    );
    let open = id(&admin.send(&format!("{line} allowuserdrivenbackups=true"))["backupoffering"]);
    let monthly = "intervaltype=monthly schedule=0:0:1 timezone=UTC";
    let create = |offering: &str, more: &str| {
        format!("createDefaultBackupSchedule backupofferingid={offering} {monthly} {more}")
            .trim_end()
            .to_owned()
    };
    let opt_out = format!("disableDefaultBackups virtualmachineid={vm}");
    assert_eq!(backups_of(&ada, &vm), json!({ "scheduled": false, "overdue": false, "optedout": false }));

    let of_cloud = id(&admin.send(&create(&id(&reserved), "cloud=true"))["defaultbackupschedule"]);
    assert_eq!((scopes(&ada, &vm), &backups_of(&ada, &vm)["scheduled"]), (json!(["Cloud"]), &json!(true)));
    ada.send(&format!("assignVirtualMachineToBackupOffering virtualmachineid={vm} backupofferingid={open}"));
    for line in [
        &create(&open, "cloud=true"),
        &create(&open, ""),
        &create(&id(&reserved), "").replace("monthly", "weekly"),
        &format!("createBackupSchedule virtualmachineid={vm} {monthly}"),
        &format!("deleteDefaultBackupSchedule id={of_cloud}"),
        &opt_out,
    ] {
        ada.refused(line, 531, "only root administrators");
    }
    admin.refused(&format!("deleteBackupOffering id={}", id(&reserved)), 431, "default backup schedule");
    admin.refused(&create(&open, "cloud=true account=ada"), 431, "excludes account");

    let said = String::from_utf8(ada.run(&["backup", "default", "rm", "monthly"]).stderr).unwrap();
    assert!(
        said.contains("for your account. The monthly schedule of the cloud is removed only by"),
        "{said}"
    );

    admin.send(&create(&open, "cloud=true"));
    let set = ada.run(&["backup", "default", "set", "monthly", "--repo", "open"]);
    assert!(set.stdout.starts_with(b"all VMs of account ada"), "{set:?}");
    assert_eq!(scopes(&ada, &vm), json!(["Account"]));
    assert_eq!([&ada, &bob].map(|it| it.count("listDefaultBackupSchedules listall=true")), [2, 1]);
    bob.refused(&opt_out, 531, "another account");
    ada.send(&opt_out);
    assert_eq!((scopes(&ada, &vm), &backups_of(&ada, &vm)["optedout"]), (json!([]), &json!(true)));
}

#[test]
fn administrator_is_told_how_to_list_the_orders_and_schedules_of_others() {
    let (_home, cloud) = start("");
    let admin = User::admin(&cloud);
    let (ada, bob) = (admin.create_account("ada"), admin.create_account("bob"));
    let vm = id(&ada.deploy(&[("name", "db")]));
    for (list, change) in [
        (&["order"][..], format!("order {vm} --delay 5s")),
        (&["backup", "schedules"], format!("backup schedule {vm} monthly")),
    ] {
        let notices = |user: &User| String::from_utf8(user.run(list).stderr).unwrap();
        assert_eq!(notices(&admin), "");
        cloud.line_ok(&change);
        let all = format!("{} --all", list.join(" "));
        assert!(notices(&admin).contains(&format!("`corral {all}`")), "{all}");
        assert!(cloud.line_ok(&all).contains(&vm), "{all}");
        assert_eq!([notices(&ada), notices(&bob)], ["", ""]);
    }
}
