//! Converts a user-supplied disk image file into the qcow2 image of a template.
//!
//! The content decides how the file is read, not its name or its declared format. The file is untrusted: Corral inspects it
//! before `qemu-img` does so in its sandbox, and every program that reads it runs with [`Limits`].

mod checksum;
mod content;
mod extent;
mod firmware;
mod inspect;
mod iso;
mod limits;
mod problem;
mod qcow2;
mod queue;
mod raw;
mod source;
pub(in crate::storage) mod status;
#[cfg(test)]
mod tests;
mod unpack;
mod vhdx;
mod vmdk;

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use corral_model::FileExtent;
use inspect::{Inspected, inspect};
pub(crate) use limits::Limits;
pub(crate) use problem::ImportError;
pub(crate) use queue::{Lane, Queue};
use serde_json::{Value, json};

use crate::error::Error;
use crate::shared::process::priority;
use crate::storage::backends::local::disks::{install, stored_format};
use crate::storage::sandbox::{Access, Program, Sandbox, check_exit, is_own_failure};

/// The extensions of the temporary files for each level of unpacking an imported image. Two levels are enough
/// for a compressed tar archive.
const LAYERS: [&str; 2] = ["unpacked", "extracted"];

/// The settings for importing one disk image file as a template's qcow2 image.
#[derive(Clone, Debug)]
pub(crate) struct Import {
    /// The path of the finished image. Temporary files are created next to it, with other extensions. The path of an ISO
    /// selects the checks for ISOs, and the file then stays raw.
    pub(crate) image: PathBuf,
    /// Whether an administrator registered the template, which lifts the size limit.
    pub(crate) is_admin: bool,
}

/// A file that only Corral can read, and that is removed when the import ends, fails or is cancelled.
#[derive(Debug)]
pub(crate) struct Temporary(PathBuf);

impl Temporary {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Import {
    /// Creates an empty temporary file next to the final image path, and returns it with the size limits that
    /// apply to it.
    pub(crate) fn temporary(&self, extension: &str) -> Result<(Temporary, Limits), ImportError> {
        let path = self.image.with_extension(extension);
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        let limits = Limits::measure(&path, self.is_admin);
        Ok((Temporary(path), limits?))
    }

    /// Unpacks and validates `file`, and converts it to the template's qcow2 image. Returns the virtual disk
    /// size in bytes.
    pub(crate) async fn run(&self, file: &Path) -> Result<u64, ImportError> {
        self.import(file, false).await
    }

    /// Like [`run`](Self::run), but also accepts a bare file system.
    pub(crate) async fn run_for_data_volume(&self, file: &Path) -> Result<u64, ImportError> {
        self.import(file, true).await
    }

    /// Returns whether only UEFI can boot the finished image.
    pub(crate) async fn needs_uefi(&self) -> Result<bool, ImportError> {
        let (head, limits) = self.temporary("head")?;
        let arguments = |source: String, target: &Path| {
            let options = ["dd", "-f", "qcow2", "-O", "raw", "count=1"].map(String::from);
            let files = [
                format!("bs={}", firmware::HEAD_BYTES),
                format!("if={source}"),
                format!("of={}", target.display()),
            ];
            options.into_iter().chain(files).collect()
        };
        let output = qemu_img(&whole(&self.image, "qcow2")?, head.path(), limits, arguments).await?;
        check_exit(output.status, &output.stderr).map_err(std::io::Error::other)?;
        Ok(firmware::needs_uefi(&std::fs::read(head.path())?))
    }

    /// Converts `file` as a raw disk, whatever it holds, and returns its size in bytes.
    pub(crate) async fn run_for_raw_disk(&self, file: &Path) -> Result<u64, ImportError> {
        let bytes = File::open(file)?.seek(SeekFrom::End(0))?;
        if bytes == 0 {
            return Err(ImportError::NoDisk("an empty file"));
        }
        self.convert(whole(file, "raw")?).await.map(|()| bytes)
    }

    /// Returns a copy of `extent` of `file`, or `None` if that is the whole file. `progress` receives the number of
    /// copied bytes.
    pub(crate) async fn cut_out(
        &self,
        file: &Path,
        extent: FileExtent,
        progress: impl Fn(u64),
    ) -> Result<Option<Temporary>, ImportError> {
        if extent::is_whole(file, extent).await? {
            return Ok(None);
        }
        let (copy, limits) = self.temporary("part")?;
        extent::copy(file, extent, copy.path(), limits, progress).await?;
        Ok(Some(copy))
    }

    async fn import(&self, file: &Path, is_data_volume: bool) -> Result<u64, ImportError> {
        let (mut unpacked, mut layers) = (None, LAYERS.into_iter());
        let is_iso = stored_format(&self.image) == "raw";
        loop {
            let current = unpacked.as_ref().map_or(file, Temporary::path);
            let opened = File::open(current)?;
            let inspected =
                tokio::task::spawn_blocking(
                    move || if is_iso { iso::inspect(opened) } else { inspect(opened) },
                )
                .await;
            match inspected.map_err(std::io::Error::other)?? {
                Inspected::Disk { format, bytes } => {
                    return self.convert(whole(current, format)?).await.map(|()| bytes);
                }
                Inspected::FixedVhd { bytes } => {
                    return self.convert(raw_prefix(current, bytes)?).await.map(|()| bytes);
                }
                Inspected::FileSystem { bytes } if is_data_volume => {
                    return self.convert(whole(current, "raw")?).await.map(|()| bytes);
                }
                Inspected::FileSystem { .. } => return Err(ImportError::Unbootable),
                Inspected::Packed(packer) => {
                    let (next, limits) = self.temporary(layers.next().ok_or(ImportError::Nested)?)?;
                    unpack::unpack(packer, current, next.path(), limits).await?;
                    unpacked = Some(next);
                }
            }
        }
    }

    /// Converts the block device with the options `input`, and makes the result the image.
    async fn convert(&self, input: Value) -> Result<(), ImportError> {
        let (next, limits) = self.temporary("next")?;
        let arguments = |source: String, target: &Path| {
            vec![
                "convert".into(),
                "-O".into(),
                stored_format(&self.image).into(),
                source,
                target.display().to_string(),
            ]
        };
        let output = qemu_img(&input, next.path(), limits, arguments).await?;
        limits.check(Program::Img.name(), &output)?;
        if let Err(error) = check_exit(output.status, &output.stderr) {
            let message = String::from_utf8_lossy(&output.stderr);
            tracing::warn!(image = %self.image.display(), status = %output.status, ?message, "qemu-img convert failed");
            // qemu-img has no exit codes for these causes.
            return Err(if is_own_failure(&error) {
                std::io::Error::other(error).into()
            } else if message.contains("Is another process using the image") {
                ImportError::InUse
            } else if message.contains("log that needs to be replayed") {
                ImportError::UncleanVhdx
            } else {
                ImportError::Convert
            });
        }
        // The template is reported as ready next, so the image has to survive a power failure.
        Ok(install(next.path(), &self.image).await?)
    }
}

/// Runs `qemu-img` with a lower priority. `arguments` receives the names of `input` and of the existing file `target`.
async fn qemu_img(
    input: &Value,
    target: &Path,
    limits: Limits,
    arguments: impl FnOnce(String, &Path) -> Vec<String>,
) -> Result<Output, ImportError> {
    let (mut sandbox, target) = (Sandbox::default(), std::path::absolute(target)?);
    sandbox.limits = limits.options();
    let source = sandbox.file(&target, Access::Write).and_then(|it| it.name(input, Access::Read));
    let arguments = arguments(source.map_err(std::io::Error::other)?, &target);
    let mut process = sandbox.start(arguments, None).await.map_err(limits::spawn_failure)?;
    priority::lower(process.child().id()).await;
    Ok(process.output(Duration::MAX).await?)
}

/// Returns the options of a block device that reads all of `file`, and no backing file.
fn whole(file: &Path, format: &str) -> std::io::Result<Value> {
    let file = file.canonicalize()?;
    let driver = if file.metadata()?.file_type().is_block_device() { "host_device" } else { "file" };
    let mut options =
        json!({ "driver": format, "file": { "driver": driver, "filename": file.to_string_lossy() } });
    if matches!(format, "qcow2" | "vmdk") {
        options["backing"] = Value::Null;
    }
    Ok(options)
}

/// Returns the options of a block device that reads the first `bytes` of `file` as a raw disk. QEMU's own VHD driver may
/// take the size from the footer's geometry, which can cut off the end of the disk.
fn raw_prefix(file: &Path, bytes: u64) -> std::io::Result<Value> {
    let mut options = whole(file, "raw")?;
    options["size"] = bytes.into();
    Ok(options)
}

/// Fails unless `file` is a complete qcow2 image that refers to no other file. Returns its virtual size in bytes.
pub(crate) async fn check_qcow2(file: &Path) -> Result<u64, ImportError> {
    let mut source = source::Source::new(File::open(file)?)?;
    let check = move || match &source.read(0, 4)?[..] {
        b"QFI\xfb" => qcow2::check(&mut source),
        _ => Err(ImportError::Damaged("it is not a qcow2 file")),
    };
    tokio::task::spawn_blocking(check).await.map_err(std::io::Error::other)?
}

/// Fails unless `file` has the checksum `expected`, which has the form `{ALGORITHM}hex`.
pub(crate) async fn verify_checksum(file: &Path, expected: &str) -> Result<(), Error> {
    Ok(checksum::verify(file, expected).await?)
}

/// Inspects bytes as an image. This is the entry point of the fuzz target.
#[doc(hidden)]
pub fn fuzz_image(bytes: &[u8]) {
    let _ = inspect(std::io::Cursor::new(bytes));
    let _ = crate::confinement::qcow2_header::backing_name(bytes);
    let _ = firmware::needs_uefi(bytes);
    // The tables of a VHDX follow 192 KiB that Corral does not read.
    let _ =
        inspect(std::io::Cursor::new([&b"vhdxfile".repeat(24 * 1024), bytes, &vec![0; 128 * 1024]].concat()));
    // The volume descriptors follow 32 KiB that may hold anything.
    let _ = iso::inspect(std::io::Cursor::new([&vec![0; 32 * 1024], bytes].concat()));
}
