//! The time of the newest backup that this server has served. A file keeps it across restarts.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use parking_lot::Mutex;
use tracing::warn;
use zabra_system::Clock;
use zabra_system::file::{Access, write_atomically};
use zabra_types::WallTime;

/// The file in `dataDir`. It is outside `version-2`, so that the time outlasts a replacement of the data.
pub(super) const FILE: &str = "last-backup";

/// The time of the newest backup.
#[derive(Debug)]
pub(crate) struct LastBackup {
    /// Milliseconds since the Unix epoch, or 0. Readers take no lock, so a hung disk does not block the metrics.
    time_ms: AtomicI64,
    /// `None` if the data is not on a real disk.
    file: Mutex<Option<PathBuf>>,
}

impl LastBackup {
    pub(super) fn read(file: Option<PathBuf>) -> Self {
        let time_ms = file.as_ref().and_then(|file| {
            let time = match zabra_input::read_to_string(file) {
                Err(error) if error.kind() == ErrorKind::NotFound => return None,
                text => text.ok().and_then(|text| text.trim().parse().ok()),
            };
            time.or_else(|| {
                warn!(
                    "cannot read the time in {}; the last backup counts as overdue until the next one",
                    file.display()
                );
                Some(1)
            })
        });
        Self { time_ms: AtomicI64::new(time_ms.unwrap_or(0)), file: Mutex::new(file) }
    }

    /// Returns the time, or `None` if this server has never served a backup.
    pub(crate) fn time(&self) -> Option<WallTime> {
        Some(self.time_ms.load(Relaxed)).filter(|time| *time > 0).map(WallTime::from_millis)
    }

    /// Records a backup that has just been completed. Blocks on the disk.
    pub(crate) fn record(&self) {
        let (file, now) = (self.file.lock(), Clock::wall().millis());
        if let Some(file) = &*file
            && let Err(error) = write_atomically(file, format!("{now}\n").as_bytes(), Access::Public)
        {
            warn!(%error, "cannot write {}, so a restart will forget this backup; check the disk", file.display());
        }
        self.time_ms.store(now, Relaxed);
    }
}
