//! Copies of volumes for download. The task that wrote a copy stays in its agent's plan until the copy expires.

use alloc::collections::BTreeMap;

use corral_model::settings::EXTRACT_URL_EXPIRATION_INTERVAL;
use corral_model::{
    Agent, DownloadToken, Extract, Original, PoolId, Resource as _, Scope, Sequence, Task, Transaction,
};

use super::checks::check_offline_copy;
use super::copy::{FILE_STEP, copy_to_file, host_of};
use super::records;
use crate::controller::operation::VolumeOperation;
use crate::controller::round::Round;
use crate::controller::task;
use crate::controller::work::{Halt, JobStep};

pub(in crate::controller) fn extract(op: &mut VolumeOperation<'_, '_>, token: &DownloadToken) -> JobStep {
    let (world, volume, now_ms) = (op.round.world, op.volume, op.round.now_ms);
    check_offline_copy(world, volume.id).map_err(Halt::refused)?;
    let original = Original::Disk(op.quiesce()?);
    let (_, result) =
        copy_to_file(op.round, &mut op.work, original, volume.size_mib, Task::Extract(original))?;
    let (agent, task) = op.work.hand_over(FILE_STEP).ok_or(Halt::Wait)?;
    let lifetime = world.setting(&EXTRACT_URL_EXPIRATION_INTERVAL, Scope::Account(volume.account));
    let expires_ms = now_ms + lifetime.as_millis() as i64;
    let earlier = world.extracts.values().filter(|it| it.volume == volume.id);
    let extract = Extract {
        account: volume.account,
        volume: volume.id,
        name: records::describe(world, &volume, now_ms).volume_name,
        token: token.clone(),
        host: host_of(agent),
        task,
        export: result.export,
        file_bytes: result.file_bytes,
        expires_ms,
        sequence: Sequence::after(earlier.map(|it| it.position()), expires_ms),
    };
    op.work.push(Transaction::default().create(Extract::path(op.round.zone, op.job.id), &extract));
    Ok(())
}

/// Deletes the copies that have expired. A volume keeps only its latest copy, so that repeated requests cannot
/// fill a host.
pub(super) fn expire(round: &mut Round<'_>) {
    let world = round.world;
    let mut latest = BTreeMap::new();
    for (id, extract) in world.extracts.specs() {
        let newest = latest.entry(extract.volume).or_insert((extract.position(), id));
        *newest = (extract.position(), id).max(*newest);
    }
    for (id, extract) in world.extracts.specs() {
        let is_latest = latest.get(&extract.volume) == Some(&(extract.position(), id));
        let lifetime = world.setting(&EXTRACT_URL_EXPIRATION_INTERVAL, Scope::Account(extract.account));
        let lifetime_ms = lifetime.as_millis() as i64;
        // The deletion of an account and the revocation of a URL set the time to 0.
        let is_wanted = is_latest && extract.expires_ms > 0;
        if round.is_excluded(id) || is_wanted && round.keeps(extract.expires_ms - lifetime_ms, lifetime_ms) {
            continue;
        }
        let mut removal = Transaction::default().delete_unchanged(Extract::path(round.zone, id), extract);
        // A process that is both a host and a storage host has one id for both agents.
        for agent in [Agent::Host(extract.host), Agent::Pool(PoolId::from_bytes(*extract.host.as_bytes()))] {
            removal = task::withdraw(round, removal, agent, extract.task);
        }
        round.push(removal);
        round.end_decision_about(id);
    }
}
