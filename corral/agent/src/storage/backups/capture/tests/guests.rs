//! Tests with a private libvirt. The VMs have no operating system, so QEMU's monitor writes to their disks.
//!
//! Test tags: suite=libvirt

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use corral_model::{
    CaptureId, CaptureTask, Consistency, Disk, Epoch, Freeze, Instance, Manifest, VmId, VolumeId,
};
use zabra_testkit::eventually_async as eventually;

use super::bench::{Bench, DISK_MIB, output, qemu_io, unique};
use crate::LibvirtOptions;
use crate::host::probe_guest::boot_problem;
use crate::live_disks::LiveDisks;
use crate::shared::turns::PAUSES;
use crate::storage::backups::capture::release_guests;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/libvirt.sh");

/// The variable that holds libvirt's directory, inside the test's namespaces.
const VARIABLE: &str = "CORRAL_TEST_LIBVIRT";

/// A host with one VM that has two local disks.
struct Host {
    bench: Bench,
    socket: PathBuf,
    guest: Instance,
    disks: [Disk; 2],
}

impl Host {
    /// Returns the host if this process runs in the test's namespaces. Otherwise runs the current test again in new
    /// namespaces, and returns `None` once it has passed there.
    async fn enter() -> Option<Self> {
        let Some(directory) = std::env::var_os(VARIABLE).map(PathBuf::from) else {
            let directory = tempfile::tempdir().unwrap();
            std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
            // The shell stays, because libvirt needs a first process that reaps orphans.
            let script = "source \"$0\" && ip link set lo up && mount -t tmpfs tmpfs /run && ip netns add test && \
                          spawn_libvirt test \"$CORRAL_TEST_LIBVIRT\" test && \"$@\"; exit $?";
            let mut unshare = Command::new("unshare");
            unshare.args(["-nmpf", "--mount-proc", "--kill-child", "bash", "-c", script, SCRIPT]);
            unshare.arg(std::env::current_exe().unwrap());
            unshare.args(["--ignored", "--exact", std::thread::current().name().unwrap()]);
            let printed = output(unshare.env(VARIABLE, directory.path()).env("TMPDIR", directory.path()));
            assert!(printed.contains("test result: ok. 1 passed"), "{printed}");
            return None;
        };
        let (mut bench, socket) = (Bench::start().await, directory.join("run/libvirt-sock"));
        std::fs::set_permissions(bench.directory.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let options = LibvirtOptions { socket: socket.clone(), kvm: false, test_node: None };
        eventually("libvirt", async || options.connect().await.is_ok()).await;
        bench.context.guests = Some(std::sync::Arc::new(LiveDisks::new(options, bench.context.zone)));
        let (guest, disks) =
            (Instance { vm: VmId::from_bytes(unique()), epoch: Epoch(0) }, [(); 2].map(|()| bench.overlay()));
        let mut host = Self { bench, socket, guest, disks };
        host.start();
        Some(host)
    }

    fn virsh(&self, arguments: &[&str]) -> String {
        let uri = format!("qemu+unix:///system?socket={}", self.socket.display());
        output(Command::new("virsh").args(["-q", "-c", &uri]).args(arguments)).trim().to_owned()
    }

    fn start(&mut self) {
        self.guest.epoch.0 += 1;
        let (Instance { vm, epoch }, zone) = (self.guest, self.bench.context.zone);
        let disk = |disk: Disk, target: &str| {
            format!(
                "<disk type='file'><driver type='qcow2' discard='unmap'/><source file='{}'/><target dev='{target}'/>\
                 <alias name='ua-{}'/></disk>",
                self.bench.context.disks.disk(disk.id).display(),
                VolumeId::from_bytes(*disk.id.as_bytes())
            )
        };
        let xml = format!(
            "<domain type='qemu'><name>vm</name><uuid>{vm}</uuid><memory unit='MiB'>32</memory>\
             <metadata><corral:guest xmlns:corral='urn:corral' zone='{zone}' epoch='{epoch}'/></metadata>\
             <os><type arch='x86_64' machine='q35'>hvm</type></os><devices>{}{}</devices></domain>",
            disk(self.disks[0], "vda"),
            disk(self.disks[1], "vdc")
        );
        let file = self.bench.directory.path().join("domain.xml");
        std::fs::write(&file, xml).unwrap();
        self.virsh(&["create", file.to_str().unwrap()]);
    }

    fn io(&self, disk: Disk, command: &str) {
        let device = format!("/machine/peripheral/ua-{}/virtio-backend", disk.id);
        self.virsh(&["qemu-monitor-command", "vm", "--hmp", &format!("qemu-io -d {device} \"{command}\"")]);
    }

    /// Returns the number of dirty bitmaps that QEMU has.
    fn bitmaps(&self) -> usize {
        let query = r#"{"execute":"query-named-block-nodes","arguments":{"flat":true}}"#;
        self.virsh(&["qemu-monitor-command", "vm", query]).matches("\"recording\"").count()
    }

    fn is_paused(&self) -> bool {
        self.virsh(&["domstate", "vm"]) == "paused"
    }

    async fn hold(&self, freeze: Freeze, must_pause: bool) -> Result<CaptureId, String> {
        let id = CaptureId::from_bytes(unique());
        self.bench
            .run(CaptureTask::Hold { id, guest: self.guest, freeze, must_pause, agent_timeout_s: None })
            .await
            .map(|_| id)
    }

    async fn release(&self, id: CaptureId) -> Result<Option<Consistency>, String> {
        self.bench.run(CaptureTask::Release { id, guest: self.guest }).await.map(|result| result.consistency)
    }
}

#[tokio::test]
#[ignore = "needs root and libvirt"]
async fn increments_of_a_running_vm_restore_each_backup() {
    let Some(host) = Host::enter().await else { return };
    let disk = host.disks[0];
    host.bench.check_backups(disk, Some(host.guest), true, async |command| host.io(disk, command)).await;
    assert_eq!(host.bitmaps(), 0);
}

#[tokio::test]
#[ignore = "needs root and libvirt"]
async fn bitmaps_survive_a_stop_but_not_a_crash() {
    let Some(mut host) = Host::enter().await else { return };
    let (disks, guests) = (host.disks, host.bench.context.guests.clone().unwrap());
    let (first, _) = host.bench.back_up(host.bench.capture(&disks, None, Some(host.guest))).await;
    host.io(disks[1], "write -P 1 32M 64k");
    host.virsh(&["destroy", "vm"]);
    let (second, copies) = host.bench.back_up(host.bench.capture(&disks, first.backup, None)).await;
    assert!(copies.values().all(|copy| copy.parent == first.backup), "{copies:?}");
    qemu_io(host.bench.context.disks.capture(second.id).join(Manifest::disk_file(1)), "read -P 1 32M 64k");

    host.start();
    let mut mixed = host.bench.capture(&disks, second.backup, Some(host.guest));
    mixed.disks[0].parent = None;
    let (third, copies) = host.bench.back_up(mixed).await;
    assert_eq!([copies[&0].parent, copies[&1].parent], [None, second.backup]);
    assert_eq!(host.bitmaps(), 6);
    host.bench.settle(&third, second.backup).await;
    assert_eq!(host.bitmaps(), 2);
    assert_eq!(guests.grow(host.guest, disks[1].id, 2 * DISK_MIB).await.unwrap(), 2 * DISK_MIB);

    let pid = std::fs::read_to_string(host.socket.with_file_name("qemu/vm.pid")).unwrap();
    zabra_testkit::signal(pid.trim().parse().unwrap(), "KILL").unwrap();
    eventually("the crash", async || host.virsh(&["list"]).is_empty()).await;
    host.start();
    let (fourth, copies) =
        host.bench.back_up(host.bench.capture(&disks, second.backup, Some(host.guest))).await;
    assert!(copies.values().all(|copy| copy.parent.is_none()), "{copies:?}");
    host.bench.settle(&fourth, None).await;
    assert_eq!((host.bitmaps(), host.virsh(&["checkpoint-list", "vm"])), (0, String::new()));
}

#[tokio::test]
#[ignore = "needs root and libvirt"]
async fn hold_ends_only_its_own_pause_and_always_ends_it() {
    let Some(host) = Host::enter().await else { return };
    assert!(host.hold(Freeze::Required, true).await.unwrap_err().contains("guest agent is not running"));
    let id = host.hold(Freeze::IfPossible, false).await.unwrap();
    assert!(!host.is_paused());
    assert_eq!(host.release(id).await, Ok(Some(Consistency::Crash)));

    let id = host.hold(Freeze::IfPossible, true).await.unwrap();
    assert!(host.is_paused() && PAUSES.try_enter(host.guest.vm).is_none());
    assert_eq!(host.release(id).await, Ok(Some(Consistency::Crash)));
    assert!(!host.is_paused());

    let id = host.hold(Freeze::Never, true).await.unwrap();
    host.virsh(&["resume", "vm"]);
    assert!(host.release(id).await.unwrap_err().contains("continued or stopped"));

    let id = host.hold(Freeze::Never, true).await.unwrap();
    host.bench.captures.end_write_pauses().await;
    assert!(!host.is_paused() && host.release(id).await.is_err());

    let id = host.hold(Freeze::Never, true).await.unwrap();
    let marker = host.bench.context.disks.disk_directory().join(format!("holds/{}.paused", host.guest.vm));
    let record = std::fs::read(&marker).unwrap();
    eventually("the time limit", async || !host.is_paused()).await;
    assert!(host.release(id).await.unwrap_err().contains("within 10 s"));

    host.virsh(&["suspend", "vm"]);
    assert!(host.hold(Freeze::Never, true).await.unwrap_err().contains("is paused"));
    assert!(host.is_paused() && !marker.exists());

    // This is the state that a killed process leaves.
    std::fs::write(&marker, record).unwrap();
    release_guests(&host.bench.context.disks);
    eventually("the guest to resume", async || !host.is_paused() && !marker.exists()).await;
}

/// Emulation stands in for KVM, with which Linux does not boot on every test machine.
#[tokio::test]
#[ignore = "needs root and libvirt"]
async fn probe_guest_tells_a_kernel_that_boots_from_one_that_does_not() {
    let Some(host) = Host::enter().await else { return };
    let options = LibvirtOptions { socket: host.socket.clone(), kvm: false, test_node: None };
    let mut files = std::fs::read_dir("/boot").unwrap().map(|entry| entry.unwrap().path());
    let kernel = files.find(|file| file.to_string_lossy().contains("vmlinuz-")).unwrap();
    let copy = host.bench.directory.path().join("kernel");
    std::fs::copy(kernel, &copy).unwrap();
    assert_eq!(boot_problem(&options, &copy).await.unwrap(), None);
    std::fs::write(&copy, "no kernel").unwrap();
    assert!(boot_problem(&options, &copy).await.unwrap().is_some());
    assert!(!host.virsh(&["list", "--all"]).contains("corral-probe"));
}
