//! Temporary files that hold a snapshot while a slow client downloads it. They are created in the snapshot
//! directory.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::NEW_SNAPSHOT_PREFIX;
use super::stream::{FileSink, FileSource};
use crate::{Disk, DiskFile};

/// A temporary file that is being written. It is never fsynced. If a crash leaves it behind, the server
/// deletes it at the next startup.
#[derive(Debug)]
pub struct Spool {
    sink: FileSink,
    len: u64,
    name: Name,
}

/// A fully written temporary file. It is still open but already unlinked, so dropping this value frees its
/// disk space.
#[derive(Debug)]
pub struct SpooledFile {
    /// The open file.
    pub file: Box<dyn DiskFile>,
    /// The length in bytes.
    pub len: u64,
}

/// A guard that unlinks a temporary file when dropped.
#[derive(Debug)]
struct Name {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Drop for Name {
    fn drop(&mut self) {
        // The next start removes a leftover file.
        let _ = self.disk.remove(&self.path);
    }
}

impl Spool {
    /// Creates a temporary file in the snapshot directory `dir`.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn create(disk: &Arc<dyn Disk>, dir: &Path) -> io::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let path = dir.join(format!("{NEW_SNAPSHOT_PREFIX}spool-{}.tmp", NEXT.fetch_add(1, Relaxed)));
        let sink = FileSink::new(disk.create(&path)?, false);
        Ok(Self { sink, len: 0, name: Name { disk: Arc::clone(disk), path } })
    }

    /// Returns the number of bytes written so far.
    pub fn written(&self) -> u64 {
        self.len
    }

    /// Completes the file and opens it for reading.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn finish(self) -> io::Result<SpooledFile> {
        let Self { sink, name, .. } = self;
        let len = sink.finish()?;
        Ok(SpooledFile { file: name.disk.open(&name.path)?, len })
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.sink.write(bytes)?;
        self.len += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

impl SpooledFile {
    /// Returns a reader for the whole file.
    pub fn into_reader(self) -> impl Read + Send {
        FileSource::new(self.file)
    }
}
