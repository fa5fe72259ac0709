//! The files of ISOs, and the empty image on which the root disks of installed VMs are based.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use corral_model::TemplateId;
use zabra_system::file::rename;

use super::Disks;
use crate::error::Error;

const EXTENSION: &str = "iso";

/// Returns QEMU's name for the format of a stored file. The content never decides, because users choose it.
pub(in crate::storage) fn stored_format(file: &Path) -> &'static str {
    if is_iso(file) { "raw" } else { "qcow2" }
}

fn is_iso(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == EXTENSION)
}

impl Disks {
    /// Returns the path of an ISO.
    pub(crate) fn iso(&self, iso: TemplateId) -> PathBuf {
        self.image(iso).with_extension(EXTENSION)
    }

    /// Returns the ISOs on this host.
    pub(crate) fn isos(&self) -> Result<Vec<(TemplateId, PathBuf)>, Error> {
        let directory = self.directory.join("images");
        let entries = std::fs::read_dir(&directory).map_err(Error::file("reading", &directory))?;
        let files = entries.flatten().map(|entry| entry.path()).filter(|file| is_iso(file));
        Ok(files.filter_map(|file| Some((file.file_stem()?.to_str()?.parse().ok()?, file))).collect())
    }

    /// Creates the image of [`TemplateId::BLANK`]. With it, an empty root disk is created, moved and reset like any other.
    pub(crate) async fn create_blank_image(&self) -> Result<(), Error> {
        let image = self.image(TemplateId::BLANK);
        let next = image.with_extension("next");
        let args: [&OsStr; 5] =
            ["create".as_ref(), "-q".as_ref(), "-fqcow2".as_ref(), next.as_ref(), "1M".as_ref()];
        self.format_new(&next, &args).await?;
        let commit = || {
            std::fs::File::open(&next)?.sync_all()?;
            rename(&next, &image)
        };
        commit().map_err(Error::file("creating", &image))
    }
}
