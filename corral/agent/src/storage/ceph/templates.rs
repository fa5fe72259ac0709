//! The base images of templates. The first use of a template in a pool imports its image, and each disk is a
//! copy-on-write clone of that image's snapshot.

use std::collections::BTreeSet;
use std::fmt::Debug;

use corral_model::TemplateId;
use rustix::io::Errno;
use serde_json::Value;

use super::client::{TIMEOUT, unless};
use super::gate::Gates;
use super::images::{RbdImages, TEMPORARY};
use crate::disk_fence::Pending;
use crate::error::Error;

const PREFIX: &str = "corral-template-";

/// How often to import a base image for one clone. The base of a deleted template can be removed at any time.
const IMPORTS_MAX: usize = 3;

/// Access to the template images on this host.
pub(crate) trait TemplateImporter: Debug + Send + Sync {
    /// Obtains the template's image, and returns its virtual size in MiB.
    fn size_mib(&self, template: TemplateId) -> Pending<u64>;

    /// Copies the template's image to an empty image, which the options of a QEMU block device describe.
    fn copy(&self, template: TemplateId, target: Value) -> Pending<()>;
}

fn snapshot_of(image: &str) -> String {
    format!("{image}@base")
}

/// The base images in one pool.
pub(super) struct Bases<'a> {
    pub(super) images: &'a RbdImages,
    pub(super) gates: &'a Gates,
}

impl Bases<'_> {
    /// Creates the image `name` as a clone of a template.
    pub(super) async fn clone_to(
        &self,
        template: TemplateId,
        name: &str,
        importer: &dyn TemplateImporter,
    ) -> Result<(), Error> {
        let base = format!("{PREFIX}{template}");
        for _ in 0..IMPORTS_MAX {
            if unless(Errno::NOENT, self.images.clone_snapshot(&snapshot_of(&base), name).await)?.is_some() {
                return Ok(());
            }
            self.import(template, &base, importer).await?;
        }
        Ok(self.images.clone_snapshot(&snapshot_of(&base), name).await?)
    }

    async fn import(
        &self,
        template: TemplateId,
        base: &str,
        importer: &dyn TemplateImporter,
    ) -> Result<(), Error> {
        let images = self.images;
        let _only_import = self.gates.enter(&images.client.spec(base)).await;
        if images.find(base).await?.is_some() {
            // An interrupted removal leaves the image without its snapshot.
            return Ok(unless(Errno::NOENT, images.snapshot(&snapshot_of(base), TIMEOUT).await).map(drop)?);
        }
        let (size_mib, temporary) = (importer.size_mib(template).await?, images.temporary(base));
        let filled = async {
            images.create_blank(&temporary, size_mib).await?;
            importer.copy(template, images.client.block_options(&temporary, None)).await?;
            images.snapshot(&snapshot_of(&temporary), TIMEOUT).await?;
            Ok(size_mib)
        };
        images.publish(&temporary, base, filled.await).await.map(drop)
    }

    /// Removes the base images and unfinished imports of templates that were deleted. Their clones keep working.
    pub(super) async fn remove(&self, deleted: &BTreeSet<TemplateId>) -> Result<(), Error> {
        for image in self.images.list().await? {
            let name = image.split_once(TEMPORARY).map_or(&*image, |(name, _)| name);
            let template = name.strip_prefix(PREFIX).and_then(|id| id.parse().ok());
            if template.is_some_and(|template| deleted.contains(&template)) {
                self.images.remove_with_snapshots(&image).await?;
            }
        }
        Ok(())
    }
}
