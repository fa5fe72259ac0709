//! Saves the file behind a download URL of the API.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use corral_daemon::Failure;

use crate::client::Client;
use crate::progress;

/// File name extensions that promise a format other than qcow2.
const OTHER_FORMATS: [&str; 10] = ["raw", "vmdk", "vhd", "vhdx", "vdi", "iso", "gz", "xz", "zst", "zip"];

/// Gets a URL from `prepare`, and downloads it to the new file `target`. Returns the file's size in bytes.
/// The file gets its name only when it is complete.
pub(super) fn save(
    client: &Client,
    target: &Path,
    prepare: impl FnOnce() -> Result<String, Failure>,
) -> Result<u64, Failure> {
    if target == Path::new("-") {
        return Err(Failure::Local("a volume cannot be written to standard output; name a file".into()));
    }
    if target.extension().is_some_and(|it| OTHER_FORMATS.iter().any(|other| it.eq_ignore_ascii_case(other))) {
        return Err(Failure::Local(format!(
            "a volume is downloaded in qcow2 format; name the file {}, and convert it with `qemu-img convert`",
            target.with_extension("qcow2").display()
        )));
    }
    if target.symlink_metadata().is_ok() {
        return Err(Failure::Local(format!("{} already exists; choose another name", target.display())));
    }
    let partial = target.with_extension(format!("{}.part", std::process::id()));
    // Create the file first, so that an unwritable directory is reported before the slow copy begins.
    let created = File::options().write(true).create_new(true).mode(0o600).open(&partial);
    let mut file = created.map_err(Failure::file("create", target))?;
    let saved = prepare().and_then(|url| {
        let body = client.download(&url)?;
        let bar = progress::bytes(body.content_length());
        let copied = io::copy(&mut bar.wrap_read(body.into_reader()), &mut file);
        copied
            .and_then(|bytes| file.sync_all().and_then(|()| fs::rename(&partial, target)).map(|()| bytes))
            .map_err(Failure::file("download to", target))
    });
    if saved.is_err() {
        let _ = fs::remove_file(&partial);
    }
    saved
}
