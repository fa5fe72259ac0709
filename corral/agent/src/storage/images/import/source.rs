//! Reads ranges of an untrusted file.

use std::io::{Read, Seek, SeekFrom};

use super::problem::ImportError;

/// A reader for an untrusted image file. It checks each requested range against the file's length before
/// allocating a buffer.
pub(super) struct Source<F> {
    file: F,
    length: u64,
}

impl<F: Read + Seek> Source<F> {
    pub(super) fn new(mut file: F) -> Result<Self, ImportError> {
        let length = file.seek(SeekFrom::End(0))?;
        Ok(Self { file, length })
    }

    pub(super) fn len(&self) -> u64 {
        self.length
    }

    /// Returns a reader for the first `length` bytes.
    pub(super) fn up_to(self, length: u64) -> Self {
        Self { length: self.length.min(length), ..self }
    }

    /// Fails with [`ImportError::Truncated`] if the range ends after the file.
    pub(super) fn require(&self, offset: u64, length: u64) -> Result<(), ImportError> {
        offset.checked_add(length).filter(|end| *end <= self.length).map(drop).ok_or(ImportError::Truncated)
    }

    pub(super) fn read(&mut self, offset: u64, length: u64) -> Result<Vec<u8>, ImportError> {
        self.require(offset, length)?;
        let mut bytes = vec![0; usize::try_from(length).map_err(|_| ImportError::Truncated)?];
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

/// Decodes a big-endian number of up to eight bytes.
pub(super) fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Decodes a little-endian number of up to eight bytes.
pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))
}
