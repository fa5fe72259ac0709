//! Downloads the files of a volume's full backup and increments, and links them.

use std::collections::BTreeMap;
use std::path::Path;

use corral_model::{BackupId, Manifest, SavedVolume, VolumeId};

use super::catalog::Catalog;
use super::problem::Problem;
use super::session::RepositorySession;
use crate::storage::images::import::{ImportError, check_qcow2};
use crate::storage::work::context::TaskContext;
use crate::storage::work::partial::Partial;
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::MIB;

/// The maximum number of files in a chain. libvirt opens 200 at most.
const LENGTH_MAX: usize = 128;

/// The files of one volume, each with its backup. The full backup comes first.
pub(super) type Chain = Vec<(BackupId, SavedVolume)>;

/// One listing of a repository, and the manifests that have been read since.
pub(super) struct Reader<'a> {
    pub(super) session: &'a RepositorySession,
    pub(super) catalog: Catalog,
    manifests: BTreeMap<BackupId, Manifest>,
}

impl<'a> Reader<'a> {
    pub(super) async fn new(session: &'a RepositorySession) -> Result<Self, Problem> {
        Ok(Self { session, catalog: session.catalog().await?, manifests: BTreeMap::new() })
    }

    pub(super) async fn manifest(&mut self, backup: BackupId) -> Result<&Manifest, Problem> {
        if !self.manifests.contains_key(&backup) {
            let manifest = self.session.existing_manifest(&self.catalog, backup).await?;
            self.manifests.insert(backup, manifest);
        }
        Ok(&self.manifests[&backup])
    }

    /// Follows the parents of a volume in a backup.
    pub(super) async fn chain(&mut self, backup: BackupId, volume: VolumeId) -> Result<Chain, Problem> {
        let (mut chain, mut next) = (Chain::new(), Some(backup));
        while let Some(id) = next {
            if chain.len() == LENGTH_MAX || chain.iter().any(|(seen, _)| *seen == id) {
                return Err(Problem::damaged(format!(
                    "the increments of backup {backup} lead to no full backup"
                )));
            }
            let is_same = |it: &&SavedVolume| {
                it.id == volume && chain.last().is_none_or(|(_, child)| child.disk == it.disk)
            };
            let saved = self.manifest(id).await?.volumes.iter().find(is_same).cloned();
            let missing = || Problem::damaged(format!("the backup {id} does not have the volume {volume}"));
            let saved = saved.ok_or_else(missing)?;
            next = saved.parent;
            chain.push((id, saved));
        }
        chain.reverse();
        Ok(chain)
    }

    /// Downloads and validates a chain, and makes each file the backing file of the next.
    pub(super) async fn download(
        &self,
        context: &TaskContext,
        chain: &Chain,
        progress: &Progress,
    ) -> Result<Vec<Partial>, Problem> {
        let (total, mut done, mut partials) = (bytes(chain), 0, Vec::<Partial>::new());
        let Some((_, newest)) = chain.last() else { return Ok(partials) };
        for (backup, saved) in chain {
            let partial = context.partial()?;
            partial.check_room(total - done)?;
            let part = share(progress, done, saved.file.bytes, total);
            let download =
                self.session.download(&self.catalog, (*backup, &saved.file), partial.path(), &part);
            partial.fill(async { Ok(download.await) }).await?.map_err(|problem| problem.in_volume(newest))?;
            done += saved.file.bytes;
            self.session.expand(partial.path(), saved.size_mib)?;
            let invalid = |problem: Problem| {
                problem.within(format_args!("{} of backup {backup}", saved.file.name)).in_volume(newest)
            };
            validate(partial.path(), saved.size_mib).await.map_err(invalid)?;
            if let Some(parent) = partials.last() {
                context.qemu().rebase(partial.path(), parent.path()).await?;
            }
            partials.push(partial);
        }
        Ok(partials)
    }
}

/// Returns the total size of a chain's files in bytes.
pub(super) fn bytes(chain: &Chain) -> u64 {
    chain.iter().map(|(_, saved)| saved.file.bytes).sum()
}

/// Returns the handle for a step that covers `count` of `total` units, after `done` units.
pub(super) fn share(progress: &Progress, done: u64, count: u64, total: u64) -> Progress {
    let percent = |units: u64| (u128::from(units.min(total)) * 100 / u128::from(total.max(1))) as u8;
    progress.part(percent(done), percent(done + count))
}

/// Checks a file before `qemu-img` reads it. An image that names another file would expose that file of the host.
async fn validate(file: &Path, size_mib: u64) -> Result<(), Problem> {
    match check_qcow2(file).await {
        Ok(bytes) if bytes.div_ceil(MIB) == size_mib => Ok(()),
        Ok(_) => Err(Problem::damaged("its virtual size differs from the manifest's")),
        Err(error @ ImportError::Io(_)) => Err(Problem::other(error.to_string())),
        // The rest of the message is advice for uploads.
        Err(error) => Err(Problem::damaged(error.to_string().split(';').next().unwrap_or_default())),
    }
}
