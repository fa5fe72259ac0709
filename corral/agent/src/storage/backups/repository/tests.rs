//! Tests of the tasks on real and simulated repositories.
//!
//! Test tags: suite=restic

mod damage;
mod faults;
mod rig;
mod s3;
mod sectors;

use std::fs;
use std::io::Cursor;

use corral_model::{BootTest, Manifest, RepositoryTask as Task, Transaction, UefiStore, VmId};
use corral_model::{Epoch, Resource as _};

use self::rig::{Cloud, FIXTURE, PASSWORD, backup, copy_tree, files_below, qemu_io, refusal};
use super::manifest::encode;
use crate::shared::firmware;

/// Takes a full backup and an increment, restores both in another cloud, and deletes them.
async fn exercise(first: &Cloud, second: &Cloud) {
    let full = first.back_up(1, None, &["write -P 1 0 192k"]).await;
    let increment = first.back_up(2, Some(1), &["write -P 2 0 64k", "write -z 64k 64k"]).await;
    first.run(Task::Publish(increment.clone().into())).await.unwrap();
    let renamed = Manifest { name: "other".into(), ..increment.clone() };
    refusal(first.run(Task::Publish(renamed.into())).await, "a different backup");

    second.open(false).await.unwrap();
    assert_eq!(second.list().await, [backup(1), backup(2)]);
    assert_eq!(second.run(Task::List { after: Some(backup(1)) }).await.unwrap().backups, [backup(2)]);
    let read = second.run(Task::Read([1, 2, 3].map(backup).into())).await.unwrap();
    assert_eq!((read.manifests, read.unreadable), (vec![full, increment], vec![]));
    assert_eq!(second.defect(2).await, None);
    second.check_restore(1, &["read -P 1 0 192k", "read -P 0 192k 1M"]).await;
    second.check_restore(2, &["read -P 2 0 64k", "read -P 0 64k 64k", "read -P 1 128k 64k"]).await;

    refusal(first.run(Task::Forget([backup(1)].into())).await, "delete the increment first");
    let expire = |kept| Task::Expire { surplus: [backup(2)].into(), kept: [backup(kept)].into() };
    refusal(first.run(expire(3)).await, "which retention would keep");
    assert_eq!(second.list().await.len(), 2);
    first.run(expire(1)).await.unwrap();
    assert_eq!(second.list().await, [backup(1)]);
    first.run(Task::Forget([backup(1), backup(2)].into())).await.unwrap();
    first.prune().await.unwrap();
    assert_eq!(second.list().await, []);
}

#[tokio::test]
#[ignore = "needs restic and qemu-img"]
async fn backups_are_restored_by_another_cloud_and_leave_no_data_when_deleted() {
    let first = Cloud::real().await;
    exercise(&first, &first.neighbor(true).await).await;
    assert_eq!(files_below(&first.directory().join("data")), []);
}

#[tokio::test]
async fn simulated_backups_are_restored_by_another_simulated_cloud() {
    let first = Cloud::new(false).await;
    first.open(true).await.unwrap();
    exercise(&first, &first.neighbor(false).await).await;
    assert_eq!(files_below(&first.directory()).len(), 1);
}

#[tokio::test]
#[ignore = "needs restic and qemu-img"]
async fn frozen_repository_of_format_1_is_restored_without_a_write() {
    let cloud = Cloud::new(true).await;
    copy_tree(FIXTURE.as_ref(), &cloud.directory());
    cloud.change(|spec| spec.is_read_only = true).await;
    let before = files_below(&cloud.directory());
    cloud.open(true).await.unwrap();
    cloud.check_restore(2, &["read -P 2 0 64k", "read -P 0 64k 64k", "read -P 1 128k 64k"]).await;
    for task in [Task::Forget([backup(2)].into()), Task::Prune { unfinished: [].into() }, Task::SaveState] {
        refusal(cloud.run(task).await, "read-only");
    }
    assert_eq!(files_below(&cloud.directory()), before);
    // restic creates this directory for its first lock.
    assert!(!cloud.directory().join("locks").exists());
}

#[tokio::test]
#[ignore = "needs restic, jq and qemu-img"]
async fn commands_in_the_manual_restore_the_frozen_repository() {
    let page = include_str!("../../../../../../docs/corral/reference/backups.md");
    let section = page.split("\n## ").find(|it| it.starts_with("Restore without Corral")).unwrap();
    let script: String = section.split("```sh\n").skip(1).filter_map(|it| it.split("```").next()).collect();
    let script = script.replace("backup=ID", &format!("backup={}", backup(2)));
    let home = tempfile::tempdir().unwrap();
    let mut shell = std::process::Command::new("sh");
    shell.args(["-ec", &script]).current_dir(&home).env("RESTIC_CACHE_DIR", home.path().join("cache"));
    let output = shell.env("RESTIC_REPOSITORY", FIXTURE).env("RESTIC_PASSWORD", PASSWORD).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    qemu_io(
        &home.path().join("volume-0.qcow2"),
        &["read -P 2 0 64k", "read -P 0 64k 64k", "read -P 1 128k 64k"],
    );
}

#[tokio::test]
#[ignore = "needs restic and qemu-img"]
async fn repository_is_created_only_once_and_only_in_an_empty_directory() {
    for is_real in [true, false] {
        let cloud = Cloud::new(is_real).await;
        let (directory, moved) = (cloud.directory(), cloud.directory().with_extension("moved"));
        refusal(cloud.run(Task::List { after: None }).await, "has not been opened");
        refusal(cloud.open(false).await, "finds no repository");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("letter"), "").unwrap();
        refusal(cloud.open(true).await, "neither empty nor a repository");
        fs::remove_file(directory.join("letter")).unwrap();
        cloud.open(true).await.unwrap();

        let other_kind = cloud.neighbor(!is_real).await;
        refusal(other_kind.open(true).await, "simulated VMs");
        let stranger = cloud.neighbor(is_real).await;
        stranger.set_credentials("guess", None).await;
        refusal(stranger.open(true).await, "the password is wrong");

        // This is how an unmounted directory looks.
        zabra_system::file::rename(&directory, &moved).unwrap();
        fs::create_dir(&directory).unwrap();
        refusal(cloud.open(true).await, "finds no repository");
        let message = cloud.run(Task::SaveState).await.unwrap_err().to_string();
        assert!(message.contains("finds no repository") && !message.contains("/vault"), "{message}");
        assert_eq!(files_below(&directory), []);
        if is_real {
            copy_tree(FIXTURE.as_ref(), &directory);
        } else {
            cloud.neighbor(false).await.open(true).await.unwrap();
        }
        refusal(cloud.run(Task::SaveState).await, "a different repository");
    }
}

#[tokio::test]
#[ignore = "needs restic"]
async fn saved_state_reports_the_preceding_one_of_another_task_in_its_zone() {
    let cloud = Cloud::real().await;
    let other = cloud.neighbor(true).await;
    other.open(false).await.unwrap();
    let (first, previous) = cloud.save_state(1).await;
    assert_eq!((first.is_some(), previous), (true, None));
    other.save_state(2).await;
    let (second, previous) = cloud.save_state(3).await;
    assert_eq!((second > first, previous), (true, first));
    let (repeated, previous) = cloud.save_state(3).await;
    assert_eq!((repeated > second, previous), (true, first));
}

#[tokio::test]
async fn prune_removes_only_this_clouds_abandoned_uploads() {
    let cloud = Cloud::new(false).await;
    cloud.open(true).await.unwrap();
    let other = cloud.neighbor(false).await;
    other.open(false).await.unwrap();
    let repeated = cloud.upload(1, None, &[]).await;
    cloud.back_up(1, None, &[]).await;
    let (abandoned, listed, recent) = (
        cloud.upload(2, None, &[]).await,
        cloud.upload(3, None, &[]).await,
        cloud.upload(4, None, &[]).await,
    );
    let foreign = other.upload(5, None, &[]).await;
    // The plan of the prune is older than this record.
    let record = Transaction::default().create(corral_model::Backup::path(cloud.zone, backup(4)), &0);
    cloud.store.commit(&record).await.unwrap();
    cloud.run(Task::Prune { unfinished: [backup(3)].into() }).await.unwrap();
    for manifest in [repeated, abandoned] {
        refusal(cloud.run(Task::Publish(manifest.into())).await, "no longer in the repository");
    }
    for manifest in [listed, recent, foreign] {
        cloud.run(Task::Publish(manifest.into())).await.unwrap();
    }
    assert_eq!(cloud.defect(1).await, None);
    let orphan = cloud.upload(6, Some(2), &[]).await;
    refusal(cloud.run(Task::Publish(orphan.into())).await, "take a full backup");

    let lost = cloud.back_up(7, None, &[]).await.volumes[0].file.snapshot.clone();
    cloud.back_up(8, Some(7), &[]).await;
    fs::remove_dir_all(cloud.directory().join(&lost)).unwrap();
    let listed = cloud.run(Task::List { after: None }).await.unwrap();
    assert_eq!(listed.missing_snapshots, [lost.clone()].into());
    refusal(cloud.run(Task::Publish(cloud.upload(9, Some(8), &[]).await.into())).await, &lost);
}

#[tokio::test]
#[ignore = "needs restic and qemu-img"]
async fn forged_backups_are_defects_and_are_never_restored() {
    let cloud = Cloud::real().await;
    let secret = cloud.home.path().join("secret");
    fs::write(&secret, [7; 4096]).unwrap();
    let backed = cloud.capture(1, &[]);
    let mut rebase = std::process::Command::new("qemu-img");
    assert!(
        rebase.args(["rebase", "-u", "-F", "raw", "-b"]).args([&secret, &backed]).status().unwrap().success()
    );
    let with_backing_file = cloud.upload_capture(1, None).await;
    fs::write(cloud.capture(2, &[]), [0; 4096]).unwrap();
    let raw = cloud.upload_capture(2, None).await;
    let good = cloud.upload(3, None, &["write 0 64k"]).await;
    let changed = |change: fn(&mut corral_model::SavedVolume)| {
        let mut manifest = good.clone();
        change(&mut manifest.volumes[0]);
        manifest
    };
    for (manifest, defect) in [
        (with_backing_file, "refers to another file"),
        (raw, "not a qcow2"),
        (changed(|it| it.file.sha256 = "0".repeat(64)), "checksum differs"),
        (changed(|it| it.file.bytes = 1), "larger than expected"),
        (changed(|it| it.size_mib = 1), "virtual size differs"),
        (changed(|it| it.parent = Some(backup(9))), "does not have the backup"),
    ] {
        let number = manifest.id.as_bytes()[0];
        let snapshot = cloud.forge(number, &encode(&manifest).unwrap());
        let found = cloud.defect(number).await.unwrap();
        assert!(found.contains(defect), "{found}");
        refusal(cloud.restore(number).await, defect);
        fs::remove_file(snapshot).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs restic and qemu-img"]
async fn image_with_wrong_refcounts_is_a_defect() {
    let cloud = Cloud::real().await;
    let file = cloud.capture(1, &["write 0 64k"]);
    let mut bytes = fs::read(&file).unwrap();
    // The third cluster is the refcount block, and the sixth holds the data.
    bytes[(2 << 16) + 2 * 5 + 1] = 0;
    fs::write(file, bytes).unwrap();
    cloud.run(Task::Publish(cloud.upload_capture(1, None).await.into())).await.unwrap();
    let defect = cloud.defect(1).await.unwrap();
    assert!(defect.contains("refcount"), "{defect}");
}

#[tokio::test]
#[ignore = "needs restic and qemu-img"]
async fn cyclic_and_unreadable_manifests_are_reported() {
    let cloud = Cloud::real().await;
    for (number, parent) in [(1, 2), (2, 1)] {
        cloud.forge(number, &encode(&cloud.upload(number, Some(parent), &[]).await).unwrap());
    }
    assert!(cloud.defect(1).await.unwrap().contains("lead to no full backup"));
    cloud.forge(3, br#"{"format":2}"#);
    let damaged = cloud.forge(4, b"{");
    let read = cloud.run(Task::Read([backup(3), backup(4)].into())).await.unwrap();
    assert!(
        matches!(&read.unreadable[..], [(_, a), (_, b)] if a.contains("upgrade") && b.contains("invalid"))
    );
    refusal(cloud.run(Task::Verify { backup: backup(3), boot: None }).await, "upgrade Corral");

    // restic itself only warns about this, and lists the other snapshots.
    fs::remove_file(&damaged).unwrap();
    fs::write(damaged.with_file_name("0".repeat(64)), [0; 100]).unwrap();
    for task in
        [Task::List { after: None }, Task::Read([backup(4)].into()), Task::Prune { unfinished: [].into() }]
    {
        refusal(cloud.run(task).await, "cannot be read");
    }
}

#[tokio::test]
async fn uefi_variables_replace_those_of_a_stopped_vm() {
    let (cloud, vm) = (Cloud::new(false).await, VmId::from_bytes([7; 16]));
    cloud.open(true).await.unwrap();
    let mut variables = crate::storage::simulated_firmware().remove(0).defaults;
    variables[2000] = 1;
    fs::write(cloud.capture(1, &[]).with_file_name(Manifest::UEFI_FILE), &variables).unwrap();
    cloud.run(Task::Publish(cloud.upload_capture(1, None).await.into())).await.unwrap();
    cloud.back_up(2, None, &[]).await;
    let boot = Some(BootTest { text: None, timeout_seconds: 1 });
    assert!(cloud.run(Task::Verify { backup: backup(1), boot }).await.unwrap().booted.is_some());

    let store = UefiStore { epoch: Epoch(3), ..UefiStore::default() };
    let records = store.create(cloud.zone, vm).create(corral_model::path::vm(cloud.zone, vm), &0);
    cloud.store.commit(&records).await.unwrap();
    for (number, expected) in [(1, Some(&variables)), (2, None)] {
        cloud.run(Task::RestoreUefi { backup: backup(number), vm }).await.unwrap();
        let (packed, _) = cloud.store.client().get(UefiStore::image_path(cloud.zone, vm)).await.unwrap();
        let mut image = Vec::new();
        let _ = std::io::copy(&mut flate2::read::ZlibDecoder::new(&packed[..]), &mut image);
        assert_eq!(Some(&image).filter(|it| !it.is_empty()), expected);
        let records = cloud.store.read([UefiStore::path(cloud.zone, vm)]).await.unwrap();
        let layout = expected.and_then(|bytes| firmware::layout(bytes));
        assert_eq!(
            records.uefi_stores.spec(vm).unwrap().record,
            UefiStore { is_closed: true, layout, ..store.clone() }
        );
    }

    let running = serde_json::json!({ "wanted": "running", "host": null, "epoch": 4, "lease": "10.77.0.5" });
    let start = Transaction::default().create(corral_model::path::allocation(cloud.zone, vm), &running);
    cloud.store.commit(&start).await.unwrap();
    refusal(cloud.run(Task::RestoreUefi { backup: backup(1), vm }).await, "has been started");
}

#[tokio::test]
async fn saved_cluster_state_is_exact_while_it_changes() {
    let cloud = Cloud::new(false).await;
    cloud.open(true).await.unwrap();
    let client = cloud.store.client().clone();
    // These two are read first and last.
    for path in ["/!", "/~"] {
        client.create(path, "0").await.unwrap();
    }
    client.create("/session", "").ephemeral().await.unwrap();
    client.create("/~/job-", "").sequential().await.unwrap();
    client.delete("/~/job-0000000000").await.unwrap();
    let writer = tokio::spawn(async move {
        for number in 1..=u32::MAX {
            let text = number.to_string();
            client.transaction().set("/!", &text, -1).set("/~", &text, -1).commit().await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    });
    cloud.run(Task::SaveState).await.unwrap();
    writer.abort();

    let files = files_below(&cloud.directory());
    let (_, bytes) = files.iter().find(|(path, _)| path.ends_with(super::STATE_FILE)).unwrap();
    let (_, tree) = zabra_backup::read(Cursor::new(bytes), &|_| ()).unwrap();
    tree.check().unwrap();
    let [first, last] = ["/apps/corral/!", "/apps/corral/~"].map(|path| tree.get(path).unwrap());
    assert_eq!((first.data(), first.version()), (last.data(), last.version()));
    assert!(first.version() > 0);
    assert_eq!(last.persisted().cversion, 1);
    assert!(last.shared_acl().is_some(), "only the cloud's key should give access");
    assert!(tree.get("/apps/corral/session").is_none());
}
