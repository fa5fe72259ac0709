//! Captures in real agents: their files, their locks, and faults.

use corral_model::{
    BackupId, Capture, CaptureId, CaptureTask, CapturedDisk, Consistency, CopiedDisk, Epoch, Freeze,
    Instance, Manifest, VmId,
};

use super::*;
use crate::storage::backups::capture::tests::bench::Reference;

fn new_capture(disks: &[Disk], parent: Option<BackupId>) -> Capture {
    Capture {
        id: CaptureId::from_bytes(new_id()),
        vm: VmId::from_bytes([5; 16]),
        backup: Some(BackupId::from_bytes(new_id())),
        disks: disks
            .iter()
            .zip(0..)
            .map(|(&disk, device)| CapturedDisk { device, disk, parent, snapshot: None })
            .collect(),
        guest: None,
        saves_vm_files: false,
    }
}

fn scratch_file(site: &Site, capture: &Capture, name: &str) -> std::path::PathBuf {
    site.file("captures/x").with_file_name(capture.id.to_string()).join(name)
}

async fn stage(site: &Site, capture: &Capture) -> Result<TaskId, String> {
    let id = site.assign(Task::Capture(CaptureTask::Stage(capture.clone()))).await;
    site.finish(id).await.map(|_| id)
}

/// Completes a staged capture, and returns the copy of its first disk.
async fn finish(site: &Site, capture: &Capture) -> Result<CopiedDisk, String> {
    site.run(Task::Capture(CaptureTask::PointInTime(capture.clone()))).await?;
    Ok(site.run(Task::Capture(CaptureTask::Copy(capture.clone()))).await?.capture.unwrap().disks[&0])
}

/// Drops all tasks, and waits until the agent has only these files.
async fn clear(site: &Site, files: &[std::path::PathBuf]) {
    site.edit(|plan| plan.tasks.clear()).await;
    eventually("the scratch files to be removed", async || (site.files() == files).then_some(())).await;
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io and qemu-storage-daemon"]
async fn capture_continues_or_fails_cleanly_when_its_agent_or_daemon_is_killed() {
    let rig = Rig::start().await;
    for mut site in [rig.pool().started().await, rig.host().started().await] {
        let (disk, reference) = (filled_disk(&site, 4).await, Reference::new(16));
        reference.apply("write -P 7 0 4M");
        let (files, is_pool, mut parent) = (site.files(), disk.location.pool().is_some(), None);
        let image = if is_pool { site.grant(disk, 1, true).await.into() } else { site.file(disk.id) };
        // The number is that of the steps that are complete before the kill.
        for (byte, (steps, with_daemon)) in
            (10..).zip([(3, false), (1, false), (2, false), (1, true), (2, true), (3, true)])
        {
            let write = format!("write -P {byte} {}k 64k", byte * 128);
            qemu_io(&image, &write);
            reference.apply(&write);
            let capture = new_capture(&[disk], parent);
            stage(&site, &capture).await.unwrap();
            for step in [CaptureTask::PointInTime, CaptureTask::Copy].into_iter().take(steps - 1) {
                site.run(Task::Capture(step(capture.clone()))).await.unwrap();
            }
            site.kill();
            if with_daemon {
                site.kill_daemon();
            }
            site.start().await;
            // The copy may have ended between `PointInTime` and the kill.
            match finish(&site, &capture).await {
                Ok(copy) => {
                    assert!(steps > 1);
                    reference.add(
                        capture.backup,
                        copy,
                        &scratch_file(&site, &capture, &Manifest::disk_file(0)),
                    );
                    parent = capture.backup;
                }
                Err(reason) => assert!(steps < 3 && reason.contains("restarted"), "{reason}"),
            }
            clear(&site, &files).await;
            if is_pool {
                let is_exported = async || (site.daemon_files() == files).then_some(());
                eventually("the daemon to have only the disk open", is_exported).await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io and qemu-storage-daemon"]
async fn bitmap_that_was_open_in_a_crash_gives_a_full_copy_and_does_not_prevent_growing() {
    let rig = Rig::start().await;
    for site in [rig.pool().started().await, rig.host().started().await] {
        let disk = filled_disk(&site, 4).await;
        let (files, full) = (site.files(), new_capture(&[disk], None));
        stage(&site, &full).await.unwrap();
        finish(&site, &full).await.unwrap();
        clear(&site, &files).await;
        let mut crash = Command::new("qemu-io");
        crash.args(["-c", "write -P 8 8M 64k", "-c", "flush", "-c", "sigraise 9"]).arg(site.file(disk.id));
        assert!(!crash.output().unwrap().status.success());

        let next = new_capture(&[disk], full.backup);
        stage(&site, &next).await.unwrap();
        assert_eq!(finish(&site, &next).await.unwrap().parent, None);
        qemu_io(scratch_file(&site, &next, &Manifest::disk_file(0)), "read -P 8 8M 64k");
        // The scratch files are still in the plan, but the disk is free.
        assert_eq!(site.run(Task::Grow { disk, size_mib: 32, guest: None }).await.unwrap().size_mib, 32);
    }
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io, qemu-storage-daemon and a mount namespace"]
async fn capture_that_does_not_fit_fails_before_the_point_in_time_copy() {
    let rig = Rig::start().await;
    let mut pool = rig.pool();
    pool.tmpfs_mib = Some(64);
    let pool = pool.started().await;
    let disk = filled_disk(&pool, 32).await;
    let (url, files) = (pool.grant(disk, 1, true).await, pool.files());
    assert!(stage(&pool, &new_capture(&[disk], None)).await.unwrap_err().contains("does not fit"));
    assert_eq!(pool.files(), files);
    qemu_io(url, "write -P 8 0 32M");
}

#[tokio::test]
async fn simulated_capture_saves_sizes_and_user_data() {
    let rig = Rig::start().await;
    let mut host = rig.host();
    host.settings.is_real = false;
    let host = host.started().await;
    let disk = host.new_disk();
    host.run(Task::Create { disk, size_mib: 48, source: DiskSource::Blank }).await.unwrap();
    let (files, parent) = (host.files(), Some(BackupId::from_bytes(new_id())));
    let capture = Capture { saves_vm_files: true, ..new_capture(&[disk], parent) };
    let (id, vm) = (capture.id, capture.vm);
    let spec = json!({
        "name": "web", "display_name": "", "account": vm, "template": vm, "offering": vm, "restart": true, "created_ms": 0,
        "size": { "cpus": 1, "mhz": 1, "memory_mib": 1, "disk_mib": 1 }, "seed": { "user_data": "aGVsbG8=" },
    });
    let record = path::vm(ZONE, vm);
    rig.store
        .create_missing_znodes([record.rsplit_once('/').unwrap().0.to_owned()].into_iter())
        .await
        .unwrap();
    rig.store.commit(&Transaction::default().create(record, &spec)).await.unwrap();

    stage(&host, &capture).await.unwrap();
    let early = host.run(Task::Capture(CaptureTask::Copy(capture.clone()))).await;
    assert!(early.unwrap_err().contains("have not been captured"));
    let guest = Instance { vm, epoch: Epoch(1) };
    let release = Task::Capture(CaptureTask::Release { id, guest });
    assert!(host.run(release.clone()).await.is_err(), "the guest was never held");
    let hold = host
        .assign(Task::Capture(CaptureTask::Hold {
            id,
            guest,
            freeze: Freeze::Required,
            must_pause: true,
            agent_timeout_s: None,
        }))
        .await;
    host.finish(hold).await.unwrap();
    assert_eq!(host.run(release).await.unwrap().capture.unwrap().consistency, Some(Consistency::Frozen));
    // The disk lacks the bitmap of the parent.
    assert_eq!(
        finish(&host, &capture).await.unwrap(),
        CopiedDisk { size_mib: 48, bytes: 256 << 10, parent: None }
    );
    let file = |name: &str| scratch_file(&host, &capture, name);
    assert_eq!(crate::storage::simulated_image::size_mib(&file(&Manifest::disk_file(0))).unwrap(), 48);
    assert_eq!(std::fs::read_to_string(file(Manifest::USER_DATA_FILE)).unwrap(), "hello");
    clear(&host, &files).await;
}
