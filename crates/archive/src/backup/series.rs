//! A series of backups in one directory or under one S3 prefix, named `NAME-20261224T143005Z.backup`.

use std::fs;
use std::path::{Path, PathBuf};

use url::Url;

use crate::error::{Error, Result};
use crate::store::Store;

const SUFFIX: &str = ".backup";

/// The layout of the time in a file name, where `0` stands for any digit. Such times sort as text.
const TIME_LAYOUT: &str = "00000000T000000Z";

/// A backup that belongs to a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesFile {
    /// The file name.
    pub file: String,
    /// The name of the series.
    pub series: String,
    /// The size in bytes.
    pub len: u64,
}

/// Returns the name of the series to which a file belongs.
fn series_of(file: &str) -> Option<&str> {
    let (series, time) = file.strip_suffix(SUFFIX)?.rsplit_once('-')?;
    let fits =
        |(found, wanted): (u8, u8)| if wanted == b'0' { found.is_ascii_digit() } else { found == wanted };
    (time.len() == TIME_LAYOUT.len() && time.bytes().zip(TIME_LAYOUT.bytes()).all(fits)).then_some(series)
}

/// A directory or S3 prefix with backups.
#[derive(Debug)]
pub struct BackupStore(pub Store);

impl BackupStore {
    /// Returns the directory, unless the backups are in a bucket.
    pub fn directory(&self) -> Option<&Path> {
        self.0.directory()
    }

    /// Returns the directory that `location` names, if any. Unlike [`Self::directory`], it keeps its symbolic links.
    pub fn named_directory(location: &str) -> Option<PathBuf> {
        if !location.contains("://") {
            return Some(location.into());
        }
        Url::parse(location).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok()
    }

    /// Returns a file's path or URL.
    pub fn name(&self, file: &str) -> String {
        self.0.name(file)
    }

    /// Lists the backups by series, oldest first. Other files and subdirectories are left out.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    pub fn list(&self) -> Result<Vec<SeriesFile>> {
        let files = match self.directory() {
            // `object_store` would try to enter `lost+found`.
            Some(dir) => files_in(dir).map_err(|error| Error::Store {
                action: "list",
                object: self.0.to_string(),
                reason: error.to_string(),
            })?,
            None => self.0.files()?,
        };
        let known =
            |(file, len): (String, u64)| Some(SeriesFile { series: series_of(&file)?.to_owned(), file, len });
        let mut files: Vec<_> = files.into_iter().filter_map(known).collect();
        files.sort_by(|a, b| (&a.series, &a.file).cmp(&(&b.series, &b.file)));
        Ok(files)
    }

    /// Downloads a file of about `len` bytes. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    pub fn get(&self, file: &str, len: u64) -> Result<Option<impl AsRef<[u8]> + use<>>> {
        self.0.get_each([(file.to_owned(), len)]).next().unwrap_or(Ok(None))
    }

    /// Returns the size of a file, or `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    pub fn len_of(&self, file: &str) -> Result<Option<u64>> {
        Ok(self.0.files()?.into_iter().find(|(name, _)| name == file).map(|(_, len)| len))
    }

    /// Uploads a new file.
    ///
    /// # Errors
    /// Fails if the store is unreachable or the file exists.
    pub fn create(&self, file: &str, contents: Vec<u8>) -> Result<()> {
        if self.0.create(file, contents.into())? {
            return Ok(());
        }
        Err(Error::Store { action: "write", object: self.name(file), reason: "it already exists".to_owned() })
    }

    /// Deletes a file.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    pub fn delete(&self, file: &str) -> Result<()> {
        self.0.delete(&[file.to_owned()])
    }

    /// Deletes all but `keep` backups of the series of `newest`, and returns the deleted files. `newest` stays
    /// even if a wrong clock has given other files later times.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    pub fn prune(&self, newest: &str, keep: usize) -> Result<Vec<String>> {
        let is_older = |it: &SeriesFile| Some(it.series.as_str()) == series_of(newest) && it.file != newest;
        let mut old: Vec<_> = self.list()?.into_iter().filter(is_older).map(|it| it.file).collect();
        old.truncate(old.len().saturating_sub(keep.saturating_sub(1)));
        self.0.delete(&old)?;
        Ok(old)
    }
}

fn files_in(dir: &Path) -> std::io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // A concurrent backup may have pruned the file.
        if let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), fs::metadata(entry.path()))
            && metadata.is_file()
        {
            files.push((name, metadata.len()));
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::StoreOptions;

    #[test]
    fn pruning_deletes_only_the_oldest_backups_of_the_same_series() {
        let dir = tempfile::tempdir().unwrap();
        let kept = [
            "a-20260103T000000Z.backup",
            "a-20990101T000000Z.backup",
            "a-b-20250101T000000Z.backup",
            "a-1.backup",
        ];
        let old = ["a-20260101T000000Z.backup", "a-20260102T000000Z.backup"];
        kept.iter().chain(&old).for_each(|file| fs::write(dir.path().join(file), "").unwrap());
        let store = BackupStore(Store::open(dir.path().to_str().unwrap(), &StoreOptions::default()).unwrap());
        assert_eq!(store.prune(kept[0], 2).unwrap(), old);
        assert!(kept.iter().all(|file| dir.path().join(file).exists()));
        assert_eq!(store.prune(kept[0], 1).unwrap(), [kept[1]]);
    }

    proptest! {
        #[test]
        fn only_names_with_a_complete_time_belong_to_a_series(
            series in ".*", time in "[0-9]{8}T[0-9]{6}Z", other in "[^-]{0,15}"
        ) {
            let file = format!("{series}-{time}.backup");
            prop_assert_eq!(series_of(&file), Some(series.as_str()));
            let file = format!("{series}-{other}.backup");
            prop_assert_eq!(series_of(&file), None);
        }
    }
}
