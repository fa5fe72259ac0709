//! Copies the UEFI variables of running VMs from their files into the cluster state.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use corral_model::{Epoch, Instance, UefiStore, VmId};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::stored::{Image, Stored, retrying};
use crate::error::Error;
use crate::shared::firmware;
use crate::shared::guest::nvram_file;
use crate::storage::backends::local::disks::Disks;

/// How often the files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(80);

/// The time after which a write gives a file a new modification time, which advances with the kernel's tick.
const CLOCK_TICK: Duration = Duration::from_millis(20);

/// The delay after a failed save.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The number of bytes that one VM may write to the ensemble each second, on average. Its changes are saved later if it
/// exceeds this rate for longer than [`BURST`] allows.
const BYTES_PER_SECOND: u32 = 16 * 1024;
const BURST: Duration = Duration::from_secs(60);

/// The number of bytes that each attempt to save counts as, in addition to its image.
const ATTEMPT_BYTES: usize = 4096;

/// The result of an attempt to save an instance's variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Nothing is left to do until the file changes. The value is the number of bytes that were transferred.
    Done(usize),
    /// The guest is changing the file.
    Unsettled,
    /// The controller has not created the VM's store.
    NoStore,
}

#[derive(Clone, Debug)]
pub(super) struct Saver {
    pub(super) stored: Stored,
    pub(super) disks: Disks,
    /// For each file that holds a guest's variables, the epoch of that guest.
    pub(super) owners: watch::Receiver<BTreeMap<VmId, Epoch>>,
}

/// The saver's state for one instance.
struct Progress {
    /// The modification time of the file that was last saved.
    saved: Option<SystemTime>,
    /// The time at which the instance's saves so far are within [`BYTES_PER_SECOND`].
    paid_at: Instant,
    retry_at: Instant,
}

impl Progress {
    const fn new(now: Instant) -> Self {
        Self { saved: None, paid_at: now, retry_at: now }
    }

    fn may_save(&self, now: Instant) -> bool {
        self.retry_at <= now && self.paid_at <= now + BURST
    }

    fn charge(&mut self, now: Instant, bytes: usize) {
        let cost = Duration::from_secs((ATTEMPT_BYTES + bytes) as u64) / BYTES_PER_SECOND;
        self.paid_at = self.paid_at.max(now) + cost;
    }
}

impl Saver {
    pub(super) fn file(&self, vm: VmId) -> PathBuf {
        nvram_file(&self.disks.seed(vm))
    }

    /// Saves each file soon after it changes.
    pub(super) async fn run(mut self) {
        let mut all = BTreeMap::<(VmId, Epoch), Progress>::new();
        while self.owners.wait_for(|owners| !owners.is_empty()).await.is_ok() {
            let (owners, now) = (self.owners.borrow().clone(), Instant::now());
            all.retain(|(vm, epoch), _| owners.get(vm) == Some(epoch));
            for owner in owners {
                all.entry(owner).or_insert(Progress::new(now));
            }
            let changed = all.iter_mut().filter_map(|(&(vm, epoch), progress)| {
                let modified = fs::metadata(self.file(vm)).and_then(|it| it.modified()).ok()?;
                let is_due = progress.saved != Some(modified) && progress.may_save(now);
                is_due.then_some((Instance { vm, epoch }, modified, progress))
            });
            let changed: Vec<_> = changed.collect();
            if !changed.is_empty() {
                sleep(CLOCK_TICK).await;
            }
            for (instance, modified, progress) in changed {
                match self.save(instance).await {
                    Ok(Outcome::Done(bytes)) => {
                        progress.saved = Some(modified);
                        progress.charge(Instant::now(), bytes);
                    }
                    Ok(Outcome::Unsettled) => progress.charge(Instant::now(), 0),
                    Ok(Outcome::NoStore) => progress.retry_at = Instant::now() + RETRY_DELAY,
                    Err(error) => {
                        tracing::warn!(vm = %instance.vm, %error, "failed to save a VM's UEFI variables; retrying");
                        progress.retry_at = Instant::now() + RETRY_DELAY;
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Saves an instance's file, unless a later instance has claimed the variables.
    pub(super) async fn save(&self, instance: Instance) -> Result<Outcome, Error> {
        retrying(|| self.try_save(instance)).await
    }

    /// Reads the file after the record. Of two concurrent saves, the one with the older contents therefore either
    /// commits first, or fails its check of the record's version.
    async fn try_save(&self, Instance { vm, epoch }: Instance) -> Result<Outcome, Error> {
        let Some(entry) = self.stored.read(vm).await? else { return Ok(Outcome::NoStore) };
        if !entry.record.admits(epoch) {
            return Ok(Outcome::Done(0));
        }
        let (file, known, installed) =
            (self.file(vm), entry.record.layout.clone(), self.disks.tools.firmware);
        let read = spawn_blocking(move || read_packed(&file, known.as_deref(), installed)).await;
        let (layout, packed) = match read.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(Contents::Store { layout, packed }) => (layout, packed),
            Ok(Contents::Unsettled) => return Ok(Outcome::Unsettled),
            Ok(Contents::Unusable) => return Ok(Outcome::Done(0)),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Outcome::Done(0)),
            // libvirt created the file, because an earlier release started the VM.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                tracing::warn!(%vm, %error, "cannot read a VM's UEFI variables; they are saved from its next start on");
                return Ok(Outcome::Done(0));
            }
            Err(error) => return Err(Error::file("reading", self.file(vm))(error)),
        };
        let (record, bytes) = (UefiStore { epoch, is_closed: false, layout: Some(layout) }, packed.len());
        // The file may have been replaced with that of the VM's next instance before it was read.
        let is_owner = self.owners.borrow().get(&vm) == Some(&epoch);
        if is_owner && (record != entry.record.record || packed != entry.packed) {
            self.stored.store.commit(&record.replace(self.stored.zone, vm, &entry.record, packed)).await?;
        }
        Ok(Outcome::Done(bytes))
    }
}

enum Contents {
    Store {
        layout: String,
        packed: Vec<u8>,
    },
    Unsettled,
    /// No firmware could start from the file. That is so while the firmware erases the store in order to compact it.
    Unusable,
}

/// Reads and compresses a file whose layout must be `known`, or that of an installed firmware.
///
/// The firmware orders its writes so that it can recover from a power failure after any of them. Two equal reads prove
/// that the bytes are such a state, and not a mix of two.
fn read_packed(
    file: &Path,
    known: Option<&str>,
    installed: fn() -> Vec<firmware::Installed>,
) -> io::Result<Contents> {
    let bytes = fs::read(file)?;
    if bytes != fs::read(file)? {
        return Ok(Contents::Unsettled);
    }
    let is_usable = |image: &Image| {
        known == Some(&image.layout) || installed().iter().any(|it| it.layout == image.layout)
    };
    let Some(image) = Image::new(bytes).filter(is_usable) else { return Ok(Contents::Unusable) };
    Ok(Contents::Store { packed: image.pack(), layout: image.layout })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_that_keeps_rewriting_its_variables_is_limited_to_the_average_rate() {
        let (start, size) = (Instant::now(), 500 * 1024);
        let (mut progress, mut written) = (Progress::new(start), 0);
        for now in (0..36_000).map(|tenth| start + Duration::from_millis(100) * tenth) {
            if progress.may_save(now) {
                progress.charge(now, size);
                written += size;
            }
        }
        let allowed = BYTES_PER_SECOND as usize * 3600;
        assert!((allowed..allowed + 4 * size).contains(&written), "{written}");
    }
}
