//! Reads and writes the recorded public interfaces of each release (`records/RELEASE/SURFACE.txt`), and reads
//! the list of accepted breaking changes (`accepted.txt`).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::Result;
use crate::entries::Entries;

/// Returns the releases that have no record of a public interface.
fn unrecorded(surface: &str) -> &'static [&'static str] {
    match surface {
        "rust" => &[],
        "piped-zabra" => &["6a37474", "e200f0f"],
        "metrics" | "piped-corral" => &["6a37474", "e200f0f", "2d030332"],
        _ => &["6a37474"],
    }
}

/// The recorded public interfaces of all releases.
pub(crate) struct Records {
    home: PathBuf,
}

impl Records {
    pub(crate) fn new(home: &Path) -> Self {
        Self { home: home.into() }
    }

    /// Reads the recorded elements of one public interface, keyed by release. A missing record file is an
    /// error, because skipping that release could hide a breaking change.
    pub(crate) fn read(&self, surface: &str) -> Result<BTreeMap<String, Entries>> {
        let mut releases = BTreeMap::new();
        for release in fs::read_dir(self.home.join("records"))? {
            let release = release?;
            let file = release.path().join(format!("{surface}.txt"));
            if unrecorded(surface).iter().all(|name| release.file_name() != *name) {
                releases.insert(release.file_name().to_string_lossy().into_owned(), read(&file)?);
            }
        }
        Ok(releases)
    }

    /// Records the elements of one public interface for a release. Refuses to overwrite an existing file,
    /// because replacing a release's record could hide a breaking change.
    pub(crate) fn write(&self, release: &str, surface: &str, entries: &Entries) -> Result<()> {
        let directory = self.home.join("records").join(release);
        let file = directory.join(format!("{surface}.txt"));
        if entries.is_empty() {
            return Err("observed no entries, so there is nothing to record".into());
        }
        if file.exists() {
            return Err(
                format!("{} already exists; delete the file to record it again", file.display()).into()
            );
        }
        fs::create_dir_all(directory)?;
        Ok(fs::write(file, entries.to_string())?)
    }

    /// Reads `accepted.txt`, which lists the interface elements that are allowed to change incompatibly.
    pub(crate) fn accepted(&self) -> Result<Entries> {
        read(&self.home.join("accepted.txt"))
    }
}

fn read(file: &Path) -> Result<Entries> {
    let text =
        fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    Ok(Entries::parse(&text))
}
