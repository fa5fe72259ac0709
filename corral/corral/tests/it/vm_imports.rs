//! Tests of `corral import`, and of devices other than virtio, in a simulated cloud.
//!
//! Test tags: slow

use std::fs;
use std::path::Path;
use std::process::Stdio;

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::{Cloud, corral};
use crate::user::{User, text};

const VMWARE: &str = include_str!("../fixtures/import/vmware.ovf");

/// Writes an OVA whose manifest has a wrong checksum for the file `damaged`.
fn write_ova(file: &Path, damaged: &str) -> String {
    let files = [("shop.ovf", VMWARE), ("shop-1.vmdk", "system"), ("shop-2.vmdk.gz", "data")];
    let manifest = files.map(|(name, content)| {
        let sum = digest(&SHA256, if name == damaged { b"" } else { content.as_bytes() });
        format!(
            "SHA256({name})= {}\n",
            sum.as_ref().iter().fold(String::new(), |hex, byte| format!("{hex}{byte:02x}"))
        )
    });
    let mut archive = tar::Builder::new(fs::File::create(file).unwrap());
    for (name, content) in files.into_iter().chain([("shop.mf", &*manifest.concat())]) {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, content.as_bytes()).unwrap();
    }
    archive.finish().unwrap();
    file.to_str().unwrap().into()
}

fn assert_nothing_is_left(cloud: &Cloud, data: &Path) {
    for command in ["listVirtualMachines", "listVolumes"] {
        assert_eq!(cloud.api(&[command]), json!({}), "{command}");
    }
    let is_disk = |entry: &fs::DirEntry| entry.path().extension().is_some_and(|it| it == "qcow2");
    eventually("the disks are deleted", || {
        (!fs::read_dir(data.join("disks")).unwrap().flatten().any(|it| is_disk(&it))).then_some(())
    });
}

#[test]
fn ova_becomes_a_stopped_vm_with_all_its_disks() {
    let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start(data.path());
    let ova = write_ova(&files.path().join("100% é.ova"), "");
    let report: Value = serde_json::from_str(&cloud.run_ok(&["import", &ova, "--json"])).unwrap();
    let vm = &report["virtualmachine"];
    let fields = ["name", "state", "cpunumber", "memory", "boottype"].map(|field| vm[field].clone());
    assert_eq!(json!(fields), json!(["Shop-Co", "Stopped", 2, 256, "Uefi"]));
    assert_eq!(
        vm["details"],
        json!({ "rootDiskController": "sata", "dataDiskController": "sata", "nicAdapter": "e1000e" })
    );
    for lost in
        ["Secure Boot", "NIC 2 in Storage", "the name Shop & Co", "scsi disk controller", "UEFI variables"]
    {
        assert!(report["notkept"].to_string().contains(lost), "{lost} in {report}");
    }
    let volumes = cloud.api(&["listVolumes", &format!("virtualmachineid={}", text(&vm["id"]))]);
    let mut sizes: Vec<_> = volumes["volume"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| (it["deviceid"].as_u64(), it["size"].as_u64()))
        .collect();
    sizes.sort();
    assert_eq!(json!(sizes), json!([[0, 1_u64 << 30], [1, 1_u64 << 30], [2, 2_u64 << 30]]));
    assert_eq!(cloud.api(&["listTemplates", "templatefilter=all"])["count"], 1, "only hello is a template");

    for (options, warning) in
        [(&[][..], "already exists"), (&["--name", "other", "--net", "dmz"], "named dmz")]
    {
        let output = cloud.run(&[&["import", &ova, "--dry-run"][..], options].concat());
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stderr).contains(warning),
            "{output:?}"
        );
    }
    // Neither a second import nor a second root disk may touch this VM.
    assert!(cloud.run_err(&["import", &ova]).contains("already exists"));
    let again = format!(
        "api importVolumeForVirtualMachine virtualmachineid={} type=ROOT url=file:///a offset=0 imagesize=1 filesize=1",
        text(&vm["id"])
    );
    assert!(cloud.line_err(&again).contains("already has a root disk"));
    drop(files);
    assert!(cloud.line_ok("start Shop-Co").contains("Running"));
    let user = User::admin(&cloud).create_account("ada");
    let refusal = user.call("importVolumeForVirtualMachine", &[]).unwrap_err();
    assert_eq!(refusal.0, 432, "{refusal:?}");
}

#[test]
fn failed_import_leaves_nothing_behind() {
    let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start(data.path());
    for damaged in ["shop.ovf", "shop-1.vmdk", "shop-2.vmdk.gz"] {
        let error = cloud.run_err(&["import", &write_ova(&files.path().join("shop.ova"), damaged)]);
        assert!(error.contains(damaged) && error.contains("checksum"), "{error}");
        assert_nothing_is_left(&cloud, data.path());
    }
}

#[test]
fn interrupted_import_leaves_nothing_behind() {
    let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start_with_slow_tasks(data.path());
    let ova = write_ova(&files.path().join("shop.ova"), "");
    let import = corral(data.path())
        .args(["import", &ova])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let admin = User::admin(&cloud);
    eventually("a data volume is being imported", || {
        admin.ok("listVolumes", &[("type", "DATADISK")])["count"].as_u64()
    });
    zabra_testkit::signal(import.id(), "INT").unwrap();
    let output = import.wait_with_output().unwrap();
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("interrupted"),
        "{output:?}"
    );
    assert_nothing_is_left(&cloud, data.path());
}

#[test]
fn dry_run_reads_disks_only_next_to_the_descriptor_or_in_a_given_directory() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().canonicalize().unwrap();
    fs::create_dir(root.join("other")).unwrap();
    let libvirt = include_str!("../fixtures/import/libvirt.xml")
        .replace("/srv/old", root.join("other").to_str().unwrap());
    for (name, content) in [
        ("mail.xml", libvirt.as_bytes()),
        ("other/mail.qcow2", b"QFI\xfb\0"),
        ("mail-sdb", &[0; 512]),
        ("esxi.vmdk", include_bytes!("../fixtures/import/esxi.vmdk")),
        ("old server-flat.vmdk", &[0; 1024]),
    ] {
        fs::write(root.join(name), content).unwrap();
    }
    let dry_run = |words: &[&str]| {
        let output = corral(&root.join("none"))
            .current_dir(&root)
            .args(["import", "--dry-run", "--json"])
            .args(words)
            .output()
            .unwrap();
        let report = serde_json::from_slice::<Value>(&output.stdout)
            .map_err(|_| String::from_utf8(output.stderr).unwrap())?;
        Ok::<Vec<_>, String>(
            report["disks"]
                .as_array()
                .unwrap()
                .iter()
                .map(|disk| Path::new(text(&disk["file"])).to_owned())
                .collect(),
        )
    };
    assert!(dry_run(&["mail.xml"]).unwrap_err().contains("other/mail.qcow2 as a disk"));
    assert_eq!(
        dry_run(&["mail.xml", "--disks", "other"]).unwrap(),
        [root.join("other/mail.qcow2"), root.join("mail-sdb")]
    );
    fs::write(root.join("mail-sdb"), "a letter").unwrap();
    assert!(dry_run(&["mail.xml", "--disks", "other"]).unwrap_err().contains("whole number of sectors"));
    fs::write(root.join("other/vm-1-disk-0"), [0; 512]).unwrap();
    fs::write(
        root.join("1.conf"),
        "efidisk0: lvm:vm-1-disk-0\nmemory: 512\nscsi0: tank:vm-1-disk-0,size=1G\n",
    )
    .unwrap();
    assert!(dry_run(&["1.conf", "--disks", "other"]).unwrap_err().contains("in several storages"));
    assert_eq!(dry_run(&["1.conf", "--disks", "tank=other"]).unwrap(), [root.join("other/vm-1-disk-0")]);
    assert_eq!(dry_run(&["esxi.vmdk"]).unwrap(), [root.join("old server-flat.vmdk")]);
    fs::write(root.join("old server-flat.vmdk"), [0; 512]).unwrap();
    assert!(dry_run(&["esxi.vmdk"]).unwrap_err().contains("shorter"));
    assert!(dry_run(&["other"]).unwrap_err().contains("such as its .ovf file"));
    assert!(dry_run(&["https://example.invalid/shop.ova"]).unwrap_err().contains("download the file first"));
    fs::write(root.join("2.conf"), "memory: 512\nscsi0: tank:vm-2-disk-0,size=1G\n").unwrap();
    assert!(dry_run(&["2.conf"]).unwrap_err().contains("pvesm path tank:vm-2-disk-0"));

    let printed = |words: &[&str]| {
        let mut command = corral(&root.join("none"));
        let output =
            command.current_dir(&root).args(["import", "--dry-run", "--json"]).args(words).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let lost = printed(&["other/vm-1-disk-0", "--size", "tiny", "--firmware", "uefi"])["notkept"].to_string();
    assert!(lost.contains("above: disk controller, NIC model"), "{lost}");
    assert!(
        printed(&["1.conf", "--disks", "tank=other"])["notkept"]
            .to_string()
            .contains("the original has no NIC")
    );
    for name in ["shop-1.vmdk", "shop-2.vmdk.gz"] {
        fs::write(root.join(name), "data").unwrap();
    }
    fs::write(root.join("shop.ovf"), VMWARE.replace("VmxNet3", "VMXNET3 virtio")).unwrap();
    assert_eq!(printed(&["shop.ovf"])["nicmodel"], "virtio");
}

#[test]
fn devices_come_from_the_template_and_change_only_while_the_vm_is_stopped() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let template = admin.register(data.path(), "old", &[("details[0].rootDiskController", "SATA")]);
    assert_eq!(template["details"], json!({ "rootDiskController": "sata" }));
    let template = ("id", text(&template["id"]));
    assert_eq!(admin.ok("updateTemplate", &[template, ("format", "vmdk")])["template"]["format"], "VMDK");

    let vm: Value =
        serde_json::from_str(&cloud.line_ok("run old --name web --size tiny --nic-model e1000 --json"))
            .unwrap();
    assert_eq!(vm["boottype"], "Bios");
    assert!(cloud.line_ok("show web").contains("sata disks, e1000 NICs"));
    cloud.line_ok("volume create data 1G");
    assert!(cloud.line_err("volume attach data web").contains("stop the VM first"));
    assert!(cloud.line_err("devices web --disk-controller virtio").contains("stop it first"));
    for line in ["stop web", "volume attach data web", "start web"] {
        cloud.line_ok(line);
    }
    assert!(cloud.line_err("volume detach data").contains("stop the VM first"));
    cloud.line_ok("stop web");
    let this = ("id", text(&vm["id"]));
    for (key, value) in [
        ("rootDiskController", "scsi"),
        ("dataDiskController", "virtio"),
        ("nicAdapter", "vmxnet3"),
        ("other", "1"),
    ] {
        let (_, error) =
            admin.call("updateVirtualMachine", &[this, (&format!("details[0].{key}"), value)]).unwrap_err();
        assert!(error.contains(key), "{error}");
    }
    assert_eq!(cloud.line_ok("devices web --disk-controller virtio").trim(), "web  virtio disks, e1000 NICs");
    let cleaned = admin.ok("updateVirtualMachine", &[this, ("cleanupdetails", "true")]);
    assert_eq!(cleaned["virtualmachine"]["details"]["nicAdapter"], Value::Null);
    // Some clients send every detail, with empty values.
    let plain = admin.deploy(&[("details[0].rootDiskController", ""), ("details[0].nicAdapter", "")]);
    assert_eq!(plain["details"], Value::Null);
}

#[test]
fn import_demands_dhcp_only_outside_a_lan() {
    let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start(data.path());
    crate::lan::create_lan(&cloud);
    cloud.line_ok("net create app");
    let ovf = files.path().join("lab.ovf");
    fs::write(&ovf, include_str!("../fixtures/import/virtualbox.ovf")).unwrap();
    fs::write(files.path().join("lab disk.vmdk"), "system").unwrap();
    let plan = |options: &str| cloud.line_ok(&format!("import {} {options}", ovf.display()));
    assert!(plan("--net app --keep-macs --dry-run").contains("to app and must use DHCP\n"));
    assert!(plan("--net later --dry-run").contains("must use DHCP, unless that is a LAN network"));
    let new_mac = plan("--net lan --dry-run");
    assert!(new_mac.contains("the MAC address") && !new_mac.contains("DHCP"), "{new_mac}");
    let kept = plan("--net lan --keep-macs");
    assert!(!kept.contains("address of NIC") && !kept.contains("DHCP"), "{kept}");
}

#[test]
fn import_keeps_only_a_free_unicast_mac_address() {
    let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start(data.path());
    let [ovf, disk] = ["lab.ovf", "lab disk.vmdk"].map(|name| files.path().join(name));
    fs::write(&ovf, include_str!("../fixtures/import/virtualbox.ovf")).unwrap();
    fs::write(disk, "system").unwrap();
    let import = |options: &str| format!("import {} --json {options}", ovf.display());
    let mac_of = |options: &str| {
        let report: Value = serde_json::from_str(&cloud.line_ok(&import(options))).unwrap();
        assert!(!report["notkept"].to_string().contains("MAC address"), "{report}");
        report["virtualmachine"]["nic"][0]["macaddress"].clone()
    };
    assert_eq!(mac_of("--keep-macs"), "08:00:27:00:00:01");
    for line in [
        "ip range 203.0.113.10 203.0.113.20 --subnet 203.0.113.0/24 --router 203.0.113.1 --uplink up0",
        "ip prefix add 2001:db8:100::/63 --subnet 2001:db8:0:1::/64 --router 2001:db8:0:1::1",
        "net create six --ipv6",
        "net create app",
    ] {
        cloud.line_ok(line);
    }
    let [six, app] = ["six", "app"].map(|name| {
        serde_json::from_str::<Value>(&cloud.line_ok(&format!("net show {name} --json"))).unwrap()
    });
    let [_, b, c, _] = text(&app["gateway"]).parse::<std::net::Ipv4Addr>().unwrap().octets();
    let of_gateway = format!("--net app --mac 52:54:00:{b:02x}:{c:02x}:01");
    for (options, reason) in [
        ("--keep-macs", "the VM lab has it"),
        ("--keep-macs --net six", "has IPv6"),
        ("--mac 01:00:5e:00:00:01", "multicast"),
        ("--mac ff:ff:ff:ff:ff:ff", "multicast"),
        ("--mac 00:00:00:00:00:00", "reserved"),
        ("--mac 00:50:56:00:00", "not a MAC address"),
        ("--mac 00:50:56:00:00:01 --mac 00:50:56:00:00:02", "more MAC addresses than NICs"),
        ("--net guests --net app --mac 00:50:56:00:00:01 --mac 00-50-56-00-00-01", "two of its NICs"),
        (&of_gateway, "it belongs to"),
    ] {
        let error = cloud.line_err(&import(&format!("--name copy {options}")));
        assert!(error.contains(reason), "{options}: {error}");
    }
    assert_eq!(mac_of("--name copy --keep-macs --net app"), "08:00:27:00:00:01");
    let (id, offering) = (text(&app["id"]), text(&six["networkofferingid"]));
    let error = cloud.line_err(&format!("api updateNetwork id={id} networkofferingid={offering}"));
    assert!(error.contains("the imported VM copy keeps"), "{error}");

    let user = User::admin(&cloud).create_account("ada");
    let ids = user.tiny_vm();
    for name in ["macaddress", "macaddresses", "iptonetworklist[0].mac"] {
        let mut parameters: Vec<_> = ids.iter().map(|(name, id)| (*name, &**id)).collect();
        parameters.push((name, "08:00:27:00:00:01"));
        assert!(user.call("deployVirtualMachine", &parameters).is_err(), "{name}");
    }
    assert_eq!(user.call("createVirtualMachineForImport", &[]).unwrap_err().0, 432);
}

#[test]
fn first_nic_keeps_its_slot_or_the_import_names_the_new_interface() {
    let (data, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud = Cloud::start(data.path());
    fs::write(files.path().join("disk"), [0; 512]).unwrap();
    let proxmox = |more: &str| format!("virtio0: lvm:disk\n{more}\n");
    let libvirt = |machine: &str, bus: u8| {
        format!(
            "<domain><os><type machine='{machine}'>hvm</type></os><devices><disk><source file='disk'/></disk><interface>\
             <address type='pci' bus='0x0{bus}' slot='0x0a'/></interface></devices></domain>"
        )
    };
    let cases = [
        (proxmox("net0: virtio"), Some("18"), false),
        (proxmox("net2: e1000\nmachine: pc-i440fx-8.1"), Some("20"), false),
        (proxmox("net0: virtio\nmachine: q35"), None, true),
        (proxmox("net6: virtio"), None, true),
        (proxmox("net0: virtio\nostype: win11"), None, false),
        (libvirt("pc-i440fx-7.2", 0), Some("10"), false),
        (libvirt("pc-i440fx-7.2", 1), None, true),
        (libvirt("pc-q35-7.2", 0), None, true),
    ];
    let mut id = String::new();
    for (number, (descriptor, slot, warns)) in cases.into_iter().enumerate().rev() {
        let file = files.path().join(format!("vm{number}"));
        fs::write(&file, &descriptor).unwrap();
        let report: Value =
            serde_json::from_str(&cloud.run_ok(&["import", file.to_str().unwrap(), "--json"])).unwrap();
        assert_eq!(report["virtualmachine"]["details"]["nicSlot"].as_str(), slot, "{descriptor}");
        assert_eq!(report["notkept"].to_string().contains("enp1s0"), warns, "{descriptor}");
        id = format!("id={}", text(&report["virtualmachine"]["id"]));
    }
    let details =
        |change: &str| cloud.api(&["updateVirtualMachine", &id, change])["virtualmachine"]["details"].clone();
    assert_eq!(details("details[0].nicAdapter=e1000")["nicSlot"], "18");
    assert!(
        cloud.run_err(&["api", "updateVirtualMachine", &id, "details[0].nicSlot=32"]).contains("1 to 31")
    );
    assert_eq!(details("details[0].nicSlot=none"), json!({ "nicAdapter": "e1000" }));
}
