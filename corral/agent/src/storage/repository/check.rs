//! Finds missing and damaged data in a repository, and changes nothing.

use std::collections::BTreeSet;

use corral_model::{BackupId, Damage, Findings};

use super::chain::Reader;
use super::problem::Problem;
use super::raw::{self, Raw};
use super::restic::{self, Listed, Restic};
use super::session::Session;

/// Reads all files that a restore of a backup needs, and compares their checksums.
pub(super) async fn read_back(session: &Session, backup: BackupId) -> Result<(), Problem> {
    let mut reader = Reader::new(session).await?;
    let manifest = reader.manifest(backup).await?.clone();
    for volume in &manifest.volumes {
        for (of, saved) in reader.chain(backup, volume.id).await? {
            session.compare(&reader.catalog, (of, &saved.file)).await?;
        }
    }
    for file in manifest.uefi_variables.iter().chain(&manifest.user_data) {
        session.compare(&reader.catalog, (backup, file)).await?;
    }
    Ok(())
}

/// Checks the structure of a repository, and reads the part `part` of its `parts` parts.
pub(super) async fn check(session: &Session, part: u32, parts: u32) -> Result<Findings, Problem> {
    let Some((restic, raw)) = session.real() else { return Ok(Findings::default()) };
    // A lock would keep all backups out for as long as the reading takes.
    let (read, failure) = restic.find_errors(&[&format!("--read-data-subset={part}/{parts}")], false).await?;
    let Some(failure) = failure else { return Ok(Findings::default()) };
    let packs = damaged_packs(raw, &read).await?;
    // Another cloud's prune makes packs and indexes disappear, so a check with a lock must confirm their absence.
    let structure = structure(restic, &[]).await?;
    // Apart from trees, every error must have an explanation. Otherwise, some of the data has not been read.
    let is_explained = read.is_complete && !read.trees.is_empty() && read.suspects.is_empty();
    if packs.is_empty() && structure.bad_index.is_none() && !is_explained {
        return Err(Problem::other(failure.text));
    }
    let (lost, states) = session.catalog().await?.affected_by(&broken_snapshots(restic, &structure).await?);
    let reasons = [
        packs.first().map(|id| format!("the pack {id} has changed")),
        structure.bad_index.map(|line| format!("restic: {line}")),
        states.first().map(|id| format!("the saved cluster state {id} is incomplete")),
    ];
    Ok(Findings {
        damage: reasons.into_iter().flatten().next().map(|reason| format!("{} ({reason})", Damage::SIGN)),
        packs: packs.into_iter().take(Findings::MAX).collect(),
        lost: lost.into_iter().take(Findings::MAX).collect(),
        is_intact: false,
    })
}

/// Checks the indexes, snapshots and trees under a lock.
pub(super) async fn structure(restic: &Restic, options: &[&str]) -> Result<restic::Findings, Problem> {
    match restic.find_errors(options, true).await? {
        (findings, None) => Ok(findings),
        (findings, Some(_)) if findings.bad_index.is_some() => Ok(findings),
        (findings, Some(_)) if !findings.trees.is_empty() && findings.is_complete => Ok(findings),
        (_, Some(problem)) => Err(problem),
    }
}

/// Returns the ids of the snapshots whose tree is among the findings. Each snapshot of Corral has only one tree.
pub(super) async fn broken_snapshots(
    restic: &Restic,
    findings: &restic::Findings,
) -> Result<BTreeSet<String>, Problem> {
    if findings.trees.is_empty() {
        return Ok(BTreeSet::new());
    }
    let is_broken = |it: &Listed| findings.trees.iter().any(|start| it.tree.starts_with(start));
    Ok(restic.all_snapshots().await?.into_iter().filter(is_broken).map(|it| it.id).collect())
}

/// Returns the packs among the findings that exist and are certainly damaged.
pub(super) async fn damaged_packs(
    raw: &Raw,
    findings: &restic::Findings,
) -> Result<BTreeSet<String>, Problem> {
    let mut damaged = BTreeSet::new();
    for id in &findings.suspects {
        let path = raw::pack_path(id);
        if let Some(bytes) = raw.read(&path).await?
            && (findings.invalid.contains(id) || !raw::is_intact(&path, &bytes).await)
        {
            damaged.insert(id.clone());
        }
    }
    Ok(damaged)
}
