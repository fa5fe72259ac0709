//! Sorts the clusters of a new qcow2 file: first the tables, then the data in the guest's order.
//!
//! QEMU's backup job allocates clusters in the order in which its parallel requests finish. restic deduplicates chunks of
//! about 1 MiB, so it would find almost none of them again in the next full backup. `qemu-img convert` would need the
//! scratch space twice, so the clusters swap places within the file. The set of used clusters stays the same, and with it
//! the refcounts. An interruption destroys the file, so the file must not have its final name yet.

use std::fs::File;
use std::io::{Error as IoError, Result as IoResult};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::error::Error;

const CLUSTER: u64 = 64 << 10;

/// The bits of a table entry that hold an offset.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;

/// The flag of an L2 entry for a compressed cluster.
const COMPRESSED: u64 = 1 << 62;

/// The maximum size of the L1 table and of the refcount table in bytes, as in QEMU.
const TABLE_BYTES_MAX: u64 = 32 << 20;

/// Marks a cluster that does not move, or has moved already.
const STAYS: u32 = u32::MAX;

/// Sorts a complete qcow2 file that no process has open.
pub(super) async fn sort_clusters(path: &Path) -> Result<(), Error> {
    let sort = async {
        let file = File::options().read(true).write(true).open(path)?;
        tokio::task::spawn_blocking(move || sort(&file)).await?
    };
    sort.await.map_err(Error::file("sorting the clusters of", path))
}

fn sort(file: &File) -> IoResult<()> {
    let mut header = [0; 80];
    file.read_exact_at(&mut header, 0)?;
    let field = |at: usize, bytes: usize| {
        header[at..at + bytes].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    };
    // The fields are the version, the cluster size, the number of snapshots and the incompatible features.
    if [field(4, 4), field(20, 4), field(60, 4), field(72, 8)] != [3, 16, 0, 0] {
        return Err(unexpected());
    }
    let mut refcounts = Table::read(file, field(48, 8), field(56, 4) * CLUSTER)?;
    let mut l1 = Table::read(file, field(40, 8), field(36, 4) * 8)?;

    // A confined VM's QEMU has written the file, so every offset is checked. Four bytes suffice for 256 TiB.
    let count = u32::try_from(file.metadata()?.len().div_ceil(CLUSTER)).map_err(|_| unexpected())?;
    let (mut targets, mut used) = (vec![STAYS; count as usize], 0);
    let mut rank = |table: &Table| {
        for cluster in table.clusters() {
            match usize::try_from(cluster?).ok().and_then(|at| targets.get_mut(at)) {
                Some(target) if *target == STAYS => (*target, used) = (used, used + 1),
                _ => return Err(unexpected()),
            }
        }
        Ok(())
    };
    rank(&refcounts)?;
    rank(&l1)?;
    for cluster in l1.clusters() {
        rank(&Table::read(file, cluster? * CLUSTER, CLUSTER)?)?;
    }
    let places: Vec<u32> = (0..count).filter(|&at| targets[at as usize] != STAYS).collect();
    targets.iter_mut().filter(|it| **it != STAYS).for_each(|it| *it = places[*it as usize]);
    drop(places);

    for cluster in l1.clusters() {
        let mut l2 = Table::read(file, cluster? * CLUSTER, CLUSTER)?;
        l2.redirect(file, &targets)?;
    }
    l1.redirect(file, &targets)?;
    refcounts.redirect(file, &targets)?;
    permute(file, &mut targets)
}

/// Moves each cluster to its target, one cycle of the permutation after the other.
fn permute(file: &File, targets: &mut [u32]) -> IoResult<()> {
    let (mut carried, mut displaced) = (vec![0; CLUSTER as usize], vec![0; CLUSTER as usize]);
    for start in 0..targets.len() {
        if targets[start] == STAYS || targets[start] as usize == start {
            continue;
        }
        file.read_exact_at(&mut carried, start as u64 * CLUSTER)?;
        let mut at = start;
        while targets[at] != STAYS {
            at = std::mem::replace(&mut targets[at], STAYS) as usize;
            file.read_exact_at(&mut displaced, at as u64 * CLUSTER)?;
            file.write_all_at(&carried, at as u64 * CLUSTER)?;
            std::mem::swap(&mut carried, &mut displaced);
        }
    }
    Ok(())
}

/// An L1 table, L2 table or refcount table.
struct Table {
    offset: u64,
    entries: Vec<u64>,
}

impl Table {
    fn read(file: &File, offset: u64, length: u64) -> IoResult<Self> {
        if length > TABLE_BYTES_MAX {
            return Err(unexpected());
        }
        let mut bytes = vec![0; length as usize];
        file.read_exact_at(&mut bytes, offset)?;
        Ok(Self { offset, entries: bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect() })
    }

    /// Iterates over the numbers of the clusters to which the entries point.
    fn clusters(&self) -> impl Iterator<Item = IoResult<u64>> {
        self.entries.iter().filter(|entry| *entry & OFFSET != 0).map(|entry| {
            let is_plain = entry & COMPRESSED == 0 && (entry & OFFSET).is_multiple_of(CLUSTER);
            if is_plain { Ok((entry & OFFSET) / CLUSTER) } else { Err(unexpected()) }
        })
    }

    /// Makes the entries point to the targets of their clusters, and writes the table to the place where it was read.
    fn redirect(&mut self, file: &File, targets: &[u32]) -> IoResult<()> {
        for entry in self.entries.iter_mut().filter(|entry| **entry & OFFSET != 0) {
            let target = targets.get(((*entry & OFFSET) / CLUSTER) as usize).ok_or_else(unexpected)?;
            *entry = *entry & !OFFSET | (u64::from(*target) * CLUSTER);
        }
        file.write_all_at(&Vec::from_iter(self.entries.iter().flat_map(|it| it.to_be_bytes())), self.offset)
    }
}

fn unexpected() -> IoError {
    IoError::other("the file is not a plain qcow2 image")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run(program: &str, arguments: &[&str]) {
        let output = Command::new(program).args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }

    #[tokio::test]
    #[ignore = "needs qemu-img"]
    async fn same_data_gives_the_same_file_in_any_order_of_writes() {
        let directory = tempfile::tempdir().unwrap();
        // The writes use three L2 tables, and two of them make zero clusters.
        let mut writes =
            Vec::from_iter((0..60_u64).map(|it| format!("write -P {it} {} 64k", (it % 3) << 29 | it << 16)));
        writes.extend(["write -z 100M 64k".into(), "write 101M 64k".into()]);
        let mut files = Vec::new();
        for step in [1, 7, 61] {
            let [file, before] =
                ["sorted", "before"].map(|it| format!("{}/{it}{step}", directory.path().display()));
            run("qemu-img", &["create", "-f", "qcow2", &file, "2G"]);
            let shuffled = (0..writes.len()).flat_map(|it| ["-c", &writes[it * step % writes.len()]]);
            run(
                "qemu-io",
                &Vec::from_iter(shuffled.chain(["-c", "write -z 101M 64k", "-t", "unsafe", &file])),
            );
            std::fs::copy(&file, &before).unwrap();
            sort_clusters(file.as_ref()).await.unwrap();
            run("qemu-img", &["check", &file]);
            run("qemu-img", &["compare", "-s", &file, &before]);
            files.push([before, file].map(|it| std::fs::read(it).unwrap()));
        }
        assert!(files.windows(2).all(|it| it[0][0] != it[1][0] && it[0][1] == it[1][1]));
    }
}
