use std::io::Cursor;

use corral_model::{DiskController, NicModel};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::definition::Content;
use super::*;

const VMWARE: &str = include_str!("../../../../tests/fixtures/import/vmware.ovf");
const VIRTUALBOX: &str = include_str!("../../../../tests/fixtures/import/virtualbox.ovf");
const OVIRT: &str = include_str!("../../../../tests/fixtures/import/ovirt.ovf");
const LIBVIRT: &str = include_str!("../../../../tests/fixtures/import/libvirt.xml");
const PROXMOX: &str = include_str!("../../../../tests/fixtures/import/proxmox.conf");
const ESXI: &str = include_str!("../../../../tests/fixtures/import/esxi.vmdk");
const MANIFEST: &str = "SHA1(a (1).ovf)= a9993e364706816aba3e25717850c26c9cd0d89d\n\nSHA2-256 (./b) = \
                        BA7816BF8F01CFEA414140DE5DAE2223B00361A396177A9CB410FF61F20015AD\n";

/// Returns each disk as its storage, its path and whether it is raw, or as its size if it is empty.
fn disks(vm: &Definition) -> Vec<String> {
    let describe = |content: &Content| match content {
        Content::File(it) => {
            format!("{}:{}:{}", it.storage.as_deref().unwrap_or_default(), it.path, it.is_raw)
        }
        Content::Blank(bytes) => bytes.to_string(),
    };
    vm.disks.iter().map(|disk| describe(&disk.content)).collect()
}

fn hardware(vm: &Definition) -> (&str, u32, u32, bool, DiskController, NicModel) {
    (
        vm.name.as_deref().unwrap(),
        vm.cpus.unwrap(),
        vm.memory_mib.unwrap(),
        vm.uefi,
        vm.controller(),
        vm.nic_model(),
    )
}

fn assert_loses(vm: &Definition, expected: &[&str]) {
    assert_eq!(vm.lost.len(), expected.len(), "{:?}", vm.lost);
    for text in expected {
        assert!(vm.lost.iter().any(|setting| setting.contains(text)), "{text} in {:?}", vm.lost);
    }
    assert!(!vm.lost.concat().contains("hidden"), "a password was shown");
}

#[test]
fn vmware_ovf_yields_its_default_configuration() {
    let vm = parse(VMWARE).unwrap();
    assert_eq!(hardware(&vm), ("Shop & Co", 2, 256, true, DiskController::Sata, NicModel::E1000e));
    assert_eq!(disks(&vm), [":shop-1.vmdk:false", ":shop-2.vmdk.gz:false", "2147483648"]);
    assert_loses(&vm, &["other than small", "Floppy 1", "Secure Boot", "OVF properties"]);
    assert_eq!(parse(&VMWARE.replace(r#" ovf:default="true""#, "")).unwrap().cpus, Some(16));
    let boot = r#"<vmw:BootOrderSection vmw:type="disk" vmw:instanceId="4"/></VirtualSystem>"#;
    assert_eq!(disks(&parse(&VMWARE.replace("</VirtualSystem>", boot)).unwrap())[0], ":shop-2.vmdk.gz:false");
}

#[test]
fn virtualbox_ovf_yields_the_firmware_and_mac_address_of_its_own_section() {
    let vm = parse(VIRTUALBOX).unwrap();
    assert_eq!(hardware(&vm), ("lab", 1, 192, true, DiskController::Sata, NicModel::E1000));
    assert_eq!((vm.nics.len(), vm.nics[0].mac.as_deref()), (1, Some("080027000001")));
    assert_loses(&vm, &[]);
}

#[test]
fn ovirt_ovf_yields_its_firmware_and_boot_disk() {
    let vm = parse(OVIRT).unwrap();
    assert_eq!(hardware(&vm), ("wiki", 3, 256, true, DiskController::Virtio, NicModel::Virtio));
    assert_eq!(vm.nics[0].mac.as_deref(), Some("56:6f:00:00:00:01"));
    assert_loses(&vm, &["topology"]);
    for text in
        [OVIRT.into(), OVIRT.replace("<BootOrder>1", "<BootOrder>0"), OVIRT.replace(r#"ovf:boot="true""#, "")]
    {
        assert_eq!(disks(&parse(&text).unwrap()), [":group/bbbb:false", ":aaaa:false"]);
    }
    let uefi = [0, 1, 2, 3]
        .map(|kind| parse(&OVIRT.replace("<BiosType>2", &format!("<BiosType>{kind}"))).unwrap().uefi);
    assert_eq!(uefi, [false, false, true, true]);
    assert_eq!(parse(&OVIRT.replace("SubType>3", "SubType>6")).unwrap().nic_model(), NicModel::E1000e);
}

#[test]
fn boot_disk_follows_the_rules_of_the_original_hypervisor() {
    let unordered = parse(&LIBVIRT.replace("<boot order='1'/>", "")).unwrap();
    assert_eq!(disks(&unordered)[0], ":/srv/old/mail.qcow2:false");
    let machine = r#"<Machine><StorageController Bootable="false"><Image uuid="{1}"/></StorageController></Machine><Name>"#;
    let text = VMWARE
        .replace(r#"ovf:diskId="system""#, r#"ovf:diskId="system" uuid="1""#)
        .replace("<Name>", machine);
    assert_eq!(disks(&parse(&text).unwrap())[0], ":shop-2.vmdk.gz:false");
}

#[test]
fn setting_that_affects_a_disk_or_the_boot_is_listed() {
    const NETWORK: &str = "booting from the network";
    let mode = r#"<vmw:Config vmw:key="backing.diskMode" vmw:value="independent_nonpersistent"/><rasd:AddressOnParent>"#;
    for (sample, old, new, phrase) in [
        (OVIRT, "<BiosType>2", "<BiosType>3", "Secure Boot"),
        (OVIRT, "<BiosType>2", "<BiosType>9", "unknown BiosType"),
        (OVIRT, "sequence>9", "sequence>13", NETWORK),
        (OVIRT, "<Name>", "<kernel_url>/a</kernel_url><Name>", "boot loader"),
        (OVIRT, "<IsStateless>false", "<IsStateless>true", "IsStateless"),
        (OVIRT, "<IsPlugged>true", "<IsPlugged>false", "disconnected state of the disk aaaa"),
        (OVIRT, "<IsReadOnly>false", "<IsReadOnly>true", "aaaa: IsReadOnly"),
        (OVIRT, r#"shareable="false""#, r#"shareable="true""#, "aaaa: shareable"),
        (OVIRT, "</DiskSection>", r#"<Disk ovf:diskId="lun"/></DiskSection>"#, "not attached to the VM: lun"),
        (OVIRT, "<Type>balloon", "<Type>tpm", "TPM"),
        (VMWARE, "<rasd:AddressOnParent>", mode, "backing.diskMode"),
        (VMWARE, "ovf:compression", "ovf:future", "shop-2.vmdk.gz: future"),
        (VMWARE, r#"key="firmware""#, r#"key="bios.hddOrder""#, "bios.hddOrder"),
        (VMWARE, r#"key="firmware""#, r#"key="nvram""#, "BIOS settings"),
        (VMWARE, "<Name>", r#"<vmw:BootOrderSection vmw:type="net"/><Name>"#, NETWORK),
        (
            VMWARE,
            "<Name>",
            r#"<vmw:BootOrderSection vmw:type="disk" vmw:instanceId="3"/><Name>"#,
            "boot device 3",
        ),
        (VMWARE, "</VirtualSystem>", "<VirtualHardwareSection/></VirtualSystem>", "but the first"),
        (VIRTUALBOX, "<Network>", r#"<Order position="1" device="Network"/><Network>"#, NETWORK),
        (VIRTUALBOX, "<Network>", r#"<ExtraDataItem name="VBoxInternal/a"/><Network>"#, "VBoxInternal/a"),
        (VIRTUALBOX, "EFI64", "EFI32", "32-bit UEFI"),
        (LIBVIRT, "<backingStore/>", "<transient/>", "<transient> of the disk vda"),
        (LIBVIRT, "<backingStore/>", "<blockio logical_block_size='4096'/>", "sectors of 4096 bytes"),
        (LIBVIRT, "mail-sdb'/>", "mail-sdb'><snapshot name='a'/></source>", "<snapshot> of the disk vdb"),
        (LIBVIRT, "device='disk'", "device='lun'", "SCSI passthrough"),
        (LIBVIRT, " type='raw'", "", "the format of the disk vd"),
        (LIBVIRT, "<os>", "<os><loader>/usr/share/qemu/edk2-i386-code.fd</loader>", "32-bit UEFI"),
        (LIBVIRT, "<os>", "<os><boot dev='network'/><boot dev='hd'/>", NETWORK),
        (LIBVIRT, "<os>", "<os><acpi/>", "<acpi> of <os>"),
        (LIBVIRT, ">hvm<", ">xen<", "boot loader"),
        (
            LIBVIRT,
            "type='pci'/>",
            "type='pci'><boot order='0'/></hostdev>",
            "booting from the device <hostdev>",
        ),
        (PROXMOX, "order=ide2;", "order=net0;", NETWORK),
        (PROXMOX, "order=ide2;scsi10;net0", "ndc", NETWORK),
        (PROXMOX, "order=ide2;", "order=hostpci0;", "booting from the device hostpci0"),
        (PROXMOX, "scsi10;net0", "", "none of the disks"),
    ] {
        let lost = |text: &str| parse(text).unwrap().lost.join("\n");
        let listed = lost(&sample.replacen(old, new, 1));
        assert!(listed.contains(phrase) && !lost(sample).contains(phrase), "{new}: {listed}");
    }
}

#[test]
fn usual_elements_of_real_exports_change_nothing() {
    let nvram = r#"<vmw:ExtraConfig vmw:key="nvram" vmw:value="shop.nvram"/></VirtualHardwareSection>
        <vmw:BootOrderSection vmw:type="disk" vmw:instanceId="5"/>"#;
    let bios = VMWARE.replace(r#"value="efi""#, r#"value="bios""#);
    let advanced = VMWARE
        .replace("</VirtualHardwareSection>", r#"<vmw:ExtraConfig vmw:key="a.b"/></VirtualHardwareSection>"#);
    let disk = "<rasd:AddressOnParent>";
    let in_disk = |elements| format!("{elements}{disk}");
    for (sample, old, new) in [
        (
            VMWARE,
            disk,
            in_disk("<vmw:CoresPerSocket>1</vmw:CoresPerSocket><vmw:StorageGroup>group1</vmw:StorageGroup>"),
        ),
        (VMWARE, disk, in_disk("<rasd:VirtualQuantity>1073741824</rasd:VirtualQuantity>")),
        (VMWARE, disk, in_disk(r#"<rasd:Weight xsi:nil="true"/>"#)),
        (&bios, "</VirtualHardwareSection>", nvram.into()),
        (&advanced, "a.b", "bios.bootDelay".into()),
        (
            OVIRT,
            "<Name>",
            "<VncKeyboardLayout>de</VncKeyboardLayout><LeaseDomainId>1</LeaseDomainId><Name>".into(),
        ),
        (OVIRT, "cpu_per_socket>1", "cpu_per_socket>0".into()),
    ] {
        assert!(sample.contains(old), "{old}");
        assert_eq!(parse(&sample.replacen(old, &new, 1)).unwrap(), parse(sample).unwrap(), "{new}");
    }
}

#[test]
fn ovf_with_too_many_disks_is_refused_before_they_are_looked_up() {
    let items = "<Item><ResourceType>17</ResourceType></Item>".repeat(500);
    let error = parse(&VMWARE.replacen("<Item>", &format!("{items}<Item>"), 1)).unwrap_err();
    assert!(error.contains("defines 503 disks"), "{error}");
}

#[test]
fn libvirt_domain_yields_its_disks_in_boot_order() {
    let vm = parse(LIBVIRT).unwrap();
    assert_eq!(hardware(&vm), ("mail", 2, 256, true, DiskController::Virtio, NicModel::Virtio));
    assert_eq!(disks(&vm), [":/srv/old/mail.qcow2:false", "default:mail-sdb:true"]);
    assert_loses(&vm, &["CD drive sda", "<vlan> of NIC 1", "TPM", "<hostdev>"]);
    assert_eq!(parse(&LIBVIRT.replace("'KiB'>262144", "'GB'>1")).unwrap().memory_mib, Some(954));
}

#[test]
fn proxmox_configuration_yields_its_current_state() {
    let vm = parse(PROXMOX).unwrap();
    assert_eq!(hardware(&vm), ("files", 2, 256, true, DiskController::Sata, NicModel::Virtio));
    assert_eq!(disks(&vm), ["local-lvm:vm-100-disk-1:true", "local:100/vm-100-disk-0.qcow2:false"]);
    assert_loses(
        &vm,
        &[
            "description",
            "snapshot before",
            "local time",
            "cipassword",
            "Secure Boot",
            "tag=7",
            "vm-100-disk-2",
        ],
    );
    assert!(parse(&PROXMOX.replace("sockets: 1", "sockets: 2")).unwrap().lost.concat().contains("topology"));
    assert_eq!(parse(&PROXMOX.replace("win11", "l26")).unwrap().controller(), DiskController::Virtio);
}

#[test]
fn descriptor_that_cannot_be_imported_is_refused_with_the_reason() {
    let entity = r#"<!DOCTYPE d [<!ENTITY x SYSTEM "other.txt">]><domain type='kvm'><title>&x;</title>"#;
    for (sample, old, new, reason) in [
        (VMWARE, "</Envelope>", "<VirtualSystem/></Envelope>", "2 VMs"),
        (VMWARE, "ovf:compression", "ovf:chunkSize", "chunks"),
        (VMWARE, r#"ovf:diskId="data""#, r#"ovf:diskId="data" ovf:parentRef="system""#, "snapshots"),
        (VMWARE, "shop-1.vmdk", "http://example.invalid/a", "on a server"),
        (VMWARE, r#"ovf:fileRef="f1""#, "", "boot disk is empty"),
        (VMWARE, "byte * 2^20", "byte * 2^99", "cannot read"),
        (VMWARE, "</Name>", "</Nam>", "line 18"),
        (LIBVIRT, "<domain type='kvm'>", entity, "does not expand the entity &x;"),
        (LIBVIRT, "x86_64", "aarch64", "aarch64"),
        (LIBVIRT, "<backingStore/>", "<backingStore><source/></backingStore>", "backing file"),
        (LIBVIRT, "<backingStore/>", "<encryption/>", "encrypted"),
        (LIBVIRT, "<backingStore/>", "<source><slices/></source>", "<slices>"),
        (LIBVIRT, "<backingStore/>", "<source><dataStore/></source>", "<dataStore>"),
        (LIBVIRT, "<backingStore/>", "<mirror/>", "block job"),
        (LIBVIRT, "type='qcow2'", "type='luks'", "encrypted"),
        (VIRTUALBOX, "<Hardware>", r#"<Hardware><Platform architecture="ARM"/>"#, "only x86"),
        (VMWARE, "</Name>", r#"</Name><OperatingSystemSection vmw:osType="arm-other"/>"#, "only x86"),
        (LIBVIRT, "<devices>", &"<a>".repeat(100), "nested"),
        (PROXMOX, "ovmf", "ovmf # UEFI", "neither seabios nor ovmf"),
        (PROXMOX, "bios", "rootfs", "container"),
        (PROXMOX, "cores: 2", "cores: many", "number of CPUs"),
        (PROXMOX, "bios: ovmf", "hello world", "line 2"),
    ] {
        let error = parse(&sample.replacen(old, new, 1)).unwrap_err();
        assert!(error.contains(reason), "{new}: {error}");
    }
}

#[test]
fn allocation_units_are_read_in_every_spelling() {
    for unit in ["byte * 2^20", "byte * 2 ^ 20", "byte*1024*1024", "1048576", "MegaBytes", "MB", "MiB", "M"] {
        assert_eq!(units::memory_mib(" 3 ", unit), Ok(3), "{unit}");
    }
    assert!(units::memory_mib("0", "MiB").is_err() && units::memory_mib("1", "hertz").is_err());
}

#[test]
fn text_is_the_same_in_every_encoding() {
    let text = "name: café\nmemory: 1\n";
    let windows = text.replace('\n', "\r\n");
    let mut forms = vec![
        windows.chars().map(|it| u8::try_from(it).unwrap()).collect(),
        format!("{text}\0\0").into_bytes(),
    ];
    let marked = format!("\u{feff}{windows}");
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        forms.push(marked.encode_utf16().flat_map(bytes).collect());
        assert_eq!(text::decode(&Vec::from_iter(windows.encode_utf16().flat_map(bytes))), None);
    }
    forms.extend([windows.into_bytes(), marked.into_bytes()]);
    for bytes in forms {
        assert_eq!(text::decode(&bytes).as_deref(), Some(text), "{bytes:?}");
    }
    assert_eq!((text::decode(&[0; 512]), text::decode(b"QFI\xfb\0\0\0\x03")), (None, None));
}

#[test]
fn vmdk_descriptor_may_name_only_one_plain_file() {
    let extent = vmdk::parse(&ESXI.replace(r#"VMFS "old server-flat.vmdk""#, r#"FLAT "a" 4"#)).unwrap();
    assert_eq!(extent, vmdk::FlatExtent { name: "a".into(), offset: 2048, bytes: 1024 });
    for name in ["/srv/a", "../a", "b/a", ".a", r"C:\a", "nbd:a", ""] {
        assert!(
            vmdk::parse(&ESXI.replace("old server-flat.vmdk", name)).unwrap_err().contains("plain file"),
            "{name}"
        );
    }
    for (old, new, reason) in [
        ("ffffffff", "12345678", "snapshot"),
        ("version=1", "RW 2 FLAT \"b\" 0", "split"),
        ("VMFS", "SPARSE", "split"),
    ] {
        assert!(vmdk::parse(&ESXI.replace(old, new)).unwrap_err().contains(reason), "{new}");
    }
}

#[test]
fn manifest_yields_a_checksum_for_each_file() {
    let checksums = manifest::parse(MANIFEST).unwrap();
    for name in ["a (1).ovf", "b"] {
        assert!(checksums[name].matches(b"abc") && !checksums[name].matches(b"abd"), "{name}");
    }
    assert!(checksums["b"].for_api().starts_with("{SHA-256}ba78"));
    assert!(manifest::parse(&MANIFEST.replace("AD\n", "\n")).unwrap_err().contains("line 3"));
}

fn archive() -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, kind, content) in
        [(&*"n".repeat(150), tar::EntryType::Regular, "data"), ("link", tar::EntryType::Symlink, "")]
    {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn archive_index_locates_files_and_marks_links() {
    let bytes = archive();
    let members = archive::index(Cursor::new(&bytes)).unwrap();
    let found: Vec<_> = members.iter().map(|it| (it.name.len(), it.bytes, it.is_plain)).collect();
    assert_eq!(found, [(150, 4, true), (4, 0, false)]);
    let offset = usize::try_from(members[0].offset).unwrap();
    assert_eq!(&bytes[offset..offset + 4], b"data");
    assert!(archive::index(Cursor::new(&bytes[..offset + 3])).unwrap_err().to_string().contains("middle"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn damaged_file_is_refused_or_yields_a_valid_result(
        sample in select([VMWARE, VIRTUALBOX, OVIRT, LIBVIRT, PROXMOX, ESXI, MANIFEST].map(|it| it.as_bytes().to_vec()).into_iter().chain([archive()]).collect::<Vec<_>>()),
        edits in prop::collection::vec((any::<Index>(), 0..4_usize, "[ -~\né]{0,3}"), 1..4),
    ) {
        let mut bytes = sample;
        for (at, removed, inserted) in edits {
            let at = at.index(bytes.len());
            bytes.splice(at..bytes.len().min(at + removed), inserted.into_bytes());
        }
        check_input(&bytes);
    }

    #[test]
    fn damaged_disk_header_is_read_without_a_panic(
        mut bytes in select(vec![
            samples::qcow2("base"),
            samples::sparse_vmdk("parentFileNameHint=\"base\""),
            samples::differencing_vhd(1, "base"),
            samples::vhdx(1, Some(("relative_path", "base"))),
        ]),
        edits in prop::collection::vec((select(vec![0, 192 << 10, 256 << 10, (256 << 10) + 512]), 8..96_usize, any::<u8>()), 1..12),
    ) {
        let length = bytes.len();
        for (start, offset, byte) in edits {
            bytes[(start + offset) % length] = byte;
        }
        let header = header::read(Cursor::new(&bytes), 0, length as u64);
        prop_assert!(header.parent_paths.iter().all(|path| !path.is_empty()));
    }
}
