//! Saves the file behind a download URL of the API.

use std::io;
use std::path::Path;

use corral_daemon::Failure;
use zabra_cli::output_file::Contents;

use crate::client::Client;
use crate::output::{create_file, print_summary};
use crate::{progress, size};

/// File name extensions that promise a format other than qcow2.
const OTHER_FORMATS: [&str; 10] = ["raw", "vmdk", "vhd", "vhdx", "vdi", "iso", "gz", "xz", "zst", "zip"];

/// Gets a URL from `prepare`, and downloads it to the new file `target`. Prints the file's size.
/// The file gets its name only when it is complete.
pub(super) fn save(
    client: &Client,
    target: &Path,
    prepare: impl FnOnce() -> Result<String, Failure>,
) -> Result<(), Failure> {
    if target == Path::new("-") {
        return Err(Failure::Local("name a file, or /dev/stdout for standard output".into()));
    }
    if target.extension().is_some_and(|it| OTHER_FORMATS.iter().any(|other| it.eq_ignore_ascii_case(other))) {
        return Err(Failure::Local(format!(
            "a volume is downloaded in qcow2 format; name the file {}, and convert it with `qemu-img convert`",
            target.with_extension("qcow2").display()
        )));
    }
    // Create the file first, so that an unwritable directory is reported before the slow copy begins.
    let mut file = create_file(target, Contents::Secret)?
        .removed_on_signal()
        .map_err(Failure::file("create", target))?;
    if file.is_terminal() {
        return Err(Failure::Local("cannot write a volume to a terminal; name a file".into()));
    }
    let is_stdout = file.is_stdout();
    let body = client.download(&prepare()?)?;
    let bar = progress::bytes(body.content_length());
    let copied = io::copy(&mut bar.wrap_read(body.into_reader()), &mut file);
    let bytes = copied.and_then(|bytes| file.commit().map(|()| bytes));
    drop(bar);
    let bytes = bytes.map_err(Failure::file("download to", target))?;
    print_summary(is_stdout, &format!("{}  {}  qcow2", target.display(), size::show(bytes)));
    Ok(())
}
