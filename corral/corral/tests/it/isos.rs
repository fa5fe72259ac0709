//! ISOs and CD drives in a simulated cloud.

use std::path::Path;

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::clients::play;
use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::{User, text};

/// Writes a dummy file, which is enough for simulated VMs, and returns its path.
fn dummy_file(data: &Path) -> String {
    let file = data.join("installer.iso");
    std::fs::write(&file, "anything").unwrap();
    file.display().to_string()
}

impl User {
    /// Registers an ISO, waits until it is ready, and returns its ID.
    pub(crate) fn register_iso(&self, data: &Path, parameters: &str) -> String {
        let iso =
            id(&self.send(&format!("registerIso url=file://{} {parameters}", dummy_file(data)))["iso"][0]);
        let ready = format!("listIsos isofilter=all isready=true id={iso}");
        eventually("the ISO is ready", || self.send(&ready).get("iso").map(drop));
        iso
    }

    fn iso_names(&self, filters: &str) -> Vec<String> {
        let listed = self.send(&format!("listIsos {filters}"));
        listed["iso"].as_array().into_iter().flatten().map(|iso| text(&iso["name"]).to_owned()).collect()
    }
}

#[test]
fn command_line_installs_a_vm_from_an_iso_and_changes_its_discs() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let (admin, file) = (User::admin(&cloud), dummy_file(data.path()));
    for name in ["installer", "drivers"] {
        cloud.run_ok(&["iso", "add", name, &file]);
    }
    assert!(cloud.run_err(&["iso", "add", "drivers", &file]).contains("already exists"));
    assert!(
        cloud.run_err(&["iso", "add", "wrong", &file, "--checksum", &"0".repeat(64)]).contains("checksum")
    );
    assert_eq!(admin.iso_names("isofilter=all"), ["installer", "drivers"]);
    assert!(
        cloud.line_ok("iso ls").contains("installer") && !cloud.line_ok("image ls").contains("installer")
    );

    cloud.line_ok("run --iso installer --name web --size tiny --disk 7G --uefi");
    let shown = |fields: &[&str]| -> Value {
        let listed = admin.send("listVirtualMachines name=web");
        fields.iter().map(|field| listed["virtualmachine"][0][field].clone()).collect()
    };
    assert_eq!(shown(&["templatename", "isoname", "boottype"]), json!(["installer", "installer", "Uefi"]));
    assert_eq!(admin.send("listVolumes")["volume"][0]["size"], 7_u64 << 30);
    assert!(cloud.line_err("iso rm installer").contains("attached to the VM web"));

    let drives = ["isoname", "corralsecondisoname", "corralbootfirst"];
    cloud.line_ok("iso attach drivers web --drive 2");
    cloud.line_ok("iso attach installer web --boot");
    cloud.line_ok("stop web");
    assert_eq!(shown(&drives), json!(["installer", "drivers", true]));
    assert!(
        cloud.line_err("iso attach drivers web --drive 2 --boot").contains("only from its first CD drive")
    );
    cloud.line_ok("iso detach web");
    assert!(cloud.line_err("iso detach web").contains("has no ISO in its first CD drive; add --drive 2"));
    assert!(cloud.line_ok("show web").contains("iso in drive 2"));
    assert!(cloud.line_err("run drivers").contains("corral run --iso drivers"));
    cloud.line_ok("iso rm installer");
    cloud.line_ok("start web");
    assert_eq!(shown(&drives), json!([null, "drivers", null]));
    assert_eq!(shown(&["templatename", "state"]), json!(["installer", "Running"]));
    for (kind, count) in [("ISO.ATTACH", 2), ("ISO.DETACH", 1), ("ISO.CREATE", 3), ("ISO.DELETE", 2)] {
        assert_eq!(admin.send(&format!("listEvents type={kind}"))["count"], count, "{kind}");
    }
}

#[test]
fn disk_offering_describes_the_empty_root_volume_of_a_vm_from_an_iso() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let iso = admin.register_iso(data.path(), "name=installer");
    let offering = id(&admin.send("createDiskOffering name=any customized=true")["diskoffering"]);
    let vm = admin.deploy(&[("templateid", &iso), ("diskofferingid", &offering), ("size", "3")]);
    assert_eq!([&vm["templateid"], &vm["isoid"], &vm["diskofferingid"]], [&iso, &iso, &offering]);
    let sizes = || -> Vec<_> {
        let listed = admin.send("listVolumes");
        listed["volume"].as_array().unwrap().iter().map(|it| it["size"].as_u64().unwrap() >> 30).collect()
    };
    assert_eq!(sizes(), [3]);
    admin.send(&format!("restoreVirtualMachine virtualmachineid={} rootdisksize=4", id(&vm)));
    assert_eq!(sizes(), [4]);

    let other = id(&admin.deploy(&[]));
    for filter in ["isoid", "templateid"] {
        assert_eq!(admin.send(&format!("listVirtualMachines {filter}={iso}"))["count"], 1);
    }
    let restore = format!("restoreVirtualMachine virtualmachineid={other} templateid={iso}");
    admin.refused(&restore, 431, "cannot be restored from an ISO");
    assert_eq!(admin.send(&format!("updateIso id={iso} bootable=false"))["iso"]["bootable"], false);
    let [zone, size, _] = admin.tiny_vm().map(|(name, id)| format!("{name}={id}"));
    admin.refused(
        &format!("deployVirtualMachine {zone} {size} templateid={iso}"),
        431,
        "not marked as bootable",
    );
}

#[test]
fn commands_for_templates_and_for_isos_do_not_find_the_other_kind() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (iso, vm) = (admin.register_iso(data.path(), "name=installer"), admin.deploy(&[]));
    let (template, vm) = (text(&vm["templateid"]), id(&vm));
    for line in [
        format!("deleteTemplate id={iso}"),
        format!("updateTemplate id={iso} name=a"),
        format!("createTags resourcetype=Template resourceids={iso} tags[0].a=b"),
        format!("deleteIso id={template}"),
        format!("updateIsoPermissions id={template} ispublic=false"),
        format!("attachIso id={template} virtualmachineid={vm}"),
    ] {
        admin.refused(&line, 431, "");
    }
    assert_eq!(admin.send(&format!("listTemplates templatefilter=all id={iso}")), json!({}));
    admin.send(&format!("createTags resourcetype=ISO resourceids={iso} tags[0].a=b"));
    assert_eq!(admin.send("listTags")["tag"][0]["resourcetype"], "ISO");
    assert_eq!(admin.iso_names("isofilter=all"), ["installer"]);
}

#[test]
fn other_accounts_use_only_public_isos_and_keep_them_from_being_deleted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (ada, bob) = (admin.create_account("ada"), admin.create_account("bob"));
    let account = ada.send("listAccounts")["account"][0].clone();
    let owner = format!("account=ada domainid={}", text(&account["domainid"]));
    let iso = admin.register_iso(data.path(), &format!("name=secret {owner}"));
    assert_eq!(ada.iso_names("isofilter=self"), ["secret"]);
    assert!(bob.iso_names(&format!("isofilter=executable id={iso}")).is_empty());
    bob.refused(
        &format!("registerIso name=a url=file://{}", dummy_file(data.path())),
        531,
        "root administrators",
    );

    let vm = id(&bob.deploy(&[]));
    let attach = format!("attachIso id={iso} virtualmachineid={vm}");
    let [zone, size, _] = bob.tiny_vm().map(|(name, id)| format!("{name}={id}"));
    bob.refused(&format!("deployVirtualMachine {zone} {size} templateid={iso}"), 531, "");
    for user in [&bob, &ada] {
        user.refused(&attach, 531, "");
    }
    admin.send(&format!("updateIsoPermissions id={iso} ispublic=true"));
    assert!(
        String::from_utf8_lossy(&bob.run(&["iso", "attach", "secret", &vm]).stderr).contains("use its ID")
    );
    assert_eq!(bob.send(&attach)["virtualmachine"]["isoname"], "secret");
    bob.refused(&format!("deleteIso id={iso}"), 531, "");
    ada.refused(&format!("detachIso virtualmachineid={vm}"), 531, "");
    ada.refused(&format!("deleteIso id={iso}"), 431, "a VM of another account");

    let removal = format!("deleteAccount id={} cleanup=true", id(&account));
    admin.refused(&removal, 431, "has the ISO secret attached");
    bob.send(&format!("detachIso virtualmachineid={vm}"));
    admin.send(&removal);
    assert!(admin.iso_names("isofilter=all").is_empty());
}

#[test]
fn iso_of_a_project_counts_against_its_limit_of_templates() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (project, file) = (admin.create_project("name=shop"), dummy_file(data.path()));
    admin.send(&format!("updateResourceLimit projectid={project} resourcetype=4 max=1"));
    cloud.run_ok(&["iso", "add", "one", &file, "--project", "shop"]);
    assert!(cloud.run_err(&["iso", "add", "two", &file, "--project", "shop"]).contains("templates"));
    assert_eq!(admin.iso_names(&format!("projectid={project}")), ["one"]);
    let iso = id(&admin.send(&format!("listIsos projectid={project}"))["iso"][0]);
    let outsider = id(&admin.deploy(&[]));
    admin.refused(&format!("attachIso id={iso} virtualmachineid={outsider}"), 531, "the private ISO one");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn running_the_ansible_iso_playbook_a_second_time_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for (wanted, changes) in [("present", 3), ("present", 0), ("changed", 1), ("absent", 2)] {
        let output = play(&cloud, data.path(), "iso.yml", &format!("wanted={wanted}"));
        assert!(
            output.contains(&format!("changed={changes} ")) && output.contains("failed=0"),
            "{wanted}: {output}"
        );
    }
}

// Test tags: slow
#[test]
fn vm_that_starts_without_its_iso_says_so_until_the_iso_is_attached_again() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let iso = User::admin(&cloud).register_iso(data.path(), "name=tools");
    for line in ["run hello --name web", "iso attach tools web", "stop web"] {
        cloud.line_ok(line);
    }
    // A simulated host can copy any ISO, unless it cannot create the temporary file.
    let [file, obstacle] = ["iso", "next"].map(|it| data.path().join(format!("images/{iso}.{it}")));
    std::fs::remove_file(file).unwrap();
    std::fs::create_dir(&obstacle).unwrap();
    cloud.line_ok("start web");
    let is_told = |line| cloud.line_ok(line).contains("is empty, because no host could provide tools");
    eventually("the owner and the administrator are told", || is_told("why web") && is_told("alerts"));
    std::fs::remove_dir(obstacle).unwrap();
    cloud.line_ok("iso detach web");
    cloud.line_ok("iso attach tools web");
    eventually("the drive has its ISO", || !is_told("why web"));
}
