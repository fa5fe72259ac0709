//! Decides whether a run of `qemu-img` has succeeded.

use std::process::ExitStatus;

/// `qemu-img` exits with 0 even if it could not write a qcow2 file's tables while closing the file. The image then lacks
/// data, but may pass `qemu-img check`.
pub(super) fn has_succeeded(status: ExitStatus, stderr: &[u8]) -> bool {
    status.success() && !String::from_utf8_lossy(stderr).contains("Failed to flush the ")
}
