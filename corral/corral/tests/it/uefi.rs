//! Tests of UEFI variables in a simulated cloud. The tests play the guest, by writing to the file of its variables.
//!
//! Test tags: slow

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use corral_model::{Resource as _, UefiStore, path};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::User;

const KEY: &str = "of this test";

/// The offset of the only variable, and its default value.
const VARIABLE: usize = 200;
const DEFAULT: u8 = 0xff;

/// The host `s` has the ensemble and the storage, and `a` and `b` run VMs.
struct Hosts {
    home: tempfile::TempDir,
    ensemble: String,
}

impl Hosts {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("key"), KEY).unwrap();
        Self { home, ensemble: free_address() }
    }

    fn start(&self, name: &str) -> Cloud {
        let (address, join, roles) = match name {
            "s" => (self.ensemble.clone(), "--hosts", "api,controller,storage"),
            _ => (free_address(), "--join", "agent"),
        };
        Cloud::start_with(&self.home.path().join(name), |up| {
            up.args(["--pretend", join, &self.ensemble, "--address", &address, "--only", roles]);
            up.arg("--key").arg(self.home.path().join("key"))
        })
    }

    fn file(&self, host: &str, vm: &str) -> PathBuf {
        self.home.path().join(format!("{host}/seeds/{vm}.nvram"))
    }

    /// Returns the version of a VM's record, or `None` if there is no record.
    fn saved_version(&self, vm: &str) -> Option<i32> {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let store = crate::encryption::connect(&self.home.path().join("s"), &self.ensemble, KEY).await;
            let zone = store.read([path::CLOUD.into()]).await.unwrap().cloud.unwrap().zone;
            let vm = vm.parse().unwrap();
            let records = store.read([UefiStore::path(zone, vm)]).await.unwrap();
            store.close().await.unwrap();
            records.uefi_stores.spec(vm).filter(|store| store.layout.is_some()).map(|store| store.version)
        })
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", zabra_testkit::free_ports(7).unwrap().start)
}

fn host_of(admin: &User, vm: &str) -> Option<String> {
    let listed = admin.send(&format!("listVirtualMachines id={vm} state=Running"));
    listed["virtualmachine"][0]["hostid"].as_str().map(str::to_owned)
}

#[test]
fn variables_survive_restarts_and_a_failover_until_they_are_reset() {
    let hosts = Hosts::new();
    let (storage, first) = (hosts.start("s"), hosts.start("a"));
    let admin = User::admin(&storage);
    let template = id(&admin.register(hosts.home.path(), "system", &[]));
    let ids = [("listZones", "zone"), ("listServiceOfferings name=tiny", "serviceoffering")];
    let [zone, offering] = ids.map(|(command, key)| id(&admin.send(command)[key][0]));
    let deploy =
        format!("deployVirtualMachine zoneid={zone} serviceofferingid={offering} templateid={template}");
    let vm = id(&admin.send(&format!("{deploy} boottype=UEFI"))["virtualmachine"]);
    let get = |host| fs::read(hosts.file(host, &vm)).unwrap()[VARIABLE];
    let set = |host, value| {
        let file = File::options().write(true).open(hosts.file(host, &vm)).unwrap();
        file.write_all_at(&[value], VARIABLE as u64).unwrap();
    };
    let send = |command: &str| admin.send(&format!("{command} id={vm}"));

    eventually("the defaults are saved", || hosts.saved_version(&vm));
    set("a", 1);
    send("stopVirtualMachine");
    eventually("the file is deleted", || (!hosts.file("a", &vm).exists()).then_some(()));
    send("startVirtualMachine");
    assert_eq!(get("a"), 1);
    set("a", 2);
    send("rebootVirtualMachine");
    assert_eq!(get("a"), 2);
    assert_eq!(admin.send("listVolumes listall=true")["count"], 1);

    let _second = hosts.start("b");
    let (version, lost) = (hosts.saved_version(&vm), host_of(&admin, &vm));
    set("a", 3);
    eventually("the change is saved", || (hosts.saved_version(&vm) > version).then_some(()));
    drop(first);
    eventually("the VM fails over", || host_of(&admin, &vm).filter(|host| Some(host) != lost.as_ref()));
    assert_eq!(get("b"), 3);
    set("a", 7);
    let first = hosts.start("a");
    eventually("the old instance has ended", || (!hosts.file("a", &vm).exists()).then_some(()));
    admin.send(&format!("prepareHostForMaintenance id={}", lost.unwrap()));
    send("rebootVirtualMachine");
    assert_eq!(get("b"), 3);
    drop(first);

    let reset = format!("resetUefiVariablesForVirtualMachine id={vm}");
    admin.refused(&reset, 431, "stop it first");
    send("stopVirtualMachine");
    admin.send(&reset);
    send("startVirtualMachine");
    assert_eq!(get("b"), DEFAULT);
    set("b", 4);
    send("stopVirtualMachine");
    let snapshot = admin.send(&format!("createVMSnapshot virtualmachineid={vm}"));
    admin.send(&format!("revertToVMSnapshot vmsnapshotid={}", id(&snapshot["vmsnapshot"])));
    admin.send(&reset);
    storage.line_ok(&format!("undo {vm}"));
    send("startVirtualMachine");
    assert_eq!(get("b"), 4, "an undo brings the variables back");
    admin.send(&format!("restoreVirtualMachine virtualmachineid={vm}"));
    assert_eq!(get("b"), DEFAULT);

    eventually("the defaults are saved", || hosts.saved_version(&vm));
    send("destroyVirtualMachine expunge=true");
    eventually("the store is deleted", || hosts.saved_version(&vm).is_none().then_some(()));
    eventually("the file is deleted", || (!hosts.file("b", &vm).exists()).then_some(()));

    let bios = id(&admin.send(&format!("{deploy} startvm=false"))["virtualmachine"]);
    admin.refused(&format!("resetUefiVariablesForVirtualMachine id={bios}"), 431, "boots with a BIOS");
}
