//! `corral order`, `corral start --resume` and the import of an order, in a simulated cloud.
//!
//! Test tags: slow

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use zabra_testkit::eventually;

use crate::cloud::{Cloud, corral};
use crate::everyday::on_terminal;
use crate::hosts::JoinedCloud;
use crate::user::{User, text};

#[test]
fn order_refuses_cycles_and_foreign_vms_and_follows_renames_and_deletions() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for name in ["db", "app", "proxy"] {
        cloud.line_ok(&format!("run hello --name {name}"));
    }
    assert_eq!(cloud.line_ok("order app --after db --delay 1m"), "app  starts 60 seconds after db\n");
    assert_eq!(cloud.line_ok("order proxy --after db,app"), "proxy  starts after app, db\n");
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    let id = |name| {
        text(&admin.ok("listVirtualMachines", &[("name", name)])["virtualmachine"][0]["id"]).to_owned()
    };
    ada.deploy(&[("name", "hers")]);
    let hers = text(&ada.ok("listVirtualMachines", &[])["virtualmachine"][0]["id"]).to_owned();
    cloud.assert_refused(&[
        ("order db --after app", "cycle: db after app after db"),
        ("order db --after db", "cycle: db after db"),
        (&format!("order db --after {hers}"), "the VM hers has another owner than db"),
        (&format!("api updateVirtualMachine id={hers} corralstartdelay=3601"), "between 0 and 3600"),
    ]);
    let db = id("db");
    let (_, error) =
        ada.call("updateVirtualMachine", &[("id", &hers), ("corralstartafter", &db)]).unwrap_err();
    assert!(error.contains("belongs to another account") && !error.contains("db"), "{error}");

    cloud.line_ok("stop db");
    admin.ok("updateVirtualMachine", &[("id", &db), ("name", "store")]);
    for command in ["show app", "why app"] {
        assert!(cloud.line_ok(command).contains("60 seconds after store"), "{command}");
    }
    let (_, question) = on_terminal(data.path(), "rm store", "n\n");
    assert!(question.contains("store is in the start order of app, proxy"), "{question}");
    let said = String::from_utf8(cloud.run(&["rm", "store"]).stderr).unwrap();
    assert!(said.contains("app, proxy will no longer start after store"), "{said}");
    cloud.line_ok("run hello --name store");
    assert_eq!(cloud.line_ok("order proxy"), "proxy  starts after app\n");
    assert_eq!(cloud.line_ok("order app --clear"), "app  starts at once\n");
    assert_eq!(cloud.line_ok("order").lines().count(), 2);
}

#[test]
fn resume_starts_what_down_has_stopped_and_tells_the_owner_what_a_vm_waits_for() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for name in ["db", "app", "idle"] {
        cloud.line_ok(&format!("run hello --name {name}"));
    }
    let ada = User::admin(&cloud).create_account("ada");
    ada.deploy(&[("name", "hers")]);
    let hers = text(&ada.ok("listVirtualMachines", &[])["virtualmachine"][0]["id"]).to_owned();
    ada.ok("updateVirtualMachine", &[("id", &hers), ("corralstartdelay", "3600")]);
    ada.ok("stopVirtualMachine", &[("id", &hers), ("corralresumable", "true")]);
    cloud.line_ok(&format!("api startVirtualMachine id={hers} corralresume=true"));
    eventually("the owner sees the wait", || {
        String::from_utf8(ada.run(&["why", "hers"]).stdout)
            .unwrap()
            .contains("after its start delay")
            .then_some(())
    });
    ada.ok("updateVirtualMachine", &[("id", &hers), ("corralstartdelay", "0")]);
    cloud.line_ok("order app --after db");
    cloud.line_ok("stop idle");
    let down = cloud.run(&["down", "--all"]);
    assert!(String::from_utf8_lossy(&down.stderr).contains("corral start --resume"), "{down:?}");
    cloud.wait();

    let cloud = Cloud::start(data.path());
    assert!(cloud.line_ok("why db").contains("`corral down` has stopped it"));
    let started = cloud.line_ok("start --resume");
    let names: Vec<_> = started.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!((names, started.matches("Running").count()), (vec!["db", "app", "hers"], 3));
    assert_eq!(cloud.line_ok("start --resume"), "");
}

#[test]
fn repeated_resume_waits_for_the_vms_of_an_interrupted_one() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    let [_, late] = [(&admin, "db"), (&ada, "late")].map(|(user, name)| {
        let id = text(&user.deploy(&[("name", name)])["id"]).to_owned();
        user.ok("stopVirtualMachine", &[("id", &id), ("corralresumable", "true")]);
        id
    });
    cloud.line_ok(&format!("order {late} --delay 1h"));
    admin.call("startVirtualMachine", &[("id", &late), ("corralresume", "true")]).unwrap();
    eventually("it waits", || ada.count("listVirtualMachines state=Starting") == 1);

    let mut resume = corral(data.path()).args(["start", "--resume"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(resume.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().starts_with("db "));
    cloud.line_ok(&format!("order {late} --clear"));
    assert!(lines.next().is_some_and(|line| line.starts_with("late ") && line.contains("Running")));
    assert!(resume.wait().unwrap().success());
}

#[test]
fn down_names_the_host_that_it_waits_for_and_those_that_still_run() {
    let hosts = JoinedCloud::new();
    let (cloud, absent) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    cloud.line_ok("run hello --name web");
    let remote = String::from_utf8(User::admin(&cloud).run(&["down", "--all"]).stderr).unwrap();
    assert!(remote.contains("runs on a host") && !remote.contains("CLOUDSTACK_"), "{remote}");

    assert!(absent.end("TERM"));
    let host = eventually("the host is unreachable", || {
        Some(cloud.api(&["listHosts", &format!("id={}", hosts.id("a"))])["host"][0].take())
            .filter(|it| it["state"] != "Up")
    });
    let name = text(&host["name"]);
    let mut down = corral(&hosts.directory("records"));
    let mut down =
        down.args(["down", "--all"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut notices = BufReader::new(down.stderr.take().unwrap()).lines().map(Result::unwrap);
    let first = notices.next().unwrap();
    let _back = hosts.start("a", "agent");
    let said = String::from_utf8(down.wait_with_output().unwrap().stdout).unwrap();
    assert!(first.contains(name) && first.contains("unreachable, which delays the stop of web"), "{first}");
    assert!(said.ends_with(&format!("Corral on this host. It still runs on {name}.\n")), "{said}");
}

#[test]
fn refused_start_names_the_drained_host_that_has_the_disk() {
    let hosts = JoinedCloud::new();
    let (cloud, _first) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    let ada = User::admin(&cloud).create_account("ada");
    let id = text(&ada.deploy(&[("name", "db")])["id"]).to_owned();
    ada.ok("stopVirtualMachine", &[("id", &id)]);
    let _second = hosts.start("b", "agent");
    cloud.api(&["prepareHostForMaintenance", &format!("id={}", hosts.id("a"))]);
    eventually("the maintenance begins", || cloud.line_ok("hosts").contains("Maintenance"));
    let name = cloud.api(&["listHosts", &format!("id={}", hosts.id("a"))])["host"][0]["name"].take();
    let refusal = |name: &str| {
        format!(
            "no host can accept the VM: 1 host is in maintenance (the VM's disk is on host {name}; an administrator's \
             `corral host return` ends its maintenance), 1 host lacks the VM's local disk"
        )
    };
    cloud.assert_refused(&[(&format!("start {id}"), &refusal(text(&name)))]);
    let said = String::from_utf8(ada.run(&["start", "db"]).stderr).unwrap();
    assert!(said.contains(&refusal("(hidden)")), "{said}");
}

#[test]
fn imports_in_any_sequence_give_the_order_of_proxmox() {
    let vms = [
        ("dns", "onboot: 1\nstartup: 1,up=5"),
        ("db", "onboot: 1\nstartup: order=2,up=30,down=90"),
        ("lab", "startup: order=2,up=99"),
        ("app", "onboot: 1"),
    ];
    for sequence in [[0, 1, 2, 3], [3, 0, 2, 1]] {
        let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let cloud = Cloud::start(data.path());
        fs::write(files.path().join("vm-1-disk-0"), [0; 512]).unwrap();
        for (name, options) in sequence.map(|index| vms[index]) {
            let file = files.path().join("1.conf");
            fs::write(&file, format!("name: {name}\nmemory: 128\nsata0: local:vm-1-disk-0\n{options}\n"))
                .unwrap();
            let report = cloud.run_ok(&["import", file.to_str().unwrap()]);
            assert_eq!(report.contains("option startup"), name == "db", "{report}");
            assert!(report.contains("start order") && !report.contains("option onboot"), "{report}");
        }
        assert_eq!(
            vms.map(|(name, _)| cloud.line_ok(&format!("order {name}"))).concat(),
            "dns  starts at once\ndb  starts 5 seconds after dns\nlab  starts 5 seconds after dns\napp  starts 30 seconds after db\n"
        );
    }
}

#[test]
fn disabled_account_keeps_its_interrupted_vms_off() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    ada.ok("stopVirtualMachine", &[("id", text(&ada.deploy(&[])["id"])), ("corralresumable", "true")]);
    let marked = || admin.count("listVirtualMachines listall=true corralresumable=true");
    assert_eq!(marked(), 1);
    cloud.line_ok("account disable ada");
    eventually("the VM loses its mark", || marked() == 0);
    assert_eq!(cloud.line_ok("start --resume"), "");
}
