//! Changes a value in a stopped server's transaction log, as faulty memory or a bug could have done.

use std::fs;
use std::path::Path;

use anyhow::Result;

use crate::machine::files_below;

const FILE_HEADER_LEN: usize = 16;
/// The checksum and the length that precede each record.
const RECORD_HEADER_LEN: usize = 12;

fn adler32(bytes: &[u8]) -> u64 {
    let (low, high) = bytes.iter().fold((1, 0), |(low, high), byte| {
        let low = (low + u64::from(*byte)) % 65_521;
        (low, (high + low) % 65_521)
    });
    high << 16 | low
}

/// Replaces the first byte of `value` in every log below `dir`, and corrects the checksums of the records.
pub(crate) fn change_value(dir: &Path, value: &str) -> Result<()> {
    let is_log = |path: &Path| path.file_stem().is_some_and(|stem| stem == "log");
    for path in files_below(dir).into_iter().filter(|path| is_log(path)) {
        let mut log = fs::read(&path)?;
        let mut rest = log.get_mut(FILE_HEADER_LEN..).unwrap_or_default();
        while let Some((header, tail)) = rest.split_first_chunk_mut::<RECORD_HEADER_LEN>() {
            let len = u32::from_be_bytes([header[8], header[9], header[10], header[11]]) as usize;
            // An end marker follows each record, and zeros follow the last record.
            let Some((record, tail)) = tail.split_at_mut_checked(len + 1).filter(|_| len > 0) else { break };
            if let Some(at) = record.windows(value.len()).position(|bytes| bytes == value.as_bytes()) {
                record[at] = b'!';
                header[..8].copy_from_slice(&adler32(&record[..len]).to_be_bytes());
            }
            rest = tail;
        }
        fs::write(path, log)?;
    }
    Ok(())
}
