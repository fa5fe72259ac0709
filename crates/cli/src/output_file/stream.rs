//! Opens the outputs that are written directly: pipes, character devices and the caller's descriptors.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

use rustix::fs::OFlags;

use super::location::{Location, is_same};

/// Opens the entry at `location`, which has the metadata `entry`.
pub(super) fn open(location: &Location, entry: &Metadata) -> io::Result<File> {
    let flags = if location.is_descriptor {
        // A duplicate shares the shell's file offset. It also works for a socket, and for another user's pipe under sudo.
        let standard =
            duplicate(io::stdout().as_fd(), entry).or_else(|| duplicate(io::stderr().as_fd(), entry));
        if let Some(file) = standard {
            return Ok(file);
        }
        // The shell has already truncated the file, unless the caller wants to append.
        OFlags::APPEND
    } else if entry.file_type().is_fifo() && location.may_be_planted(0o022)? {
        let text = format!(
            "it is a pipe of another user (UID {}) in a shared directory; choose another name",
            entry.uid()
        );
        return Err(io::Error::new(ErrorKind::PermissionDenied, text));
    } else {
        OFlags::NOFOLLOW
    };
    if entry.file_type().is_socket() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "it is a socket; name a file"));
    }
    location.open(entry, flags)
}

/// Devices do not count, because neither a terminal nor `/dev/null` passes the output on to a reader.
pub(super) fn is_stdout(file: &File) -> bool {
    file.metadata()
        .is_ok_and(|it| !it.file_type().is_char_device() && duplicate(io::stdout().as_fd(), &it).is_some())
}

/// Duplicates `descriptor` if it refers to `wanted`.
fn duplicate(descriptor: BorrowedFd<'_>, wanted: &Metadata) -> Option<File> {
    let file = File::from(descriptor.try_clone_to_owned().ok()?);
    is_same(&file.metadata().ok()?, wanted).then_some(file)
}
