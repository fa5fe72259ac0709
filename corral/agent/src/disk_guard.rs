//! Watches the free space of a host's file systems, and sets space aside for the cluster state.
//!
//! Every command that frees space is first written to the cluster state. A host that stores the state therefore keeps
//! a reserve of preallocated files, and deletes them one at a time when the disk fills up. Until the reserve is
//! complete again, the agents keep the VMs with disks in that file system paused, so that they cannot take the space.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::LowDisk;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;
use tokio::sync::watch;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The interval on a host that has no reserve to release in time, while its disks have [`AMPLE_BYTES`] free.
const RELAXED_INTERVAL: Duration = Duration::from_secs(5);
const AMPLE_BYTES: u64 = 4 * LOW_BELOW_BYTES;

/// The size of one file of the reserve.
const SLICE_BYTES: u64 = 8 << 20;
/// The reserve is a twentieth of the file system, up to this number of files.
const SLICES_MAX: u64 = 16;
/// The reserve is released below a hundredth of the file system, within these bounds. The upper one gives a storage host
/// the time to report the shortage to the VMs' hosts, while the cluster state can still grow.
const FLOOR_MIN_BYTES: u64 = 12 << 20;
const FLOOR_MAX_BYTES: u64 = 256 << 20;
/// How far the free space must be above that floor before the reserve grows again.
const REFILL_MARGIN_BYTES: u64 = 20 << 20;

/// The free space below which a file system without a reserve is full. A failed write may leave a little unused.
const FULL_BELOW_BYTES: u64 = 4 << 20;
/// A file system is nearly full if less than a tenth of it, and less than this, is free.
const LOW_BELOW_BYTES: u64 = 1 << 30;

/// The state of the file systems that one agent depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shortage {
    pub(crate) low: Option<LowDisk>,
    /// Whether VMs with disks there must not run, because they would take the space of the cluster state.
    pub(crate) holds_guests: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskState {
    /// The state for the host's local disks.
    pub(crate) host: Shortage,
    /// The state for the volumes of the host's storage pool.
    pub(crate) pool: Shortage,
}

/// A handle to the thread that watches the free space. The thread ends with the last handle. The default handle has no
/// thread, and never reports a shortage.
#[derive(Clone, Debug)]
pub struct DiskGuard(watch::Receiver<DiskState>);

impl Default for DiskGuard {
    fn default() -> Self {
        Self(watch::channel(DiskState::default()).1)
    }
}

impl DiskGuard {
    /// Checks the file systems of the data directory `data` now, and then periodically. `stores_state` says whether
    /// this host runs a server of the ensemble.
    pub fn start(data: &Path, stores_state: bool) -> Self {
        // Nothing competes with a cluster state that has its own file system.
        let open =
            |data: &Path| is_same_file_system(data, &data.join("records")).then(|| Reserve::open(data));
        let (data, mut reserve) = (data.to_owned(), stores_state.then(|| open(data)).flatten());
        let (sender, state) = watch::channel(DiskState::default());
        let mut update = move || {
            // A host can become a voter while it runs.
            if reserve.is_none() && data.join("records/myid").exists() {
                reserve = open(&data);
            }
            let before = sender.borrow().clone();
            let uses_reserve = reserve.as_mut().is_some_and(|reserve| !reserve.adjust());
            // The usual case needs only one pass over the file systems.
            let is_relaxed = reserve.is_none() && has_ample_space(&data);
            let shortage = |disks, before| {
                if is_relaxed { Shortage::default() } else { check(&data, disks, uses_reserve, before) }
            };
            let now =
                DiskState { host: shortage("disks", &before.host), pool: shortage("volumes", &before.pool) };
            if now != before {
                if let Some(LowDisk { directory, is_full, .. }) =
                    now.host.low.as_ref().or(now.pool.low.as_ref())
                {
                    let state = if *is_full { "full" } else { "nearly full" };
                    tracing::warn!("the disk that holds {directory} is {state}; free space or enlarge it");
                }
                sender.send_replace(now);
            }
            (!sender.is_closed()).then_some(if is_relaxed { RELAXED_INTERVAL } else { CHECK_INTERVAL })
        };
        update();
        // File system calls can block, and must not wait for a busy runtime either.
        std::thread::spawn(move || {
            while let Some(pause) = update() {
                std::thread::sleep(pause);
            }
        });
        Self(state)
    }

    pub(crate) fn state(&self) -> DiskState {
        self.0.borrow().clone()
    }

    /// Waits until the state has changed. This method is cancel safe.
    pub(crate) async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn has_ample_space(data: &Path) -> bool {
    let is_ample = |directory: &str| space(&data.join(directory)).is_none_or(|(free, _)| free >= AMPLE_BYTES);
    ["", "records", "disks", "volumes"].into_iter().all(is_ample)
}

/// `disks` names the subdirectory of `data` with the disks of VMs.
fn check(data: &Path, disks: &str, uses_reserve: bool, before: &Shortage) -> Shortage {
    let describe = |directory: &Path, is_full| LowDisk {
        directory: directory.display().to_string(),
        is_full,
        is_apart_from_disks: false,
    };
    let shortage = |directory: PathBuf| {
        let (free, total) = space(&directory)?;
        let limit = LOW_BELOW_BYTES.min(total / 10);
        // The margin keeps a usage near the limit from changing the host's report again and again.
        let limit = if before.low.is_some() { limit + limit / 4 } else { limit };
        (free < limit).then(|| describe(&directory, free < FULL_BELOW_BYTES))
    };
    let holds_guests = uses_reserve && is_same_file_system(data, &data.join(disks));
    // An operator may mount a file system on any of these directories.
    let directories = [data.to_owned(), data.join("records"), data.join(disks)];
    let found = directories.map(shortage);
    let is_apart_from_disks = !holds_guests && found[2].is_none();
    let reserve = uses_reserve.then(|| describe(data, true));
    let low = reserve.or_else(|| found.into_iter().flatten().min_by_key(|disk| !disk.is_full));
    Shortage { low: low.map(|low| LowDisk { is_apart_from_disks, ..low }), holds_guests }
}

/// Returns the free and the total bytes of a file system. Some network file systems report no size.
fn space(directory: &Path) -> Option<(u64, u64)> {
    let stat = statvfs(directory).ok().filter(|stat| stat.f_blocks > 0)?;
    Some((stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize)))
}

/// A missing `child` counts as part of its parent's file system, where it will be created.
fn is_same_file_system(parent: &Path, child: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    device(child).is_none_or(|child| Some(child) == device(parent))
}

/// Files that occupy space for the cluster state. They remain while Corral is stopped, because VMs keep running.
struct Reserve {
    data: PathBuf,
    /// The number of files, which are named by the numbers from 0.
    slices: u64,
}

impl Reserve {
    fn open(data: &Path) -> Self {
        let mut reserve = Self { data: data.into(), slices: 0 };
        // A copy of the data directory has the files, but not their blocks.
        while reserve.file(reserve.slices).metadata().is_ok_and(|file| file.blocks() * 512 >= SLICE_BYTES) {
            reserve.slices += 1;
        }
        reserve
    }

    fn file(&self, number: u64) -> PathBuf {
        self.data.join(format!("reserve/{number}"))
    }

    /// Releases or takes space, and returns whether the reserve is complete.
    fn adjust(&mut self) -> bool {
        let Some((mut free, total)) = space(&self.data) else { return true };
        let floor = (total / 100).clamp(FLOOR_MIN_BYTES, FLOOR_MAX_BYTES);
        // Some file systems count released space late, so `free` is not read again.
        while free < floor && self.slices > 0 {
            self.slices -= 1;
            let _ = std::fs::remove_file(self.file(self.slices));
            free += SLICE_BYTES;
        }
        let wanted = (total / 20 / SLICE_BYTES).clamp(1, SLICES_MAX);
        while free > floor + REFILL_MARGIN_BYTES && self.slices < wanted && self.allocate() {
            self.slices += 1;
            free -= SLICE_BYTES;
        }
        self.slices >= wanted
    }

    /// Creates the next file, and returns `false` if there is no space for it. After any other failure the file counts
    /// as present, so that VMs also run on a file system that cannot preallocate.
    fn allocate(&self) -> bool {
        let _ = std::fs::create_dir(self.data.join("reserve"));
        // The file's length stays 0, so backups of the data directory do not grow.
        let allocated = File::create(self.file(self.slices))
            .map(|file| fallocate(file, FallocateFlags::KEEP_SIZE, 0, SLICE_BYTES));
        !matches!(allocated, Ok(Err(Errno::NOSPC)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortage_says_whether_the_disks_are_in_another_file_system() {
        let data = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/proc", data.path().join("volumes")).unwrap();
        for (disks, is_apart) in [("disks", false), ("volumes", true)] {
            let low = check(data.path(), disks, true, &Shortage::default()).low.unwrap();
            assert_eq!(low.is_apart_from_disks, is_apart);
        }
    }
}
