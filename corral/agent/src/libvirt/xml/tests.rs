use corral_model::{
    AttachedDisk, CephAccess, CephKey, Disk, DiskController, DiskId, Epoch, GuestHardware, HardwareProfile,
    Hypervisor, Lease, Monitor, Network, NicModel, PoolId, Size, VirtualDevices, VmId, VolumeId,
    VolumeLocation, ZoneId,
};

use super::*;
use crate::shared::firmware::Firmware;
use crate::shared::guest::{DiskBackend, GuestDisk, GuestFiles, GuestNic, GuestSpec, HostSpecifics};

const VM: VmId = VmId::from_bytes([2; 16]);
const POOL: PoolId = PoolId::from_bytes([0xcc; 16]);
const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);
const LEASE: Lease = Lease(std::net::Ipv4Addr::new(10, 77, 0, 9));

fn specifics(epoch: u8) -> HostSpecifics {
    let [volume, seed, log] = ["web", "/a'b/seed", "/log"].map(|name| format!("{name}@{epoch}"));
    HostSpecifics { epoch: Epoch(epoch.into()), volume, seed, log }
}

fn attached(device: u8, epoch: u8) -> AttachedDisk {
    let disk = Disk { id: DiskId::from_bytes([2 + device; 16]), location: VolumeLocation::Pool(POOL) };
    let volume = VolumeId::from_bytes([2 + device * 16; 16]);
    AttachedDisk { volume, device, disk, size_mib: 100, epoch: Epoch(epoch.into()) }
}

/// Returns a UEFI VM with a root disk on a storage host, a local disk and a Ceph disk.
fn sample_guest(epoch: u8) -> GuestSpec {
    let [root, local, ceph] = [0, 1, 14].map(|device| attached(device, epoch));
    let name = format!("{}@{epoch}.host", root.disk.id);
    let monitors =
        [("mon1", None), ("10.0.0.2", Some(3300))].map(|(host, port)| Monitor { host: host.into(), port });
    let key = CephKey::new("c2VjcmV0".into());
    let access = CephAccess { monitors: monitors.into(), pool: "vms".into(), user: "corral".into(), key };
    let file = format!("/data{epoch}/{}.qcow2", local.disk.id);
    GuestSpec {
        vm: VM,
        name: "a<b>&'\"\u{7}".into(),
        epoch: root.epoch,
        size: Size { cpus: 1, mhz: 500, memory_mib: 128, disk_mib: 100 },
        lease: LEASE,
        nics: Vec::new(),
        disks: vec![
            GuestDisk::new(root, DiskBackend::Nbd { address: ([10, 0, 0, 9], 8094).into(), name }),
            GuestDisk::new(local, DiskBackend::File(file.into())),
            GuestDisk::on_ceph(ceph, POOL, access),
        ],
        purposes: [].into(),
        uefi: true,
        devices: VirtualDevices::default(),
        firmware: Some(Firmware { code: "/code.fd".into(), template: "/vars.fd".into() }),
        hardware: GuestHardware::default(),
        profile: HardwareProfile::Legacy,
        system_user: None,
        cd: crate::shared::guest::GuestCd {
            drives: vec![Some(format!("/data{epoch}/a.iso").into())],
            boots_first: false,
        },
    }
}

fn sample_domain(epoch: u8, is_filtered: bool) -> String {
    let HostSpecifics { seed, log, .. } = specifics(epoch);
    let files = GuestFiles { seed: seed.into(), log: log.into() };
    domain(&sample_guest(epoch), ZONE, Hypervisor::Qemu, &files, is_filtered)
}

fn domain_with_kvm(guest: &GuestSpec) -> String {
    let HostSpecifics { seed, log, .. } = specifics(guest.epoch.0 as u8);
    domain(guest, ZONE, Hypervisor::Kvm, &GuestFiles { seed: seed.into(), log: log.into() }, true)
}

fn with_profile(epoch: u8, profile: HardwareProfile) -> GuestSpec {
    let guest = sample_guest(epoch);
    GuestSpec { profile, size: Size { cpus: 12, ..guest.size }, ..guest }
}

#[test]
fn each_profile_has_only_its_own_hardware() {
    use HardwareProfile::{Legacy, Standard, Windows};
    let all = [Legacy, Standard, Windows].map(|it| domain_with_kvm(&with_profile(7, it)).replace('"', "'"));
    for (text, expected) in [
        ("<topology sockets='1' cores='12' threads='1'/>", [false, true, true]),
        ("iothread", [false, false, false]),
        ("<driver queues='8'/>", [false, true, true]),
        ("freePageReporting='on'", [false, true, true]),
        ("<timer name='hpet' present='no'/>", [false, true, true]),
        ("<clock offset='utc'>", [false, true, false]),
        ("<clock offset='localtime'>", [false, false, true]),
        ("<stimer state='on'/>", [false, false, true]),
        ("hypervclock", [false, false, true]),
    ] {
        assert_eq!(all.each_ref().map(|xml| xml.contains(text)), expected, "{text}");
    }
    let files = GuestFiles { seed: "/seed".into(), log: "/log".into() };
    assert!(!domain(&with_profile(7, Windows), ZONE, Hypervisor::Qemu, &files, true).contains("hyperv"));
    let devices = VirtualDevices { disks: DiskController::Sata, nics: NicModel::E1000, nic_slot: None };
    let emulated = domain_with_kvm(&GuestSpec { devices, ..with_profile(7, Windows) });
    assert!(!emulated.contains("queues"), "{emulated}");
}

#[test]
fn migration_and_hot_plug_follow_the_running_domain_and_not_the_record() {
    use HardwareProfile::{Legacy, Windows};
    for (running, recorded) in [(Legacy, Windows), (Windows, Legacy)] {
        let shares = "<cputune><shares>20000</shares></cputune><devices>";
        let xml = domain_with_kvm(&with_profile(7, running)).replace("<devices>", shares);
        let arrived =
            for_destination(&xml, &specifics(7), &specifics(8), true, &with_profile(8, recorded)).unwrap();
        let sorted = |xml: &str| {
            let mut tags: Vec<_> = xml.split('<').map(String::from).collect();
            tags.sort();
            tags
        };
        assert_eq!(sorted(&arrived), sorted(&domain_with_kvm(&with_profile(8, running))));
        let (id, network) = (corral_model::NicId::from_bytes([3; 16]), [3; 16]);
        let network = corral_model::NetworkId::from_bytes(network);
        let nic = GuestNic { id, network, is_shared: false, lease: LEASE, mtu: 1500, mac: None };
        let nic = nic_changes(&xml, &[nic]).unwrap().attach.concat();
        assert_eq!(nic.contains("queues=\"8\""), running == Windows);
    }
}

#[test]
fn migration_takes_volumes_out_of_an_io_thread() {
    let offered = domain_with_kvm(&sample_guest(7))
        .replace("<devices>", "<iothreads>1</iothreads><devices>")
        .replace(" error_policy=", r#" iothread="1" error_policy="#);
    assert!(offered.contains(" iothread="), "{offered}");
    let arrived = for_destination(&offered, &specifics(7), &specifics(8), true, &sample_guest(8)).unwrap();
    // The seed disk still refers to the thread.
    assert!(arrived.contains("<iothreads>1<") && !arrived.contains(" iothread="), "{arrived}");
}

#[test]
fn local_disk_lists_its_image_and_bypasses_the_page_cache_if_it_can() {
    let mut guest = sample_guest(7);
    assert!(!domain_with_kvm(&guest).contains(r#"type="qcow2" cache"#));
    (guest.disks[1].backing, guest.disks[1].is_direct) = (Some(vec!["/base".into()]), true);
    let xml = domain_with_kvm(&guest).replace('"', "'");
    for expected in ["type='qcow2' cache='none'", "<source file='/base'/><backingStore/></backingStore>"] {
        assert!(xml.contains(expected), "{expected} in {xml}");
    }
}

#[test]
fn vm_names_and_paths_are_escaped_in_domain_xml() {
    let xml = sample_domain(17, true);
    assert!(xml.contains("<title>a&lt;b&gt;&amp;&apos;&quot;\u{fffd}</title>"), "{xml}");
    assert!(xml.contains(r#"<source file="/a&apos;b/seed@17"/>"#), "{xml}");
    assert!(xml.contains(r#"<mac address="52:54:00:4d:00:09"/>"#), "{xml}");
}

#[test]
fn domain_xml_names_each_kind_of_disk_and_never_contains_the_ceph_key() {
    let xml = sample_domain(7, true).replace('"', "'");
    for expected in [
        format!("<source protocol='nbd' name='{VM}@7.host'><host name='10.0.0.9' port='8094'/>"),
        format!(
            "name='vms/corral-{}'><host name='mon1'/><host name='10.0.0.2' port='3300'/>",
            attached(14, 7).disk.id
        ),
        format!("<auth username='corral'><secret type='ceph' uuid='{POOL}'/></auth>"),
        "<target dev='vdc' bus='virtio'/><serial>12121212121212121212</serial>".into(),
        "<address type='pci' domain='0' bus='28' ".into(),
        "<controller type='pci' index='28' ".into(),
        "type='pflash'>/code.fd</loader><nvram template='/vars.fd'>/a&apos;b/seed@7.nvram</nvram>".into(),
    ] {
        assert!(xml.contains(&expected), "{expected} in {xml}");
    }
    assert_eq!(xml.matches(" error_policy='stop'").count(), 3);
    assert!(!xml.contains("c2VjcmV0"), "{xml}");
}

#[test]
fn disks_are_read_back_from_domain_xml_and_foreign_disks_are_ignored() {
    let foreign =
        "<disk type='file'><source file='/x.qcow2'/><target dev='vdd'/><alias name='virtio-disk3'/></disk>";
    let xml = sample_domain(7, true).replace("</devices>", &format!("{foreign}</devices>"));
    let expected: Vec<_> = sample_guest(7).disks.iter().map(DomainDisk::of).collect();
    assert_eq!(domain_disks(&xml, VM).unwrap(), expected);
    assert!(attached_disk(&xml, VM, expected[1].id).unwrap().unwrap().contains("/data7/"));
    assert_eq!(attached_disk(&xml, VM, DiskId::from_bytes([99; 16])).unwrap(), None);
}

#[test]
fn first_nic_is_in_its_chosen_slot_behind_a_bridge() {
    let devices = VirtualDevices { nic_slot: Some(18), ..VirtualDevices::default() };
    let xml = domain_with_kvm(&GuestSpec { devices, ..sample_guest(7) }).replace('"', "'");
    for expected in [
        "index='29' model='pcie-to-pci-bridge'><address type='pci' domain='0' bus='1' ",
        "bus='29' slot='18'",
    ] {
        assert!(xml.contains(expected), "{expected} in {xml}");
    }
    assert!(!domain_with_kvm(&sample_guest(7)).contains("pcie-to-pci-bridge"));
}

#[test]
fn sata_disks_follow_the_cd_drives_and_keep_their_names() {
    let devices = VirtualDevices { disks: DiskController::Sata, nics: NicModel::E1000, nic_slot: None };
    let guest = GuestSpec { devices, ..sample_guest(7) };
    let files = GuestFiles { seed: "/seed".into(), log: "/log".into() };
    let xml = domain(&guest, ZONE, Hypervisor::Qemu, &files, false).replace('"', "'");
    for expected in [
        "<target dev='vda' bus='sata'/>",
        "controller='0' bus='0' target='0' unit='2'/><boot order='1'/>",
        "controller='2' bus='0' target='0' unit='4'/>",
        "<backingStore/><target dev='vdb' bus='virtio'/><readonly/>",
        "<controller type='sata' index='1'><address type='pci' domain='0' bus='15' ",
        "<controller type='sata' index='2'><address type='pci' domain='0' bus='16' ",
        "<model type='e1000'/><address type='pci' domain='0' bus='1' ",
    ] {
        assert!(xml.contains(expected), "{expected} in {xml}");
    }
    assert_eq!(domain_disks(&xml, VM).unwrap(), guest.disks.iter().map(DomainDisk::of).collect::<Vec<_>>());
    assert!(hot_plugged_disk(&xml, &guest.disks[1]).unwrap_err().to_string().contains("stop the VM"));
}

#[test]
fn hot_plugged_disk_gets_its_own_port_only_if_the_vm_has_it() {
    let disk = &sample_guest(7).disks[1];
    assert!(hot_plugged_disk(&sample_domain(7, true), disk).unwrap().contains(r#"bus="15""#));
    assert!(!hot_plugged_disk("<domain><devices/></domain>", disk).unwrap().contains("<address"));
}

#[test]
fn migration_rewrites_only_disks_host_paths_epoch_and_network_filter_in_domain_xml() {
    let offered = sample_domain(7, true);
    let mut guest = sample_guest(8);
    let adapt = |old, is_filtered, guest: &_| {
        for_destination(&offered, &specifics(old), &specifics(8), is_filtered, guest)
    };
    for is_filtered in [true, false] {
        assert_eq!(adapt(7, is_filtered, &guest).unwrap(), sample_domain(8, is_filtered));
    }
    let error = adapt(6, true, &guest).unwrap_err().to_string();
    assert!(error.contains("epoch='6'"), "{error}");

    guest.disks.push(GuestDisk::new(attached(2, 8), DiskBackend::File("/x".into())));
    assert!(adapt(7, true, &guest).is_err(), "the source lacks a disk");
    guest.disks.truncate(2);
    assert!(adapt(7, true, &guest).is_err(), "the source has a disk that the destination may not open");
}

#[test]
fn destination_of_a_migration_decides_the_system_user_and_the_disk_rates() {
    let guest = |epoch, is_strict: bool| {
        let mut guest = sample_guest(epoch);
        if is_strict {
            guest.system_user = Some(70_000);
            guest.disks[0].relay = Some(([127, 129, 17, 112], 40_000).into());
            guest.disks[1].backing = Some(vec!["/base".into()]);
            guest.disks[1].shares_backing = true;
            guest.disks[2].rates.iops_write = corral_model::DiskRate { rate: 5, burst: 9, burst_seconds: 0 };
        }
        guest
    };
    let started = |epoch, is_strict| {
        let HostSpecifics { seed, log, .. } = specifics(epoch);
        let files = GuestFiles { seed: seed.into(), log: log.into() };
        domain(&guest(epoch, is_strict), ZONE, Hypervisor::Qemu, &files, true)
    };
    let confined = started(7, true).replace('"', "'");
    for expected in [
        "<label>+70000:+70000</label>",
        "<host name='127.129.17.112' port='40000'/>",
        "<source file='/base'><seclabel model='dac' relabel='no'/></source><backingStore/></backingStore>",
        "<source file='/data7/a.iso'><seclabel model='dac' relabel='no'/>",
        "<iotune><write_iops_sec>5</write_iops_sec><write_iops_sec_max>9</write_iops_sec_max></iotune>",
    ] {
        assert!(confined.contains(expected), "{expected} in {confined}");
    }
    assert_eq!([system_user(&confined), system_user(&started(7, false))], [Some(70_000), None]);
    for (from, to) in [(false, true), (true, true), (true, false)] {
        let offered = started(7, from);
        let arrived = for_destination(&offered, &specifics(7), &specifics(8), true, &guest(8, to));
        assert_eq!(arrived.unwrap(), started(8, to));
    }
}

#[test]
fn configured_cpu_model_and_machine_type_are_read_back_from_domain_xml() {
    let hardware = GuestHardware {
        cpu_model: Some("EPYC".into()),
        machine_type: Some("pc-q35-7.2".into()),
        hides_nesting: true,
        ..GuestHardware::default()
    };
    let guest = GuestSpec { hardware: hardware.clone(), ..sample_guest(1) };
    let files = GuestFiles { seed: "/seed".into(), log: "/log".into() };
    assert_eq!(guest_hardware(&domain(&guest, ZONE, Hypervisor::Kvm, &files, false)), hardware);
    let plain = guest_hardware(&sample_domain(1, false));
    assert_eq!((plain.cpu_model, plain.hides_nesting), (None, false));
}

#[test]
fn uefi_needs_firmware_that_works_without_secure_boot() {
    let capabilities = |firmware, secure| {
        format!(
            "<domainCapabilities><os><enum name='firmware'><value>{firmware}</value></enum><loader>\
             <enum name='secure'><value>{secure}</value></enum></loader></os></domainCapabilities>"
        )
    };
    assert!(has_uefi(&capabilities("efi", "no")));
    assert!(!has_uefi(&capabilities("bios", "no")) && !has_uefi(&capabilities("efi", "yes")));
}

#[test]
fn vm_epoch_is_read_from_domain_xml_only_if_the_vm_belongs_to_this_zone() {
    let xml = sample_domain(17, true);
    assert_eq!(epoch(&xml, ZONE), Some(Epoch(17)));
    assert_eq!(epoch(&xml, ZoneId::from_bytes([9; 16])), None);
    assert_eq!(epoch("<domain><name>corral-x</name></domain>", ZONE), None);
}

#[test]
fn dns_entries_are_parsed_from_network_xml() {
    let entry = dns_host(LEASE, "web").replace("><", ">\n  <");
    let xml = format!("<network connections='1'><dns>{entry}</dns>{}</network>", reservation(LEASE));
    assert_eq!(dns_names(&xml), [(LEASE, "web".to_owned())]);
    assert!(has_connections(&xml));
    for end in 0..xml.len() {
        assert_eq!(dns_names(&xml[..end]), []);
    }
}

proptest::proptest! {
    #[test]
    fn damaged_domain_xml_never_yields_more_disks(at in 0..4000_usize, text in "[ -~]{0,4}") {
        let mut xml = sample_domain(7, true).replace('\u{fffd}', "");
        let at = at % (xml.len() - 4);
        xml.replace_range(at..at + text.len(), &text);
        proptest::prop_assert!(domain_disks(&xml, VM).unwrap_or_default().len() <= 3);
    }

    #[test]
    fn dns_names_round_trip(
        entries in proptest::collection::vec((proptest::num::u32::ANY, "[\\PC&&[^ ]]{1,63}( [a-z.]{1,9})?"), 0..8),
    ) {
        let entries: Vec<_> = entries.into_iter().map(|(address, name)| (Lease(address.into()), name)).collect();
        let hosts: String = entries.iter().map(|(lease, name)| dns_host(*lease, name)).collect();
        let xml = format!("<network><dns>{hosts}</dns></network>");
        proptest::prop_assert_eq!(dns_names(&xml), entries);
    }
}

#[test]
fn dhcp_has_a_static_entry_per_address_on_small_networks_and_has_one_entry_on_large_ones() {
    let small = Network {
        id: corral_model::NetworkId::default_of(ZONE),
        zone: ZONE,
        address: [10, 77, 0, 0].into(),
        prefix: 24,
        router: [10, 77, 0, 1].into(),
    };
    let xml = network(&small, "nat");
    assert_eq!(xml.matches("<host ").count(), 253);
    assert!(xml.contains(r#"<host mac="52:54:00:4d:00:fe" ip="10.77.0.254"/>"#));
    assert!(has_addresses_of(&xml, &small) && !has_addresses_of(&xml, &Network { prefix: 16, ..small }));
    assert!(!has_connections(&xml) && !is_open(&xml) && is_open(&network(&small, "open")));
    assert_eq!(network(&Network { prefix: 16, ..small }, "nat").matches("<host ").count(), 1);
}
