//! Runs `qemu-img` for storage tasks.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use corral_model::SharedExport;
use serde_json::{Value, json};

use super::progress::Progress;
use crate::error::Error;
use crate::shared::process::take_lines;
use crate::shared::process::task::TaskPrograms;
use crate::storage::programs::{QemuPrograms, Watched, failed};
use crate::storage::sandbox::{self, Access, Sandbox};

/// The number of bytes in a MiB.
pub(crate) const MIB: u64 = 1 << 20;

/// How long `qemu-img` may take to open an image, which may be on a host or pool that does not respond.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// The speed in bytes per second below which a copy counts as stalled.
const STALL_SPEED: u64 = MIB;

/// A disk image, described by the options of a QEMU block device. The options must not contain secrets,
/// because they appear in the process list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Input(pub(crate) Value);

impl Input {
    /// Describes a qcow2 file that is standalone or based on one of the host's images.
    pub(crate) fn qcow2(file: &Path) -> Self {
        Self(json!({ "driver": "qcow2", "file": { "driver": "file", "filename": file.to_string_lossy() } }))
    }

    /// Describes qcow2 files of which each is based on the previous one, whatever their headers say.
    pub(in crate::storage) fn chain<'a>(files: impl IntoIterator<Item = &'a Path>) -> Self {
        Self(files.into_iter().fold(Value::Null, |below, file| {
            let Self(mut image) = Self::qcow2(file);
            image["backing"] = below;
            image
        }))
    }

    /// Describes another host's NBD export. The data is read as raw, so a guest cannot disguise its disk as an
    /// image that refers to other files.
    pub(crate) fn shared(export: &SharedExport) -> Result<Self, Error> {
        let address: SocketAddr = export.address.parse().map_err(|_| {
            Error::Storage(format!("cannot copy from {:?}, which is not an address and port", export.address))
        })?;
        let server =
            json!({ "type": "inet", "host": address.ip().to_string(), "port": address.port().to_string() });
        Ok(Self(
            json!({ "driver": "raw", "file": { "driver": "nbd", "server": server, "export": export.name } }),
        ))
    }

    fn driver(&self) -> &str {
        self.0["driver"].as_str().unwrap_or("raw")
    }

    /// Returns a sandbox with this image, and the argument that names the image.
    fn confined(&self, access: Access) -> Result<(Sandbox, String), Error> {
        let mut sandbox = Sandbox::default();
        sandbox.name(&self.0, access).map(|name| (sandbox, name))
    }

    /// Like [`confined`](Self::confined), for a command that reads only the image's own metadata.
    fn without_backing(&self) -> Result<(Sandbox, String), Error> {
        let mut image = self.clone();
        if self.driver() == "qcow2" {
            image.0["backing"] = Value::Null;
        }
        image.confined(Access::Read)
    }
}

/// Runs `qemu-img` as one of a task's programs. Dropping any of the futures kills the program.
#[derive(Clone, Debug)]
pub(crate) struct QemuImg(pub(crate) TaskPrograms, pub(in crate::storage) &'static dyn QemuPrograms);

impl QemuImg {
    /// Returns an image's virtual size in bytes. A VM may be using the image.
    pub(crate) async fn size(&self, image: &Input) -> Result<u64, Error> {
        let (sandbox, name) = image.without_backing()?;
        let arguments = ["info", "-U", "--output=json", "-f", image.driver(), &name];
        let info = self.watch(&sandbox, arguments, OPEN_TIMEOUT, |_| {}).await?;
        let size = serde_json::from_slice::<Value>(&info).ok().and_then(|info| info["virtual-size"].as_u64());
        size.ok_or_else(|| failed("`qemu-img info` printed no size".into()))
    }

    /// Returns the size in bytes of a standalone copy of a qcow2 file. A VM may be using the file.
    pub(in crate::storage) async fn measure(&self, file: &Path) -> Result<u64, Error> {
        let (sandbox, name) = Input::qcow2(file).confined(Access::Read)?;
        let arguments = ["measure", "-U", "--output=json", "-f", "qcow2", "-O", "qcow2", &name];
        let sizes = self.run(&sandbox, arguments).await?;
        let sizes = serde_json::from_slice::<Value>(&sizes).unwrap_or_default();
        sizes["required"].as_u64().ok_or_else(|| failed("`qemu-img measure` printed no size".into()))
    }

    /// Returns the names of the dirty bitmaps that a qcow2 file had when it was last closed.
    pub(in crate::storage) async fn bitmaps(&self, file: &Path) -> Result<Vec<String>, Error> {
        let (sandbox, name) = Input::qcow2(file).without_backing()?;
        let arguments = ["info", "-U", "--output=json", "-f", "qcow2", &name];
        let info = self.watch(&sandbox, arguments, OPEN_TIMEOUT, |_| {}).await?;
        let info = serde_json::from_slice::<Value>(&info).unwrap_or_default();
        let bitmaps = info["format-specific"]["data"]["bitmaps"].as_array().into_iter().flatten();
        Ok(bitmaps.filter_map(|bitmap| bitmap["name"].as_str().map(Into::into)).collect())
    }

    /// Copies an image into an existing one that reads as zeros and is at least as large.
    pub(crate) async fn copy(&self, from: &Input, to: &Input, progress: &Progress) -> Result<(), Error> {
        // qemu-img prints a line for each percent.
        let silence = OPEN_TIMEOUT + Duration::from_secs(self.size(from).await? / 100 / STALL_SPEED);
        // qemu-img ignores errors from flushing its caches at exit. So Ceph is written without a cache, and
        // a qcow2 file is checked and synced afterwards.
        let cache: &[&str] = if to.driver() == "qcow2" { &["-t", "unsafe"] } else { &["-t", "none", "-W"] };
        let options = ["convert", "-p", "-n", "--target-is-zero", "-f", from.driver(), "-O", to.driver()];
        let (mut sandbox, source) = from.confined(Access::Read)?;
        let names = [source, sandbox.name(&to.0, Access::Write)?];
        let arguments = options.iter().chain(cache).copied().chain(names.iter().map(String::as_str));
        let report = |stdout: &mut Vec<u8>| {
            take_lines(stdout, b'\r', |line| progress.set(percent(line).unwrap_or(0), 100));
        };
        self.watch(&sandbox, arguments, silence, report).await.map(drop)
    }

    /// Formats an existing file as an empty qcow2 image, or as an overlay of the qcow2 image `backing`.
    pub(in crate::storage) async fn create(
        &self,
        file: &Path,
        size_mib: u64,
        backing: Option<&Path>,
    ) -> Result<(), Error> {
        let mut arguments = Vec::from(["create", "-q", "-f", "qcow2"].map(OsStr::new));
        if let Some(backing) = backing {
            arguments.extend(["-u", "-F", "qcow2", "-b"].map(OsStr::new));
            arguments.push(backing.as_os_str());
        }
        let size = format!("{size_mib}M");
        arguments.extend([file.as_os_str(), size.as_ref()]);
        self.run(Sandbox::default().file(file, Access::Write)?, arguments).await.map(drop)
    }

    /// Grows a qcow2 file. `qemu-img` refuses to shrink it, and to change a file that a VM has open.
    pub(in crate::storage) async fn grow(&self, file: &Path, size_mib: u64) -> Result<(), Error> {
        let (sandbox, name) = Input::qcow2(file).confined(Access::Write)?;
        let arguments = ["resize", "-q", "-f", "qcow2", &name, &format!("{size_mib}M")];
        self.run(&sandbox, arguments).await.map(drop)
    }

    /// Names `backing` as the backing file of a qcow2 file, without changing any data.
    pub(in crate::storage) async fn rebase(&self, file: &Path, backing: &Path) -> Result<(), Error> {
        let options = ["rebase", "-u", "-f", "qcow2", "-F", "qcow2", "-b"].map(OsStr::new);
        let arguments = options.into_iter().chain([backing.as_os_str(), file.as_os_str()]);
        self.run(Sandbox::default().file(file, Access::Write)?, arguments).await.map(drop)
    }

    /// Returns whether a process has a qcow2 file open for writing. A missing or damaged file has no writer.
    pub(in crate::storage) async fn has_writer(&self, file: &Path) -> bool {
        let Ok((sandbox, name)) = Input::qcow2(file).without_backing() else { return false };
        let Err(error) = self.run(&sandbox, ["info", "-f", "qcow2", &name]).await else {
            return false;
        };
        if sandbox::is_own_failure(&error) {
            tracing::warn!(%error, file = %file.display(), "cannot tell whether a disk is in use");
            return true;
        }
        // On a file system without ACLs, only the hypervisor has access to the file while the VM runs.
        let signs = ["Failed to get shared \"write\" lock", "Permission denied"];
        signs.iter().any(|sign| error.to_string().contains(sign))
    }

    /// Fails unless the metadata of a qcow2 file is consistent.
    pub(in crate::storage) async fn check(&self, file: &Path) -> Result<(), Error> {
        let (sandbox, name) = Input::qcow2(file).without_backing()?;
        self.run(&sandbox, ["check", "-q", "-f", "qcow2", &name]).await.map(drop)
    }

    /// Like [`check`](Self::check), but also fails if the file has data beyond its last used cluster, as it does if QEMU
    /// could not write its tables. Only for new copies, because a discard leaves such data too.
    pub(in crate::storage) async fn check_copy(&self, file: &Path) -> Result<(), Error> {
        let (sandbox, name) = Input::qcow2(file).without_backing()?;
        let report = self.run(&sandbox, ["check", "--output=json", "-f", "qcow2", &name]).await?;
        let report = serde_json::from_slice::<Value>(&report).unwrap_or_default();
        let end = report["image-end-offset"]
            .as_u64()
            .ok_or_else(|| failed("`qemu-img check` printed no size".into()))?;
        if tokio::fs::metadata(file).await.map_err(Error::file("reading", file))?.len() > end {
            return Err(incomplete_copy());
        }
        Ok(())
    }

    /// Returns the number of bytes for which a qcow2 file has data or explicit zeros.
    pub(in crate::storage) async fn defined_bytes(&self, file: &Path) -> Result<u64, Error> {
        let (sandbox, name) = Input::qcow2(file).without_backing()?;
        // A fragmented disk has millions of extents, which the program prints one per line.
        let mut bytes = 0;
        let mut add = |line: &[u8]| {
            let line = String::from_utf8_lossy(line);
            let extent: Value =
                serde_json::from_str(line.trim_matches(['[', ',', ']', '\n'])).unwrap_or_default();
            if extent["present"] != false {
                bytes += extent["length"].as_u64().unwrap_or(0);
            }
        };
        let arguments = ["map", "--output=json", "-f", "qcow2", &name];
        let rest =
            self.watch(&sandbox, arguments, Duration::MAX, |it| take_lines(it, b'\n', &mut add)).await?;
        add(&rest);
        Ok(bytes)
    }

    async fn run(
        &self,
        sandbox: &Sandbox,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<Vec<u8>, Error> {
        self.watch(sandbox, arguments, Duration::MAX, |_| {}).await
    }

    /// Runs the program, and returns the part of its stdout that `consume` has not removed. Fails if the program prints
    /// nothing for the duration `silence`.
    async fn watch(
        &self,
        sandbox: &Sandbox,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
        silence: Duration,
        mut consume: impl FnMut(&mut Vec<u8>) + Send,
    ) -> Result<Vec<u8>, Error> {
        let arguments = arguments.into_iter().map(|it| it.as_ref().to_owned()).collect();
        self.1.watch(Watched { sandbox, arguments, task: &self.0, silence, consume: &mut consume }).await
    }
}

/// Parses a progress line such as `    (12.50/100%)`.
fn percent(line: &[u8]) -> Option<u64> {
    str::from_utf8(line).ok()?.trim().strip_prefix('(')?.split_once('.')?.0.parse().ok()
}

pub(in crate::storage) fn incomplete_copy() -> Error {
    Error::Storage(
        "QEMU could not finish the copy of the disk; check the host for a full or failing disk".into(),
    )
}

#[cfg(test)]
pub(in crate::storage) mod tests {
    use super::*;

    impl Default for QemuImg {
        fn default() -> Self {
            Self(TaskPrograms::default(), &crate::storage::programs::InstalledPrograms)
        }
    }

    /// Returns a qcow2 image whose tables cannot be written once it has received data.
    pub(in crate::storage) fn losing_tables(file: &Path) -> Input {
        let Input(mut image) = Input::qcow2(file);
        image["file"] = json!({
            "driver": "blkdebug", "image": image["file"],
            "set-state": [{ "event": "write_aio", "state": 1, "new_state": 2 }],
            "inject-error": [{ "event": "refblock_update_part", "state": 2 }],
        });
        Input(image)
    }

    /// Returns a raw image of 1 MiB that has no zeros.
    pub(in crate::storage) fn filled(file: &Path) -> Input {
        std::fs::write(file, vec![7; MIB as usize]).unwrap();
        Input(json!({ "driver": "raw", "file": { "driver": "file", "filename": file } }))
    }

    #[tokio::test]
    #[ignore = "needs qemu-img"]
    async fn copy_whose_tables_were_not_written_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let (source, file) = (filled(&directory.path().join("source")), directory.path().join("target"));
        let qemu = QemuImg::default();
        for (target, is_complete) in [(Input::qcow2(&file), true), (losing_tables(&file), false)] {
            std::fs::write(&file, "").unwrap();
            qemu.create(&file, 1, None).await.unwrap();
            assert_eq!(qemu.copy(&source, &target, &Progress::default()).await.is_ok(), is_complete);
            assert_eq!(qemu.check_copy(&file).await.is_ok(), is_complete);
        }
    }

    #[test]
    fn progress_is_read_from_the_output_of_qemu_img() {
        assert_eq!(percent(b"    (12.50/100%)\r"), Some(12));
        assert_eq!(percent(b"\n"), None);
    }

    #[test]
    fn shared_export_needs_an_ip_address_and_port() {
        let export = |address: &str| SharedExport { address: address.into(), name: "a\",b".into() };
        assert!(Input::shared(&export("unix:/tmp/socket")).is_err());
        assert_eq!(Input::shared(&export("[::1]:9")).unwrap().0["file"]["export"], "a\",b");
    }
}
