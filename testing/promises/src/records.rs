//! Reads and writes the recorded public interfaces of the previous release (`records/RELEASE/SURFACE.txt`), and
//! reads the list of accepted breaking changes (`accepted.txt`).

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::Result;
use crate::entries::Entries;

/// The recorded public interfaces of the previous release.
pub(crate) struct Records {
    home: PathBuf,
}

impl Records {
    pub(crate) fn new(home: &Path) -> Self {
        Self { home: home.into() }
    }

    /// Reads the recorded elements of one public interface.
    pub(crate) fn read(&self, surface: &str) -> Result<Entries> {
        let releases = fs::read_dir(self.home.join("records"))?.collect::<io::Result<Vec<_>>>()?;
        let [release] = &releases[..] else {
            return Err(
                "testing/promises/records must have one directory; keep only the previous release's".into()
            );
        };
        read(&release.path().join(format!("{surface}.txt")))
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
