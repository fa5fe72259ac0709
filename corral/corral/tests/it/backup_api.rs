//! Tests of the API's commands for backups, on simulated clouds.
//!
//! Test tags: slow

use std::path::Path;

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::KEY;
use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::{User, text};

const PASSWORD: &str = "correct-horse-battery";

impl User {
    /// Adds the repository `vault` in `directory`, and returns its ID.
    fn add_repository(&self, directory: &Path, more: &str) -> String {
        let address = directory.join("vault").display().to_string();
        let line =
            format!("addBackupRepository name=vault address={address} corralpassword={PASSWORD} {more}");
        id(&self.send(&line)["backuprepository"])
    }

    /// Adds a repository in `directory` and an offering for it. Returns their IDs.
    pub(crate) fn add_backup_offering(&self, directory: &Path) -> (String, String) {
        let repository = self.add_repository(directory, "");
        let line = format!("importBackupOffering name=gold description=a externalid={repository}");
        let offering = id(&self.send(&format!("{line} allowuserdrivenbackups=true"))["backupoffering"]);
        (repository, offering)
    }

    /// Assigns a VM to an offering, takes a backup, and returns it.
    pub(crate) fn back_up(&self, vm: &str, offering: &str) -> Value {
        self.send(&format!(
            "assignVirtualMachineToBackupOffering virtualmachineid={vm} backupofferingid={offering}"
        ));
        assert_eq!(self.send(&format!("createBackup virtualmachineid={vm}")), json!({ "success": true }));
        let mut listed = self.send(&format!("listBackups virtualmachineid={vm}"));
        listed["backup"].as_array_mut().unwrap().pop().unwrap()
    }

    /// Attaches a new data volume of 2 GiB to a VM.
    fn add_data_volume(&self, vm: &str) -> String {
        let offerings = self.send("listDiskOfferings");
        let custom =
            offerings["diskoffering"].as_array().unwrap().iter().find(|it| it["iscustomized"] == true);
        let offering = id(custom.unwrap());
        id(&self
            .send(&format!("createVolume name=data size=2 diskofferingid={offering} virtualmachineid={vm}"))
            ["volume"])
    }
}

fn start_cloud() -> (Cloud, User, tempfile::TempDir) {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    (cloud, admin, data)
}

fn fields<const N: usize>(object: &Value, names: [&str; N]) -> Value {
    names.iter().map(|name| object[name].clone()).collect()
}

fn files_contain(directory: &Path, secret: &str) -> bool {
    std::fs::read_dir(directory).unwrap().flatten().map(|entry| entry.path()).any(|path| {
        let has_secret = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(secret);
        if path.is_dir() {
            files_contain(&path, secret)
        } else {
            path.is_file() && std::fs::read(path).is_ok_and(has_secret)
        }
    })
}

#[test]
fn backup_is_taken_tested_restored_and_deleted() {
    let ((_cloud, admin, _data), outside) = (start_cloud(), tempfile::tempdir().unwrap());
    let (repository, offering) = admin.add_backup_offering(outside.path());
    let vm = id(&admin.deploy(&[("name", "db")]));
    let data = admin.add_data_volume(&vm);
    admin.refused(&format!("createBackup virtualmachineid={vm}"), 431, "db has no backup offering");
    let backup = admin.back_up(&vm, &offering);
    assert_eq!(
        fields(&backup, ["status", "type", "virtualmachinename", "backupofferingname", "intervaltype"]),
        json!(["BackedUp", "FULL", "db", "gold", "MANUAL"])
    );
    let root = id(&admin.send("listVolumes type=ROOT")["volume"][0]);
    let volumes: Value = serde_json::from_str(text(&backup["volumes"])).unwrap();
    assert_eq!(
        json!([volumes[0]["uuid"], volumes[1]["uuid"], volumes[1]["size"]]),
        json!([root, data, 2_u64 << 30])
    );
    let listed = admin.send(&format!("listVirtualMachines backupofferingid={offering}"));
    assert_eq!(listed["virtualmachine"][0]["backupofferingname"], "gold");

    let backup = id(&backup);
    admin.refused(&format!("verifyBackup id={backup} boot=false boottext=login"), 431, "need boot=true");
    assert_eq!(
        admin.send(&format!("verifyBackup id={backup} boot=false"))["backup"]["corralverification"],
        "Passed"
    );
    let restore = format!("restoreVolumeFromBackupAndAttachToVM backupid={backup} virtualmachineid={vm}");
    admin.refused(&format!("{restore} volumeid={vm}"), 431, "has no volume");
    let restored = admin.send(&format!("{restore} volumeid={data}"));
    assert_eq!(restored["success"], true);
    assert_eq!(
        fields(&restored["volume"], ["name", "size", "vmname"]),
        json!(["data-restored", 2_u64 << 30, "db"])
    );
    admin.refused(&format!("restoreBackup id={backup}"), 431, "stop");
    admin.send(&format!("stopVirtualMachine id={vm}"));
    assert_eq!(admin.send(&format!("restoreBackup id={backup}")), json!({ "success": true }));
    for kind in ["BACKUP.CREATE", "BACKUP.RESTORE", "BACKUP.RESTORE.VOLUME.TO.VM", "BACKUP.VERIFY"] {
        assert!(admin.count(&format!("listEvents type={kind}")) > 0, "{kind}");
    }
    for kind in ["BACKUP.CREATE", "BACKUP.RESTORE", "BACKUP.VERIFY"] {
        let events = format!("listEvents type={kind} resourceid={vm}");
        assert_eq!(
            [admin.count(&events), admin.count(&format!("{events} resourcetype=VirtualMachine"))],
            [1, 0],
            "{kind}"
        );
    }

    admin.refused(&format!("deleteBackupRepository id={repository}"), 431, "offering");
    admin.refused(&format!("deleteBackupOffering id={offering}"), 431, "the VM db is assigned");
    let remove = format!("removeVirtualMachineFromBackupOffering virtualmachineid={vm}");
    admin.refused(&format!("{remove} forced=true"), 431, "does not delete the backups");
    admin.send(&remove);
    admin.send(&format!("deleteBackup id={backup}"));
    assert_eq!(admin.count("listBackups"), 0);
    admin.send(&format!("deleteBackupRepository id={repository} corralforced=true"));
    assert_eq!([admin.count("listBackupRepositories"), admin.count("listBackupOfferings")], [0, 0]);
    assert!(std::fs::read_dir(outside.path().join("vault")).unwrap().count() > 0);
}

#[test]
fn empty_cloud_creates_vms_from_the_repository_of_another() {
    let ((first, admin, _data), outside) = (start_cloud(), tempfile::tempdir().unwrap());
    let (_, offering) = admin.add_backup_offering(outside.path());
    let odd = "createServiceOffering name=odd cpunumber=2 cpuspeed=600 memory=96";
    let (odd, ada) = (id(&admin.send(odd)["serviceoffering"]), admin.create_account("ada"));
    ada.ok("registerSSHKeyPair", &[("name", "laptop"), ("publickey", KEY)]);
    ada.send("createSecurityGroup name=web");
    let networks = format!(
        "{},{}",
        ada.create_network("name=app"),
        id(&ada.send("listNetworks type=shared")["network"][0])
    );
    let template =
        id(&admin.register(outside.path(), "debian", &[("corralloginuser", "debian"), ("ispublic", "true")]));
    let vm = id(&ada.deploy(&[
        ("templateid", &template),
        ("name", "db"),
        ("serviceofferingid", &odd),
        ("networkids", &networks),
        ("ipaddress", "10.1.1.77"),
        ("securitygroupnames", "web"),
        ("keypair", "laptop"),
        ("boottype", "UEFI"),
        ("userdata", "IyEvYmluL3No"),
    ]));
    ada.send(&format!("createTags resourceids={vm} resourcetype=UserVm tags[0].tier=data"));
    ada.add_data_volume(&vm);
    let backup = id(&ada.back_up(&vm, &offering));
    let plain = id(&admin.back_up(&id(&admin.deploy(&[("name", "web")])), &offering));
    drop(first);

    let (_cloud, admin, _data) = start_cloud();
    let namesake = admin.create_account("ada");
    let repository = admin.add_repository(outside.path(), "corralreadonly=true");
    assert_eq!(
        [admin.count("listBackups keyword=BackedUp"), namesake.count("listBackups listall=true")],
        [2, 0]
    );
    let first = |line| id(&admin.send(line)["backup"][0]);
    assert_eq!([first("listBackups"), first("listBackups corralnewestfirst=true")], [&*backup, &*plain]);
    let import = format!(
        "importBackupOffering name=a description=a allowuserdrivenbackups=true externalid={repository}"
    );
    admin.refused(&import, 431, "read-only");
    admin.refused(&format!("restoreBackup id={plain}"), 431, "createVMFromBackup");
    let web = &admin.send(&format!("createVMFromBackup backupid={plain}"))["virtualmachine"];
    assert_eq!(fields(web, ["name", "state", "serviceofferingname"]), json!(["web", "Running", "tiny"]));
    admin.refused(&format!("createVMFromBackup backupid={plain}"), 431, "pass another name");
    admin.refused(&format!("restoreVirtualMachine virtualmachineid={}", id(web)), 431, "has no template");

    let create = format!("createVMFromBackup backupid={backup}");
    namesake.refused(&create, 531, "another account");
    admin.refused(&create, 431, "no network named app");
    admin.refused(&format!("{create} corraldefaultnetwork=true"), 431, "no security group named web");
    let open =
        admin.send(&format!("{create} corraldefaultnetwork=true corralnosecuritygroups=true startvm=false"));
    assert_eq!(open["virtualmachine"]["nic"].as_array().unwrap().len(), 1);
    namesake.create_network("name=app");
    namesake.send("createSecurityGroup name=web");
    // The shared network's saved address must be free.
    for vm in [web, &open["virtualmachine"]] {
        admin.send(&format!("destroyVirtualMachine id={} expunge=true", id(vm)));
    }
    let db = &admin.send(&format!("{create} account=ada preserveip=true"))["virtualmachine"];
    assert_eq!(
        fields(
            db,
            [
                "name",
                "state",
                "account",
                "cpunumber",
                "cpuspeed",
                "memory",
                "boottype",
                "keypair",
                "ipaddress"
            ]
        ),
        json!(["db", "Running", "ada", 2, 600, 96, "Uefi", "laptop", "10.1.1.77"])
    );
    assert!(db["corralloginuser"] == "debian" && db["corralhostkey"].is_string(), "{db}");
    assert_eq!(json!([db["securitygroup"][0]["name"], db["tags"][0]["value"]]), json!(["web", "data"]));
    let volume =
        &namesake.send(&format!("listVolumes virtualmachineid={} type=DATADISK", id(db)))["volume"][0];
    assert_eq!(fields(volume, ["name", "size"]), json!(["data", 2_u64 << 30]));
    let shown = namesake.send(&format!("getVirtualMachineUserData virtualmachineid={}", id(db)));
    assert!(!shown.to_string().contains("IyEvYmluL3No"), "{shown}");
}

#[test]
fn accounts_use_only_their_own_backups_within_their_quotas() {
    let ((_cloud, admin, _data), outside) = (start_cloud(), tempfile::tempdir().unwrap());
    let (repository, offering) = admin.add_backup_offering(outside.path());
    let [ada, eve] = ["ada", "eve"].map(|name| admin.create_account(name));
    let project = admin.create_project("name=shop account=ada");
    let [vm, other] = [&ada, &eve].map(|user| id(&user.deploy(&[("startvm", "true")])));
    let shared = id(&ada.deploy(&[("projectid", &project)]));
    let backup = ada.back_up(&vm, &offering);
    let (backup, volume) = (id(&backup), id(&backup["corralvolumes"][0]));
    let times = "intervaltype=monthly schedule=0:0:1 timezone=UTC";
    let schedule =
        id(&ada.send(&format!("createBackupSchedule virtualmachineid={vm} {times}"))["backupschedule"]);
    let restore = format!("restoreVolumeFromBackupAndAttachToVM backupid={backup} volumeid={volume}");
    let create = format!("createVMFromBackup backupid={backup} name=copy");

    for line in
        ["listBackups listall=true", &format!("listBackups id={backup}"), "listBackupSchedule listall=true"]
    {
        assert_eq!([&ada, &eve, &admin].map(|user| user.count(line)), [1, 0, 1], "{line}");
    }
    for line in [
        &format!("createBackup virtualmachineid={vm}"),
        &format!("verifyBackup id={backup}"),
        &format!("restoreBackup id={backup}"),
        &format!("deleteBackup id={backup}"),
        &format!("{restore} virtualmachineid={other}"),
        &create,
        &format!("createBackupSchedule virtualmachineid={vm} {times}"),
        &format!("deleteBackupSchedule id={schedule}"),
        &format!("assignVirtualMachineToBackupOffering virtualmachineid={vm} backupofferingid={offering}"),
        &format!("removeVirtualMachineFromBackupOffering virtualmachineid={vm}"),
    ] {
        eve.refused(line, 531, "another account");
    }
    ada.refused(&format!("{restore} virtualmachineid={other}"), 531, "another account");
    for (user, line) in [
        (&ada, format!("{restore} virtualmachineid={shared}")),
        (&ada, format!("{create} projectid={project}")),
        (&admin, format!("{restore} virtualmachineid={other}")),
        (&admin, format!("{create} account=eve")),
    ] {
        user.refused(&line, 531, "only into the account or project that owns it");
    }
    let acme = id(&admin.send("createDomain name=acme")["domain"]);
    let manager = admin.create_account_with("manager", &format!("domainid={acme} accounttype=2"));
    manager.refused(&create, 531, "another account");
    assert_eq!(manager.count("listBackups listall=true"), 0);
    let of_project = id(&ada.back_up(&shared, &offering));
    eve.refused(&format!("createVMFromBackup backupid={of_project} name=a"), 531, "not a member");
    let copy = ada.send(&format!("createVMFromBackup backupid={of_project} name=a startvm=false"));
    assert_eq!(copy["virtualmachine"]["projectid"], json!(project));
    for verb in ["add", "update", "delete", "sync", "prune", "check", "repair", "saveStateTo"] {
        ada.refused(&format!("{verb}BackupRepository id={repository}"), 432, "not available");
    }
    ada.refused("listBackupRepositories listall=true", 432, "not available");

    for (kind, max, line) in
        [(12, 1, &format!("createBackup virtualmachineid={vm}")), (0, 1, &create), (2, 1, &restore)]
    {
        admin.send(&format!("updateResourceLimit account=ada resourcetype={kind} max={max}"));
        ada.refused(line, 535, "would exceed its quota");
    }
    admin.send(&format!("updateBackupOffering id={offering} allowuserdrivenbackups=false"));
    for line in [
        format!("createBackup virtualmachineid={vm}"),
        format!("verifyBackup id={backup}"),
        format!("updateBackupSchedule virtualmachineid={vm} {times}"),
        format!("deleteBackupSchedule id={schedule}"),
        format!("removeVirtualMachineFromBackupOffering virtualmachineid={vm}"),
    ] {
        ada.refused(&line, 531, "only root administrators");
    }

    let save =
        format!("updateBackupSchedule virtualmachineid={vm} {times} maxbackups=3 corralboottext=ready");
    admin.refused(&save, 431, "need corralverify");
    admin.send(&format!("{save} corralverify=weekly quiescevm=true"));
    let saved = eventually("the schedule has a time", || {
        Some(ada.send("listBackupSchedule")["backupschedule"][0].clone())
            .filter(|it| it["corralnext"].is_string())
    });
    assert_eq!(
        fields(&saved, ["id", "schedule", "maxbackups", "quiescevm", "corralverify", "corralboottext"]),
        json!([schedule, "00:00:1", 3, true, "WEEKLY", "ready"])
    );
    admin.send(&format!("deleteBackupSchedule virtualmachineid={vm}"));
    assert_eq!(ada.count("listBackupSchedule"), 0);
}

#[test]
fn repository_credentials_are_checked_and_never_shown_or_stored_in_plain_text() {
    let ((_cloud, admin, data), outside) = (start_cloud(), tempfile::tempdir().unwrap());
    let repository = admin.add_repository(outside.path(), "type=dir");
    let (add, place) =
        (format!("addBackupRepository name=b corralpassword={PASSWORD}"), outside.path().display());
    for (parameters, reason) in [
        ("address=rclone:remote:".into(), "absolute path"),
        (format!("address=s3:http://key:{PASSWORD}@127.0.0.1:1/bucket"), "must not contain credentials"),
        ("address=s3:http://127.0.0.1:1/bucket corralaccesskey=a".into(), "needs both"),
        (format!("address={place}/b corralsecretkey={PASSWORD}"), "only to S3"),
        (format!("address={place}/b type=nfs"), "mounts no file system"),
        (format!("address={place}//vault/"), "already been added as vault"),
    ] {
        admin.refused(&format!("{add} {parameters}"), 431, reason);
    }

    let wrong = format!("{PASSWORD}-staple");
    let (_, error) =
        admin.call("updateBackupRepository", &[("id", &repository), ("corralpassword", &wrong)]).unwrap_err();
    assert!(error.contains("the earlier settings stay in effect") && !error.contains(PASSWORD), "{error}");
    assert_eq!(
        admin.send(&format!("syncBackupRepository id={repository}"))["backuprepository"]["corralstate"],
        "Up"
    );
    let saved = admin.send(&format!("saveStateToBackupRepository id={repository}"));
    assert!(saved["backuprepository"]["corralstatesaved"].is_string(), "{saved}");

    zabra_system::file::rename(outside.path().join("vault"), outside.path().join("moved")).unwrap();
    let moved =
        admin.send(&format!("updateBackupRepository id={repository} address={place}/moved name=moved"));
    assert_eq!(fields(&moved["backuprepository"], ["name", "corralstate"]), json!(["moved", "Up"]));
    for command in ["listBackupRepositories", "listBackupProviderOfferings", "listEvents", "listAsyncJobs"] {
        let listed = admin.send(command);
        assert!(listed["count"].is_u64() && !listed.to_string().contains(PASSWORD), "{listed}");
    }
    assert!(files_contain(data.path(), "/moved") && !files_contain(data.path(), PASSWORD));
}
