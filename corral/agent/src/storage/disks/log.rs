//! Serial logs, which libvirt's `virtlogd` writes as root.
//!
//! `virtlogd` appends to an existing file without changing its owner, so Corral creates the file. At 2 MB, `virtlogd` renames
//! `ID.log` to `ID.log.0`, that to `ID.log.1` and so on, and continues in a new file that only root can read.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use super::private;

/// The maximum number of bytes of serial output that are kept from a VM's earlier runs.
const KEPT_LOG_BYTES: u64 = 256 * 1024;

/// Recreates a VM's serial log before the VM starts. The new file is owned by this process's user and begins
/// with the last part of the old log.
pub(super) fn prepare(log: &Path) -> io::Result<()> {
    let mut text = Vec::new();
    for file in [backup(log, 0), log.to_owned()] {
        match tail(&file) {
            Ok(tail) => text.extend(tail),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                text.extend(b"\n[corral: some console output is missing here, because only root could read that output]\n");
            }
            Err(error) => return Err(error),
        }
    }
    private::replace(log, &text[text.len().saturating_sub(KEPT_LOG_BYTES as usize)..])?;
    remove_backups(log)
}

/// Removes the files that `virtlogd` has rotated out.
pub(super) fn remove_backups(log: &Path) -> io::Result<()> {
    // `max_backups` in virtlogd.conf is at most 32.
    for number in 0..32 {
        match fs::remove_file(backup(log, number)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn backup(log: &Path, number: u8) -> PathBuf {
    log.with_extension(format!("log.{number}"))
}

fn tail(file: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut text) = (File::open(file)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(KEPT_LOG_BYTES)))?;
    file.take(KEPT_LOG_BYTES).read_to_end(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_the_previous_serial_log_is_kept_when_a_vm_starts() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("vm.log");
        prepare(&log).unwrap();
        assert_eq!(fs::read(&log).unwrap(), b"");

        fs::write(backup(&log, 1), "oldest").unwrap();
        fs::write(backup(&log, 0), "x".repeat(2 << 20) + "Kernel ").unwrap();
        fs::write(&log, "panic").unwrap();
        prepare(&log).unwrap();
        let text = fs::read_to_string(&log).unwrap();
        assert!(text.ends_with("xKernel panic") && text.len() as u64 == KEPT_LOG_BYTES);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
