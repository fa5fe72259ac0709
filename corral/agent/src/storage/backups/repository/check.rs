//! Finds missing and damaged data in a repository, and changes nothing.

use std::collections::BTreeSet;

use corral_model::{BackupId, Damage, Findings};

use super::chain::Reader;
use super::problem::Problem;
use super::raw::{self, Raw};
use super::restic::{self, Listed, Restic};
use super::session::RepositorySession;

/// Reads all files that a restore of a backup needs, and compares their checksums.
pub(super) async fn read_back(session: &RepositorySession, backup: BackupId) -> Result<(), Problem> {
    let mut reader = Reader::new(session).await?;
    let manifest = reader.manifest(backup).await?.clone();
    for volume in &manifest.volumes {
        for (of, saved) in reader.chain(backup, volume.id).await? {
            let compared = session.compare(&reader.catalog, (of, &saved.file)).await;
            compared.map_err(|problem| problem.in_volume(volume))?;
        }
    }
    for file in manifest.uefi_variables.iter().chain(&manifest.user_data) {
        session.compare(&reader.catalog, (backup, file)).await?;
    }
    Ok(())
}

/// Checks the structure of a repository, and reads the part `part` of its `parts` parts.
pub(super) async fn check(session: &RepositorySession, part: u32, parts: u32) -> Result<Findings, Problem> {
    let Some((restic, raw)) = session.real() else { return Ok(Findings::default()) };
    // A lock would keep all backups out for as long as the reading takes.
    let (read, failure) = restic.find_errors(&[&format!("--read-data-subset={part}/{parts}")], false).await?;
    // restic does not know that a manifest needs another snapshot.
    if failure.is_none() && session.catalog().await?.affected_by(&BTreeSet::new()).0.is_empty() {
        return Ok(Findings::default());
    }
    let is_partial = failure.is_some() && !read.is_complete;
    let describe = |reason: String| format!("{} ({reason})", Damage::SIGN);
    let packs = damaged_packs(raw, &read).await?;
    // This damage is certain, and must not wait for a lock that uploads may hold for hours.
    if let Some(id) = packs.first() {
        let damage = Some(describe(format!("the pack {id} has changed or cannot be read")));
        let packs = packs.into_iter().take(Findings::MAX).collect();
        return Ok(Findings { damage, packs, is_partial, ..Findings::default() });
    }
    // Another cloud's prune makes packs and indexes disappear, so a check with a lock must confirm their absence.
    let structure = structure(restic, &[]).await?;
    if let Some(failure) = failure.filter(|_| structure.bad_file.is_none() && !read.has_read_all()) {
        return Err(Problem::other(failure.text));
    }
    let (lost, states) = session.catalog().await?.affected_by(&broken_snapshots(restic, &structure).await?);
    let reasons = [
        structure.bad_file.map(|line| format!("restic: {line}")),
        states.first().map(|id| format!("the saved cluster state {id} is incomplete")),
    ];
    Ok(Findings {
        damage: reasons.into_iter().flatten().next().map(describe),
        lost: lost.into_iter().take(Findings::MAX).collect(),
        is_partial,
        ..Findings::default()
    })
}

/// Checks the indexes, snapshots and trees under a lock.
pub(super) async fn structure(restic: &Restic, options: &[&str]) -> Result<restic::Findings, Problem> {
    match restic.find_errors(options, true).await? {
        (findings, None) => Ok(findings),
        (findings, Some(_)) if findings.bad_file.is_some() => Ok(findings),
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
        let is_damaged = match raw.read(&path).await {
            Ok(Some(bytes)) => findings.invalid.contains(id) || !raw::is_intact(&path, &bytes).await,
            Ok(None) => false,
            Err(_) if raw.has_bad_sector(&path).await => true,
            Err(problem) => return Err(problem),
        };
        if is_damaged {
            damaged.insert(id.clone());
        }
    }
    Ok(damaged)
}
