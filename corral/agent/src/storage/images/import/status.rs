//! The findings of a running import that belong in its template's record.

use std::time::{Duration, Instant};

use corral_model::{Download, Template, TemplateId, TemplateState, Transaction, Versioned, World, path};
use parking_lot::Mutex;
use serde_json::json;

/// The minimum interval between two writes of a download's progress. Every host reads each write.
pub(in crate::storage) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The step in bytes in which a download of unknown size reports its progress.
const STEP_BYTES: u64 = 16 << 20;

/// Shared between an import and the loop that updates its template.
#[derive(Debug)]
pub(in crate::storage) struct ImportStatus {
    progress: Mutex<Option<(u64, u64)>>,
    checksum: Mutex<Option<String>>,
    needs_uefi: Mutex<bool>,
    written: Mutex<Instant>,
}

impl Default for ImportStatus {
    fn default() -> Self {
        Self {
            progress: Mutex::default(),
            checksum: Mutex::default(),
            needs_uefi: Mutex::default(),
            written: Mutex::new(Instant::now()),
        }
    }
}

impl ImportStatus {
    pub(in crate::storage) fn set_progress(&self, received: u64, total: u64) {
        *self.progress.lock() = Some((received, total));
    }

    /// Records the checksum that the image was verified against.
    pub(in crate::storage) fn set_checksum(&self, checksum: String) {
        *self.checksum.lock() = Some(checksum);
    }

    pub(in crate::storage) fn set_needs_uefi(&self, needs_uefi: bool) {
        *self.needs_uefi.lock() = needs_uefi;
    }

    /// Returns whether the progress should be written now: at most once for each percent, and once in each interval.
    pub(in crate::storage) fn take_turn(&self, template: &Template) -> bool {
        let step = |(received, total): (u64, u64)| {
            received.saturating_mul(100).checked_div(total).unwrap_or(received / STEP_BYTES)
        };
        let (progress, mut written) = (*self.progress.lock(), self.written.lock());
        let is_due = written.elapsed() >= PROGRESS_INTERVAL
            && progress.map(step) > template.download.progress.map(step);
        if is_due {
            *written = Instant::now();
        }
        is_due
    }

    /// Returns the transaction that stores `updated` with these findings. A newer build of a catalog image takes over
    /// the image's name when it becomes ready.
    pub(in crate::storage) fn write(
        &self,
        world: &World,
        (id, known): (TemplateId, &Versioned<Template>),
        mut updated: Template,
    ) -> Transaction {
        let mut transaction = Transaction::default();
        updated.download.progress = self.progress.lock().filter(|_| updated.state == TemplateState::Fetching);
        if matches!(updated.state, TemplateState::Ready { .. }) {
            updated.checksum = self.checksum.lock().clone().or(updated.checksum);
            // The API stores the detail `UEFI` in the same way.
            if *self.needs_uefi.lock() {
                updated.notes.settings.entry("details".into()).or_insert_with(|| json!({ "UEFI": "LEGACY" }));
            }
            if let Download { replaces: Some(earlier_id), catalog_name: Some(name), .. } = &known.download {
                (updated.name, updated.download.replaces) = (name.clone(), None);
                if let Some(earlier) = world.templates.get(earlier_id).filter(|earlier| earlier.name == *name)
                {
                    let name = format!("{name}@{}", &earlier_id.to_string()[..8]);
                    let renamed = Template { name, ..earlier.record.clone() };
                    transaction = transaction.set(path::template(*earlier_id), earlier, &renamed);
                }
            }
        }
        transaction.set(path::template(id), known, &updated)
    }
}
