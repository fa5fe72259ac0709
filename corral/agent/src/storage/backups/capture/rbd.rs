//! Copies a Ceph disk from an RBD snapshot.

use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use corral_model::{BackupId, DiskId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::ChildStdout;
use tokio::time::timeout;

use super::part::Marks;
use crate::error::Error;
use crate::storage::backends::ceph::{CephPool, Change};
use crate::storage::sandbox::{Access, Program, Sandbox};
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::{Input, MIB, QemuImg};

/// The cluster size of the qcow2 files that tasks create.
const CLUSTER: u64 = 64 << 10;

/// The number of bytes that are read concurrently.
const WINDOW: u64 = 4 * MIB;

/// How long one read may take. Ceph takes about 30 s to give up on a hung OSD.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

const PROMPT: &str = "qemu-io> ";

/// Returns the snapshot of a backup, unless there is none or several attempts have left one each.
pub(in crate::storage) async fn find_mark(
    pool: &CephPool,
    disk: DiskId,
    backup: BackupId,
) -> Result<Option<String>, Error> {
    let mut names = pool.snapshots(disk).await?;
    names.retain(|name| Marks::Of(backup).includes(name));
    Ok(names.pop().filter(|_| names.is_empty()))
}

/// Copies a snapshot into an empty qcow2 file: all data, or the clusters that have changed since the snapshot `since`.
pub(in crate::storage) async fn copy(
    (pool, qemu): (&CephPool, &QemuImg),
    (disk, snapshot): (DiskId, &str),
    since: Option<&str>,
    target: Input,
    progress: &Progress,
) -> Result<(), Error> {
    match since {
        None => {
            qemu.copy(&Input(pool.backup_snapshot_reader(disk, snapshot).await), &target, progress).await?
        }
        Some(since) => {
            let changes = pool.changes(disk, since, snapshot).await?;
            let Input(mut overlay) = target;
            overlay["backing"] = pool.backup_snapshot_reader(disk, snapshot).await;
            copy_on_read(qemu, &Input(overlay), changes, progress).await?;
        }
    }
    // The objects of a removed snapshot may read as zeros.
    if !pool.snapshots(disk).await?.iter().any(|name| name == snapshot) {
        return Err(Error::Storage(format!("the RBD snapshot {snapshot} was removed during the copy")));
    }
    Ok(())
}

/// Returns reads of whole clusters that cover the changes and do not overlap.
///
/// QEMU recognizes zeros only if a read returns nothing else, and Ceph reports a new object from its start. Everything
/// but holes is therefore read in single clusters.
fn reads(mut changes: Vec<Change>) -> impl Iterator<Item = Range<u64>> {
    changes.sort_by_key(|change| change.bytes.start);
    let mut covered = 0;
    changes.into_iter().flat_map(move |Change { bytes, is_hole }| {
        let (start, end) =
            (covered.max(bytes.start / CLUSTER * CLUSTER), bytes.end.next_multiple_of(CLUSTER));
        let step = if is_hole { WINDOW } else { CLUSTER };
        covered = covered.max(end);
        (start..end).step_by(step as usize).map(move |at| at..end.min(at + step))
    })
}

/// Makes QEMU copy the changes from the backing image of `overlay` into the overlay's file. A range that holds only zeros
/// becomes zero clusters. The file does not record the backing image.
async fn copy_on_read(
    qemu: &QemuImg,
    overlay: &Input,
    changes: Vec<Change>,
    progress: &Progress,
) -> Result<(), Error> {
    let mut sandbox = Sandbox::default();
    let name = sandbox.name(&overlay.0, Access::Write)?;
    let mut command = sandbox.command(Program::Io).await;
    // The caller checks and syncs the file.
    command.args(["--copy-on-read", "--cache=unsafe", &name]);
    command.stdin(Stdio::piped()).stderr(Stdio::null());
    let mut running = qemu.0.spawn(&mut command).await.map_err(failed)?;
    let child = running.child();
    let (mut stdin, mut stdout) = child.stdin.take().zip(child.stdout.take()).expect("both should be piped");
    await_prompt(&mut stdout).await?;
    let mut run = async |command: &str| {
        stdin.write_all(format!("{command}\n").as_bytes()).await.map_err(failed)?;
        await_prompt(&mut stdout).await
    };
    let total = changes.iter().map(|it| it.bytes.end - it.bytes.start).fold(0, u64::saturating_add);
    let (mut begun, mut done) = (0, 0);
    for range in reads(changes) {
        run(&format!("aio_read -q {} {}", range.start, range.end - range.start)).await?;
        begun += range.end - range.start;
        if begun - done >= WINDOW {
            run("aio_flush").await?;
            done = begun;
            progress.set(done, total);
        }
    }
    run("aio_flush").await?;
    // Unlike `aio_flush`, this command makes the program fail if the qcow2 tables cannot be written.
    run("flush").await?;
    drop(stdin);
    let status = timeout(READ_TIMEOUT, child.wait()).await.map_err(failed)?.map_err(failed)?;
    if status.success() { Ok(()) } else { Err(failed(status)) }
}

/// Waits until `qemu-io` is ready for a command. Anything but its prompt is the error of a read.
async fn await_prompt(stdout: &mut ChildStdout) -> Result<(), Error> {
    let mut output = Vec::new();
    while output != PROMPT.as_bytes() {
        let read = timeout(READ_TIMEOUT, stdout.read_buf(&mut output)).await;
        if read.map_err(|_| failed("the Ceph pool does not respond; run `ceph status`"))?.map_err(failed)?
            == 0
        {
            return Err(failed("the program ended before it had read the changes from Ceph"));
        }
        if !PROMPT.as_bytes().starts_with(&output) {
            let text = String::from_utf8_lossy(&output).replace(PROMPT, "");
            return Err(failed(text.lines().next().unwrap_or_default()));
        }
    }
    Ok(())
}

fn failed(reason: impl ToString) -> Error {
    Error::Program { program: "qemu-io", reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;
    use crate::storage::work::qemu_img::tests::{filled, losing_tables};

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn reads_cover_exactly_the_changed_clusters(
            changes in prop::collection::vec((0..32 * MIB, 1..10 * MIB, any::<bool>()), 0..8),
        ) {
            let change = |(start, length, is_hole)| Change { bytes: start..start + length, is_hole };
            let changes: Vec<_> = changes.into_iter().map(change).collect();
            let reads: Vec<_> = reads(changes.clone()).collect();
            prop_assert!(reads.iter().all(|it| it.start % CLUSTER == 0 && it.end % CLUSTER == 0));
            for at in (0..44 * MIB).step_by(CLUSTER as usize) {
                let is_changed = changes.iter().any(|it| it.bytes.start < at + CLUSTER && at < it.bytes.end);
                prop_assert_eq!(reads.iter().filter(|read| read.contains(&at)).count(), usize::from(is_changed));
            }
        }
    }

    #[tokio::test]
    #[ignore = "needs qemu-img and qemu-io"]
    async fn failed_write_of_the_tables_fails_the_copy() {
        let directory = tempfile::tempdir().unwrap();
        let (file, qemu) = (directory.path().join("target"), QemuImg::default());
        for (mut overlay, succeeds) in [(Input::qcow2(&file), true), (losing_tables(&file), false)] {
            std::fs::write(&file, "").unwrap();
            qemu.create(&file, 1, None).await.unwrap();
            overlay.0["backing"] = filled(&directory.path().join("source")).0;
            let changes = vec![Change { bytes: 0..CLUSTER, is_hole: false }];
            let result = copy_on_read(&qemu, &overlay, changes, &Progress::default()).await;
            assert_eq!(result.is_ok(), succeeds, "{result:?}");
        }
    }

    #[tokio::test]
    #[ignore = "needs qemu-img and qemu-io"]
    async fn failed_read_fails_the_copy() {
        let directory = tempfile::tempdir().unwrap();
        let (file, qemu) = (directory.path().join("target"), QemuImg::default());
        for (sector, succeeds) in [(4096, true), (128, false)] {
            std::fs::write(&file, "").unwrap();
            qemu.create(&file, 4, None).await.unwrap();
            let Input(mut overlay) = Input::qcow2(&file);
            let fault = json!([{ "event": "read_aio", "sector": sector }]);
            let zeros = json!({ "driver": "null-co", "size": 4 * MIB, "read-zeroes": true });
            overlay["backing"] = json!({ "driver": "raw", "file": { "driver": "blkdebug", "inject-error": fault, "image": zeros } });
            let changes = vec![Change { bytes: 0..MIB, is_hole: false }];
            let result = copy_on_read(&qemu, &Input(overlay), changes, &Progress::default()).await;
            assert_eq!(result.is_ok(), succeeds, "{result:?}");
        }
    }
}
