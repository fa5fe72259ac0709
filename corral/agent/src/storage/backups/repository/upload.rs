//! Adds a backup to a repository: first its files, then its manifest.

use std::io::ErrorKind;
use std::path::Path;

use corral_model::{BackupId, Damage, MAX_DEVICE, Manifest, ROOT_DEVICE, Sequence, StoredFile, VmId, ZoneId};

use super::catalog::{Catalog, Kind, manifest_tags};
use super::problem::Problem;
use super::session::RepositorySession;
use super::{manifest, scratch};
use crate::error::Error;
use crate::storage::work::progress::Progress;

/// Uploads the files that a capture has left in `directory`. Also returns the highest position among the backups of `vm`.
pub(super) async fn upload(
    session: &RepositorySession,
    (zone, backup): (ZoneId, BackupId),
    vm: Option<VmId>,
    directory: &Path,
    progress: &Progress,
) -> Result<(Vec<StoredFile>, Option<Sequence>), Problem> {
    let disks = (ROOT_DEVICE..=MAX_DEVICE).map(Manifest::disk_file);
    let mut sizes = Vec::new();
    for name in disks.chain([Manifest::UEFI_FILE, Manifest::USER_DATA_FILE].map(String::from)) {
        let file = directory.join(&name);
        match file.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            about => sizes.push((name, about.map_err(Error::file("reading", file))?.len())),
        }
    }
    if sizes.is_empty() {
        // The VM's host takes part even if it has no disks and the VM has no saved UEFI variables.
        return match directory.is_dir() {
            true => Ok((Vec::new(), None)),
            false => {
                Err(Problem::other("the copies of the VM's disks are gone, because the agent has restarted"))
            }
        };
    }
    session.remove_stale_locks().await;
    let hash = async {
        let mut digests = Vec::new();
        for (name, _) in &sizes {
            digests.push(scratch::digest(&directory.join(name)).await?.1);
        }
        Ok(digests)
    };
    let tags = Kind::Files.tags(zone, Some(backup));
    let (prefix, digests) = tokio::try_join!(session.save(directory, &sizes, &tags, None, progress), hash)?;
    let catalog = session.catalog().await?;
    let lost = || Problem::other(format!("the repository does not list the new snapshot {prefix}"));
    let snapshot = catalog.expand(backup, &prefix).ok_or_else(lost)?;
    let stored = |((name, bytes), sha256)| StoredFile { snapshot: snapshot.into(), name, bytes, sha256 };
    Ok((sizes.into_iter().zip(digests).map(stored).collect(), vm.and_then(|vm| catalog.highest(vm))))
}

/// Uploads a manifest, unless the repository has it already.
pub(super) async fn publish(
    session: &RepositorySession,
    zone: ZoneId,
    manifest: &Manifest,
) -> Result<(), Problem> {
    let (bytes, catalog) = (manifest::encode(manifest)?, session.catalog().await?);
    check_references(&catalog, manifest)?;
    if catalog.manifest(manifest.id).is_some() {
        if session.existing_manifest(&catalog, manifest.id).await? != *manifest {
            return Err(Problem::other("the repository has a different backup with the same id"));
        }
        return Ok(());
    }
    session.save_bytes(Manifest::FILE, &bytes, &manifest_tags(manifest, zone), None).await?;
    // The upload may have waited for a removal by another cloud.
    let catalog = session.catalog().await?;
    if catalog.manifest(manifest.id).is_none() {
        return Err(Problem::other("the repository does not list the new manifest"));
    }
    check_references(&catalog, manifest)
}

fn check_references(catalog: &Catalog, manifest: &Manifest) -> Result<(), Problem> {
    if let Some(file) = manifest.files().find(|file| catalog.files(manifest.id, &file.snapshot).is_none()) {
        return Err(Problem::other(format!(
            "the uploaded file {} is no longer in the repository",
            file.name
        )));
    }
    let chain = catalog.with_ancestors(manifest.parents());
    if let Some(parent) = chain.iter().find(|&&parent| catalog.manifest(parent).is_none()) {
        return Err(Problem::other(format!(
            "the repository no longer has the backup {parent}, on which this increment builds; take a full backup"
        )));
    }
    let Some((parent, snapshot)) = catalog.missing_files().find(|(backup, _)| chain.contains(backup)) else {
        return Ok(());
    };
    // This text makes the controller check the repository, after which the next backup is full.
    Err(Problem::corrupt(format!(
        "{} (the restic snapshot {snapshot} of the backup {parent}, on which this increment builds, is gone); take a full \
         backup",
        Damage::SIGN
    )))
}
