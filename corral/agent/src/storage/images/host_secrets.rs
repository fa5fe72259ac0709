//! Keeps imports away from the files that hold the cloud's key or credentials derived from it.
//!
//! The holder of an earlier key could otherwise request an import, and read the new key from the image.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::error::Error;

/// The directory, in the data directory, with the keys of a rotation.
pub const KEYS_DIRECTORY: &str = "keys";

/// The file in [`KEYS_DIRECTORY`] that holds the new key until the host has joined its cloud with that key.
pub const NEXT_KEY_FILE: &str = "next.key";

/// The start of every key that `corral key` generates.
pub const KEY_PREFIX: &str = "ec01ec01";

/// The entries of the data directory that hold credentials.
const PRIVATE: [&str; 6] = [KEYS_DIRECTORY, "tls", "records", "corral.key", "api.json", "wireguard.json"];

/// Fails if the host with the data directory `data` must not import `file`, a regular file or a block device.
pub(in crate::storage) fn check_import(data: &Path, file: &Path) -> Result<(), Error> {
    let refuse = |reason: &str| Err(Error::Image(format!("cannot import {}: {reason}", file.display())));
    let keys = data.join(KEYS_DIRECTORY);
    if keys.join(NEXT_KEY_FILE).exists() {
        return refuse("the cloud's key is being replaced. Try again after `corral key rotate` has finished");
    }
    let real = file.canonicalize().map_err(Error::file("reading", file))?;
    let is_private = |name: &&str| data.join(name).canonicalize().is_ok_and(|it| real.starts_with(it));
    let mut start = [0; KEY_PREFIX.len()];
    let is_key = File::open(&real).and_then(|mut open| open.read_exact(&mut start)).is_ok()
        && start == KEY_PREFIX.as_bytes();
    if is_key || real.starts_with("/proc") || PRIVATE.iter().any(is_private) {
        return refuse("it may contain the cloud's key or this host's credentials");
    }
    // The kernel refuses exclusive access to a device that holds a mounted file system, also indirectly. The check
    // applies outside a rotation too, because a copy that is already running would include a key that arrives later.
    let is_device = real.metadata().is_ok_and(|about| about.file_type().is_block_device());
    let exclusive =
        || rustix::fs::open(&real, OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC, Mode::empty());
    if is_device && exclusive().is_err_and(|error| error == Errno::BUSY) {
        return refuse("the host uses this device, so it may contain the cloud's key. Unmount it first");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn credentials_are_refused_under_any_name_and_all_files_during_a_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let [image, copy, link] = ["image", "copy", "link"].map(|name| data.join(name));
        fs::create_dir(data.join("tls")).unwrap();
        fs::write(data.join("tls/ensemble.pem"), "a private key").unwrap();
        std::os::unix::fs::symlink(data.join("tls/ensemble.pem"), &link).unwrap();
        fs::write(&copy, format!("{KEY_PREFIX}0123")).unwrap();
        fs::write(&image, "an image").unwrap();
        for file in [&link, &copy, Path::new("/proc/self/environ")] {
            assert!(check_import(data, file).unwrap_err().to_string().contains("may contain"), "{file:?}");
        }
        check_import(data, &image).unwrap();
        fs::create_dir(data.join(KEYS_DIRECTORY)).unwrap();
        fs::write(data.join(KEYS_DIRECTORY).join(NEXT_KEY_FILE), "").unwrap();
        assert!(check_import(data, &image).unwrap_err().to_string().contains("being replaced"));
    }
}
