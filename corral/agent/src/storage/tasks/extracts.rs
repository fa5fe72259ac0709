//! Reads the file that an `Extract` task offers for download, on this host or on another one.

use std::io::{self, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use corral_model::Extract;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::time::timeout;

use crate::storage::backends::local::disks::extract_files;
use crate::storage::backends::storage_host::nbd::NbdReader;
use crate::storage::images::sources::{NbdStream, Peers};

/// The number of bytes that are read at once.
const CHUNK_BYTES: u64 = 256 << 10;

/// The timeout for opening the file, and for reading one chunk.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// A reader for part of an extracted volume's qcow2 file.
#[derive(Debug)]
pub struct ExtractReader {
    source: Source,
    remaining: Range<u64>,
}

#[derive(Debug)]
enum Source {
    Local(File),
    Remote(NbdReader<Box<dyn NbdStream>>),
}

impl ExtractReader {
    /// Opens the bytes `range` of the file. `directory` is this host's data directory.
    pub(in crate::storage) async fn open(
        peers: &dyn Peers,
        directory: &Path,
        extract: &Extract,
        range: Range<u64>,
    ) -> io::Result<Self> {
        let (source, size) = timeout(READ_TIMEOUT, Source::open(peers, directory, extract)).await??;
        if size < range.end {
            return Err(io::Error::other("the file is shorter than its record says"));
        }
        Ok(Self { source, remaining: range })
    }

    /// Returns the next bytes, or `None` at the end of the range.
    ///
    /// # Errors
    /// The file cannot be read, for example because the download has expired.
    pub async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Range { start, end } = self.remaining;
        if start >= end {
            return Ok(None);
        }
        let length = CHUNK_BYTES.min(end - start);
        let chunk = timeout(READ_TIMEOUT, self.source.read(start, length as u32)).await??;
        self.remaining.start += length;
        Ok(Some(chunk))
    }
}

impl Source {
    /// Returns the source and its size.
    async fn open(peers: &dyn Peers, directory: &Path, extract: &Extract) -> io::Result<(Self, u64)> {
        for file in extract_files(directory, extract.task) {
            if let Ok(file) = File::open(file).await {
                let size = file.metadata().await?.len();
                return Ok((Self::Local(file), size));
            }
        }
        let export = extract.export.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let reader = NbdReader::open(peers.connect(export).await?, &export.name).await?;
        let size = reader.size;
        Ok((Self::Remote(reader), size))
    }

    async fn read(&mut self, offset: u64, length: u32) -> io::Result<Vec<u8>> {
        match self {
            Self::Local(file) => {
                let mut data = vec![0; length as usize];
                file.seek(SeekFrom::Start(offset)).await?;
                file.read_exact(&mut data).await?;
                Ok(data)
            }
            Self::Remote(reader) => reader.read(offset, length).await,
        }
    }
}
