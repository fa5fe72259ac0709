//! Makes the index of a damaged repository truthful, so that new backups upload the data that is missing.
//!
//! No damaged file is deleted: each moves to the directory [`ASIDE`]. A pack holds many blobs, and a backup that needs only
//! the intact ones must survive. restic 0.14 cannot rescue those by itself, so `restic copy` copies them back from a
//! temporary repository, which consists of the packs that were set aside and the index that described them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use corral_model::{Damage, Findings};
use hyper::body::Bytes;
use zabra_system::file::rename;

use super::catalog::{KEEP_TAG, is_digest};
use super::check;
use super::integrity::{Defect, Scan};
use super::problem::Problem;
use super::raw::{self, ASIDE, FILE_BYTES_MAX, Raw};
use super::restic::Restic;
use super::session::RepositorySession;
use crate::error::Error;

/// The file that lists the packs and indexes which the unfinished repair has set aside. It lets a repeated task continue.
const JOURNAL: &str = "damaged/unfinished";

/// A snapshot file that is damaged on purpose. While it exists, no prune runs, and the next repair finds it.
const PLACEHOLDER: &str = "snapshots/ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff";

/// Repairs a repository in which a check has reported the damaged `packs`. The session must bypass the cache.
pub(super) async fn repair(
    session: &RepositorySession,
    packs: &BTreeSet<String>,
    is_last: bool,
) -> Result<Findings, Problem> {
    session.check_writable()?;
    let Some((restic, raw)) = session.packs() else { return Ok(Findings::default()) };
    let mut repair = Repair { session, restic, raw, journal: read_journal(raw).await?, has_changed: false };
    restic.remove_stale_locks().await;
    repair.set_damaged_aside(vec!["index/".into()]).await?;
    repair.set_snapshots_aside().await?;
    repair.set_packs_aside(packs).await?;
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
        damage: repair.has_changed.then(|| format!("{} (a repair has set files aside)", Damage::SIGN)),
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
    /// Whether this task has set a damaged file aside.
    has_changed: bool,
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
        let paths = self.raw.list("index/").await?.into_iter();
        let new = paths.filter(|path| !self.journal.contains(path)).collect();
        self.keep(new).await.map(drop)
    }

    /// Moves damaged packs and indexes to [`ASIDE`], and returns whether there were any.
    async fn set_aside(&mut self, damaged: BTreeMap<String, Defect>) -> Result<bool, Problem> {
        let (has_any, mut readable) = (!damaged.is_empty(), Vec::new());
        for (path, defect) in damaged {
            if path.starts_with("index/") && self.journal.contains(&path) {
                // The copy that this repair has already kept may be intact.
                self.raw.remove(&path).await?;
            } else if defect == Defect::Unreadable {
                self.record(std::slice::from_ref(&path)).await?;
                self.raw.rename_aside(&path).await?;
            } else {
                readable.push(path);
            }
        }
        for path in self.keep(readable).await? {
            self.raw.remove(&path).await?;
        }
        self.has_changed |= has_any;
        Ok(has_any)
    }

    /// Examines the packs and indexes whose paths start with one of `prefixes`, and sets the damaged ones aside.
    async fn set_damaged_aside(&mut self, mut prefixes: Vec<String>) -> Result<bool, Problem> {
        prefixes.retain(|it| it.starts_with("data/") || it.starts_with("index/"));
        self.set_aside(Scan::run(self.raw, prefixes).await.complete()?).await
    }

    /// Sets aside those of `packs` that are still damaged, and rebuilds the index. The storage may have recovered since the
    /// check, or the operator may have put the files back.
    async fn set_packs_aside(&mut self, packs: &BTreeSet<String>) -> Result<(), Problem> {
        let ids = packs.iter().filter(|id| is_digest(id));
        self.set_damaged_aside(ids.clone().map(|id| raw::pack_path(id)).collect()).await?;
        self.rebuild_index().await?;
        let mut remaining = BTreeSet::new();
        for id in ids {
            remaining.extend(self.raw.modified(&raw::pack_path(id)).await?.map(|_| id.clone()));
        }
        let invalid = check::invalid_packs(self.restic, &remaining).await?;
        if self.set_aside(invalid.iter().map(|id| (raw::pack_path(id), Defect::Changed)).collect()).await? {
            self.rebuild_index().await?;
        }
        Ok(())
    }

    /// restic drops a pack without a valid header from the index, and a prune would then delete it. So each damaged pack that
    /// restic meets is set aside.
    async fn rebuild_index(&mut self) -> Result<(), Problem> {
        let mut examined = BTreeSet::new();
        loop {
            self.keep_indexes().await?;
            let (findings, failure) = self.restic.rebuild_index().await;
            let new = findings.suspects.into_iter().filter(|it| examined.insert(it.clone())).collect();
            if !self.set_damaged_aside(new).await? {
                return failure.map_or(Ok(()), Err);
            }
        }
    }

    /// Sets the damaged files of snapshots aside.
    async fn set_snapshots_aside(&mut self) -> Result<(), Problem> {
        let mut damaged = Scan::run(self.raw, vec!["snapshots/".into()]).await.complete()?;
        // restic cannot list the orphans beside an unreadable file, so that file must move before they have their tag.
        for (path, _) in damaged.iter().filter(|(_, defect)| **defect == Defect::Unreadable) {
            self.raw.write(PLACEHOLDER, "Corral is repairing this repository.\n".into()).await?;
            self.raw.rename_aside(path).await?;
        }
        let readable: BTreeSet<_> = self.restic.all_snapshots().await?.into_iter().map(|it| it.id).collect();
        for path in self.raw.list("snapshots/").await? {
            let id = path.trim_start_matches("snapshots/");
            if !readable.contains(id)
                && !damaged.contains_key(&path)
                && self.restic.is_undecryptable(id).await
            {
                damaged.insert(path, Defect::Changed);
            }
        }
        if damaged.is_empty() {
            return Ok(());
        }
        self.keep_orphans().await?;
        for path in damaged.keys().filter(|path| *path != PLACEHOLDER) {
            self.set_snapshot_aside(path).await?;
        }
        self.has_changed = true;
        self.raw.remove(PLACEHOLDER).await
    }

    async fn set_snapshot_aside(&self, path: &str) -> Result<(), Problem> {
        let Some(bytes) = self.raw.read(path).await? else { return Ok(()) };
        self.raw.keep(path, bytes).await?;
        self.raw.remove(path).await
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
    async fn broken_snapshots(&mut self) -> Result<BTreeSet<String>, Problem> {
        loop {
            let (findings, failure) = self.restic.check_structure(&["--with-cache"]).await;
            if self.set_damaged_aside(findings.suspects.iter().cloned().collect()).await? {
                self.rebuild_index().await?;
            } else if let Some(reason) = check::index_mismatch(self.raw, &findings, failure).await? {
                return Err(Problem::other(format!(
                    "the repository is damaged again; check the repository's storage, and repair it again ({reason})"
                )));
            } else {
                return check::broken_snapshots(self.restic, &findings).await;
            }
        }
    }

    /// Copies the blobs that the `broken` snapshots need from the packs that were set aside.
    async fn salvage(&self, broken: &BTreeSet<String>) -> Result<(), Problem> {
        let source = self.session.scratch.join("salvage");
        let trees = self.restic.cache.join(&self.session.id).join("data");
        std::fs::create_dir(&source).map_err(Error::file("creating", &source))?;
        rename(&trees, source.join("data")).map_err(Error::file("moving", &trees))?;
        let mut current = Vec::from_iter(broken.iter().map(|id| format!("snapshots/{id}")));
        current.push("config".into());
        for directory in ["keys/", "index/"] {
            current.extend(self.raw.list(directory).await?);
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
        for id in states {
            self.set_snapshot_aside(&format!("snapshots/{id}")).await?;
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
