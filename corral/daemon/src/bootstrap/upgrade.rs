//! Keeps the behaviour of an earlier release in a cloud that this release opens for the first time.
//!
//! The directories that a cloud lacks show which release has last run it. The records are therefore written before the
//! directories are created, and a crash in between only repeats the step.

use std::time::Duration;

use corral_model::settings::{self, ALLOW_CUSTOM_VM_SIZES, Definition, LB_TLS_MODE};
use corral_model::{
    Certificate, ControllerStatus, METADATA_NAME, Resource as _, Scope, SettingValues, Transaction, World,
    ZoneId, path,
};
use corral_store::{Error, StateCache, Store};
use tokio::time::timeout;

/// How often a transaction is repeated, because several hosts may be upgraded at once.
const ATTEMPTS: u32 = 10;

/// How long to wait for a conflicting write to reach the cache.
const CONFLICT_WAIT: Duration = Duration::from_secs(1);

/// Adds what an earlier release has not stored. Writes nothing if that has been done.
pub(super) async fn complete(store: &Store, zone: ZoneId) -> Result<(), Error> {
    keep_earlier_behaviour(store, zone).await?;
    store.ensure_directories(zone).await
}

async fn keep_earlier_behaviour(store: &Store, zone: ZoneId) -> Result<(), Error> {
    if store.exists(&ControllerStatus::DIRECTORY.path(zone)).await? {
        return Ok(());
    }
    store.create_missing_znodes(SettingValues::DIRECTORY.znodes(zone).into_iter()).await?;
    // Most processes do not cache the whole cluster state.
    let cache = &mut StateCache::start(store).await?;
    // Release 0cf569a2 added certificates, custom sizes and the metadata service. Its TLS carried any protocol.
    if store.exists(&Certificate::DIRECTORY.path(zone)).await? {
        let keep_tcp = |world: &World| match world.certificates.is_empty() {
            true => Transaction::default(),
            false => keep_default(world, zone, &LB_TLS_MODE.definition, "tcp"),
        };
        return commit(store, cache, keep_tcp).await;
    }
    commit(store, cache, |world| {
        let mut transaction = keep_default(world, zone, &ALLOW_CUSTOM_VM_SIZES.definition, "false");
        transaction.writes.extend(keep_data_servers(world, zone).writes);
        transaction
    })
    .await
}

/// Commits the transaction that `plan` derives from `cache`, and plans again after a conflict.
pub(super) async fn commit(
    store: &Store,
    cache: &mut StateCache,
    plan: impl Fn(&World) -> Transaction,
) -> Result<(), Error> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let transaction = plan(&cache.world_and_mark_seen());
        if transaction.writes.is_empty() {
            return Ok(());
        }
        match store.commit(&transaction).await {
            Err(Error::Changed(_)) if attempts < ATTEMPTS => {
                _ = timeout(CONFLICT_WAIT, cache.changed()).await
            }
            result => return result,
        }
    }
}

/// Stores `value` for the cloud, unless the cloud already has a value.
fn keep_default(world: &World, zone: ZoneId, setting: &Definition, value: &str) -> Transaction {
    match world.own_setting(setting, Scope::Cloud) {
        Some(_) => Transaction::default(),
        None => settings::store(world, zone, setting, Scope::Cloud, Some(value)),
    }
}

/// Lets the VMs that have the DNS name of the metadata service keep it.
fn keep_data_servers(world: &World, zone: ZoneId) -> Transaction {
    let Some(known) = world.zones.get(&zone) else { return Transaction::default() };
    let named = world.vms.specs().filter(|(_, vm)| vm.name.eq_ignore_ascii_case(METADATA_NAME));
    let mut changed = known.record.clone();
    changed.networking.data_servers.extend(named.map(|(id, _)| id));
    if changed == known.record {
        Transaction::default()
    } else {
        Transaction::default().set(path::zone(zone), known, &changed)
    }
}
