//! A section of the JAAS file that is reloaded when the file changes.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{info, warn};
use zabra_auth::sasl::jaas::LoginModule;
use zabra_system::chain;

use super::{JaasFile, SaslError};

/// Converts a section's login modules to a `T`, or describes what is wrong with them.
type SectionParser<T> = dyn Fn(&[LoginModule]) -> Result<T, String> + Send + Sync;

/// A section of the JAAS file, read again when the file has changed.
pub(crate) struct Section<T> {
    file: JaasFile,
    name: String,
    parse: Box<SectionParser<T>>,
    cached: Mutex<CachedSection<T>>,
}

struct CachedSection<T> {
    /// The file's metadata when it was last read.
    stamp: Option<FileStamp>,
    /// The parsed section, or `None` if the JAAS file has no such section.
    content: Option<Arc<T>>,
}

/// File metadata that changes whenever the file is written or replaced, or its owner or mode changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    len: u64,
    mode: u32,
    changed_s: i64,
    changed_ns: i64,
}

impl<T> fmt::Debug for Section<T> {
    /// Formats the JAAS section without its content, so that passwords cannot reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, name, .. } = self;
        f.debug_struct("Section").field("file", &file.path).field("name", name).finish_non_exhaustive()
    }
}

impl<T> Section<T> {
    /// Reads the section.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed, or the section is invalid.
    pub(crate) fn load(
        file: JaasFile,
        name: String,
        parse: impl Fn(&[LoginModule]) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, SaslError> {
        let known = Mutex::new(CachedSection { stamp: None, content: None });
        let section = Self { file, name, parse: Box::new(parse), cached: known };
        let known = CachedSection { stamp: section.stamp(), content: section.read()? };
        *section.cached.lock() = known;
        Ok(section)
    }

    /// Returns the JAAS file's path.
    pub(crate) fn file(&self) -> &PathBuf {
        &self.file.path
    }

    /// Returns the section's name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the section's content, reloading it if the file has changed. If the new file is invalid, the
    /// last valid content is kept. Returns `None` if there is no such section.
    pub(crate) fn current(&self) -> Option<Arc<T>> {
        let mut known = self.cached.lock();
        let stamp = self.stamp();
        if stamp != known.stamp {
            known.stamp = stamp;
            match self.read() {
                // The file is briefly empty while a program rewrites it.
                Ok(None) if stamp.is_some_and(|stamp| stamp.len == 0) => {
                    warn!(file = %self.file.path.display(), "the JAAS file is empty; keeping the previous settings");
                }
                Ok(content) => {
                    let (file, section) = (self.file.path.display(), &self.name);
                    info!(%file, section, "the JAAS file has changed; reloaded it");
                    known.content = content;
                }
                Err(error) => {
                    warn!(error = chain(&error), "cannot reload the JAAS file; keeping the previous settings")
                }
            }
        }
        known.content.clone()
    }

    fn stamp(&self) -> Option<FileStamp> {
        let found = fs::metadata(&self.file.path).ok()?;
        Some(FileStamp {
            inode: found.ino(),
            len: found.len(),
            mode: found.mode(),
            changed_s: found.ctime(),
            changed_ns: found.ctime_nsec(),
        })
    }

    fn read(&self) -> Result<Option<Arc<T>>, SaslError> {
        let Some(modules) = self.file.section(&self.name)? else { return Ok(None) };
        let content = (self.parse)(&modules).map_err(|why| SaslError::Unusable {
            file: self.file.path.clone(),
            section: self.name.clone(),
            why,
        })?;
        Ok(Some(Arc::new(content)))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    #[test]
    fn last_valid_jaas_section_stays_in_use_while_the_jaas_file_is_invalid() {
        static IS_READABLE: AtomicBool = AtomicBool::new(true);
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jaas.conf");
        fs::write(&path, b"// M\xfcller\nS { first required; };").unwrap();
        let class = |modules: &[LoginModule]| {
            IS_READABLE.load(Relaxed).then(|| modules[0].class.clone()).ok_or_else(String::new)
        };
        let section = Section::load(JaasFile::at(path.clone()), "S".to_owned(), class).unwrap();
        fs::write(&path, "").unwrap();
        assert_eq!(*section.current().unwrap(), "first");

        // Simulate an unreadable file with a parser failure, because file permissions have no effect when the
        // test runs as root.
        IS_READABLE.store(false, Relaxed);
        fs::write(&path, "S { second required; };").unwrap();
        assert_eq!(*section.current().unwrap(), "first");
        IS_READABLE.store(true, Relaxed);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o444)).unwrap();
        assert_eq!(*section.current().unwrap(), "second");
    }
}
