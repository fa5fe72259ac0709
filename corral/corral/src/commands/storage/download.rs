//! Saves the file behind a download URL of the API.

use std::io;
use std::path::Path;

use corral_daemon::Failure;
use zabra_system::file::{Access, AtomicFile};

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
    let created = AtomicFile::create_at(&partial, target, Access::Private);
    let mut file = created.map_err(Failure::file("create", target))?;
    let body = client.download(&prepare()?)?;
    let bar = progress::bytes(body.content_length());
    let copied = io::copy(&mut bar.wrap_read(body.into_reader()), &mut file);
    copied.and_then(|bytes| file.commit().map(|()| bytes)).map_err(Failure::file("download to", target))
}
