//! Makes the index of a damaged repository truthful, so that new backups upload the data that is missing.
//!
//! No damaged file is deleted: each moves to the directory [`ASIDE`]. A pack holds many blobs, and a backup that needs only
//! the intact ones must survive. restic 0.14 cannot rescue those by itself, so `restic copy` copies them back from a
//! temporary repository, which consists of the packs that were set aside and the index that described them.

use std::collections::BTreeSet;
use std::path::Path;

use corral_model::{Damage, Findings};
use hyper::body::Bytes;
use zabra_system::file::rename;

use super::catalog::{KEEP_TAG, is_digest};
use super::check;
use super::problem::Problem;
use super::raw::{self, ASIDE, FILE_BYTES_MAX, Raw};
use super::restic::Restic;
use super::session::RepositorySession;
use crate::error::Error;

/// The file that lists the packs and indexes which the unfinished repair has set aside. It lets a repeated task continue.
const JOURNAL: &str = "damaged/unfinished";

/// Repairs a repository in which a check has found the damaged `packs`. The session must bypass the cache.
pub(super) async fn repair(
    session: &RepositorySession,
    packs: &BTreeSet<String>,
    is_last: bool,
) -> Result<Findings, Problem> {
    session.check_writable()?;
    let Some((restic, raw)) = session.real() else { return Ok(Findings::default()) };
    let mut repair = Repair { session, restic, raw, journal: read_journal(raw).await? };
    repair.keep_indexes().await?;
    let mut has_changed = repair.set_snapshots_aside().await? | repair.set_packs_aside(packs).await?;
    // restic drops a truncated pack from the index, and a prune would then delete it.
    let truncated = check::damaged_packs(raw, &restic.rebuild_index().await?).await?;
    if repair.set_packs_aside(&truncated).await? {
        has_changed = true;
        restic.rebuild_index().await?;
    }
    restic.forget_copies().await?;
    let mut broken = repair.broken_snapshots().await?;
    if !broken.is_empty() && repair.has_packs() {
        repair.salvage(&broken).await?;
        broken = repair.broken_snapshots().await?;
    }
    let (lost, states) = session.catalog().await?.affected_by(&broken);
    if is_last {
        repair.finish(&states).await?;
    }
    Ok(Findings {
        damage: has_changed.then(|| format!("{} (a repair has set files aside)", Damage::SIGN)),
        lost: lost.into_iter().take(Findings::MAX).collect(),
        ..Findings::default()
    })
}

/// Returns the paths in the journal. Anyone with access to the storage can write it, so other paths are dropped.
async fn read_journal(raw: &Raw) -> Result<BTreeSet<String>, Problem> {
    let is_valid = |path: &&str| {
        let id = path.rsplit('/').next().filter(|id| is_digest(id));
        id.is_some_and(|id| *path == raw::pack_path(id) || *path == format!("index/{id}"))
    };
    let bytes = raw.read(JOURNAL).await?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).lines().filter(is_valid).map(Into::into).collect())
}

struct Repair<'a> {
    session: &'a RepositorySession,
    restic: &'a Restic,
    raw: &'a Raw,
    journal: BTreeSet<String>,
}

impl Repair<'_> {
    fn has_packs(&self) -> bool {
        self.journal.iter().any(|path| path.starts_with("data/"))
    }

    /// Copies those of the files that exist to [`ASIDE`], adds them to the journal, and returns them.
    async fn keep(&mut self, paths: Vec<String>) -> Result<Vec<String>, Problem> {
        let mut kept = Vec::new();
        for path in paths {
            if let Some(bytes) = self.raw.read(&path).await? {
                self.raw.keep(&path, bytes).await?;
                kept.push(path);
            }
        }
        if !kept.is_empty() {
            self.record(&kept).await?;
        }
        Ok(kept)
    }

    async fn record(&mut self, paths: &[String]) -> Result<(), Problem> {
        self.journal.extend(paths.iter().cloned());
        self.raw.write(JOURNAL, Vec::from_iter(self.journal.iter().cloned()).join("\n").into()).await
    }

    /// Only the old index knows the blobs of a pack whose header is damaged.
    async fn keep_indexes(&mut self) -> Result<(), Problem> {
        let paths = self.restic.list("index").await?.into_iter().map(|id| format!("index/{id}"));
        let new = paths.filter(|path| !self.journal.contains(path)).collect();
        self.keep(new).await.map(drop)
    }

    /// Returns whether any of the packs existed.
    async fn set_packs_aside(&mut self, packs: &BTreeSet<String>) -> Result<bool, Problem> {
        let (mut readable, mut has_moved) = (Vec::new(), false);
        for path in packs.iter().filter(|id| is_digest(id)).map(|id| raw::pack_path(id)) {
            if self.raw.has_bad_sector(&path).await {
                self.record(std::slice::from_ref(&path)).await?;
                self.raw.rename_aside(&path).await?;
                has_moved = true;
            } else {
                readable.push(path);
            }
        }
        let kept = self.keep(readable).await?;
        for path in &kept {
            self.raw.remove(path).await?;
        }
        Ok(has_moved || !kept.is_empty())
    }

    /// Sets the damaged files of snapshots aside, and returns whether there were any.
    async fn set_snapshots_aside(&self) -> Result<bool, Problem> {
        let readable: BTreeSet<_> = self.restic.all_snapshots().await?.into_iter().map(|it| it.id).collect();
        let mut has_found = false;
        for id in self.restic.list("snapshots").await?.into_iter().filter(|id| !readable.contains(id)) {
            let path = format!("snapshots/{id}");
            if let Some(bytes) = self.raw.read(&path).await?
                && !raw::is_intact(&path, &bytes).await
            {
                if !has_found {
                    self.keep_orphans().await?;
                }
                self.raw.keep(&path, bytes).await?;
                self.raw.remove(&path).await?;
                has_found = true;
            }
        }
        Ok(has_found)
    }

    /// A damaged snapshot may be a manifest, whose intact disks a prune would take for the rest of a failed upload.
    async fn keep_orphans(&self) -> Result<(), Problem> {
        let catalog = self.session.catalog().await?;
        let orphans = Vec::from_iter(catalog.orphans().into_iter().map(|it| it.id.as_str()));
        self.restic.add_tag(KEEP_TAG, &orphans).await?;
        // restic succeeds even if it could not store a tagged snapshot.
        match self.session.catalog().await?.orphans().iter().find(|it| orphans.contains(&it.id.as_str())) {
            Some(untagged) => Err(Problem::other(format!(
                "restic could not tag the snapshot {}; check the repository's storage, and repair it again",
                untagged.id
            ))),
            None => Ok(()),
        }
    }

    /// Returns the snapshots that lack data. This also fills restic's cache with the packs that hold trees.
    async fn broken_snapshots(&self) -> Result<BTreeSet<String>, Problem> {
        let findings = check::structure(self.restic, &["--with-cache"]).await?;
        if let Some(line) = &findings.bad_file {
            return Err(Problem::other(format!(
                "the repository is damaged again; check the repository's storage, and repair it again (restic: {line})"
            )));
        }
        check::broken_snapshots(self.restic, &findings).await
    }

    /// Copies the blobs that the `broken` snapshots need from the packs that were set aside.
    async fn salvage(&self, broken: &BTreeSet<String>) -> Result<(), Problem> {
        let source = self.session.scratch.join("salvage");
        let trees = self.restic.cache.join(&self.session.id).join("data");
        std::fs::create_dir(&source).map_err(Error::file("creating", &source))?;
        rename(&trees, source.join("data")).map_err(Error::file("moving", &trees))?;
        let mut current = Vec::from_iter(broken.iter().map(|id| format!("snapshots/{id}")));
        current.push("config".into());
        for kind in ["keys", "index"] {
            current.extend(self.restic.list(kind).await?.into_iter().map(|id| format!("{kind}/{id}")));
        }
        for path in current {
            if let Some(bytes) = self.raw.read(&path).await? {
                place(&source, &path, bytes).await?;
            }
        }
        for path in &self.journal {
            if let Some(bytes) = self.raw.read_remains(&format!("{ASIDE}/{path}")).await?
                && (path.starts_with("data/") || raw::is_intact(path, &bytes).await)
            {
                let file = place(&source, path, bytes).await?;
                // restic would retry a read beyond the end of a truncated pack for minutes. It rejects zeros at once.
                if path.starts_with("data/") {
                    file.set_len(FILE_BYTES_MAX as u64).await.map_err(Error::file("extending", &source))?;
                }
            }
        }
        let copied = self.restic.copy_blobs(&source).await;
        self.restic.forget_copies().await.and(copied)
    }

    /// Sets the incomplete cluster states aside, which would keep restic from pruning, and ends the journal.
    async fn finish(&self, states: &[String]) -> Result<(), Problem> {
        for path in states.iter().map(|id| format!("snapshots/{id}")) {
            if let Some(bytes) = self.raw.read(&path).await? {
                self.raw.keep(&path, bytes).await?;
                self.raw.remove(&path).await?;
            }
        }
        // Without a pack that they describe, the old indexes have no use.
        for path in self.journal.iter().filter(|_| !self.has_packs()) {
            self.raw.remove(&format!("{ASIDE}/{path}")).await?;
        }
        self.raw.remove(JOURNAL).await
    }
}

/// Writes a file of the temporary repository.
async fn place(repository: &Path, path: &str, bytes: Bytes) -> Result<tokio::fs::File, Error> {
    let file = repository.join(path);
    let write = async {
        tokio::fs::create_dir_all(file.parent().unwrap_or(repository)).await?;
        // restic's cached files are read-only.
        let _ = tokio::fs::remove_file(&file).await;
        tokio::fs::write(&file, bytes).await?;
        tokio::fs::File::options().write(true).open(&file).await
    };
    write.await.map_err(Error::file("writing", &file))
}
