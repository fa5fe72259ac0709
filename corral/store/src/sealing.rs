//! Seals the secrets that a cloud stored in plain text in format 2.
//!
//! The pass keeps no progress of its own: the records that still hold plain text are its remaining work. It therefore
//! continues after a crash, and also seals a record that an API server wrote just as the format was migrated.

use std::time::Duration;

use corral_model::{HasSecret, Record, Session, Transaction, User, Versioned, World, Write, ZoneId, path};
use tokio::time::{sleep, timeout};

use crate::cache::StateCache;
use crate::sealer::{Sealer, hash_session};
use crate::store::{Error, Store};

/// The minimum interval between two searches for plain text.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The size in bytes at which a transaction is closed. It is well below the server's limit of 1 MB.
const BATCH_BYTES: usize = 300_000;

/// How long the pass waits for its own writes to appear in the cache.
const OWN_WRITES_TIMEOUT: Duration = Duration::from_secs(2);

/// Seals all secrets in plain text. `cache` must hold the whole cluster state. Never returns.
pub async fn keep_secrets_sealed(store: &Store, mut cache: StateCache) {
    loop {
        let zone = {
            let world = cache.world_and_mark_seen();
            world.zone().map(|(zone, _)| zone).filter(|_| world.has_plain_secrets())
        };
        let mut has_failed = false;
        if let Some(zone) = zone {
            // The version checks make concurrent passes safe. The lock only avoids their conflicts.
            let result = store.with_lock(&format!("/{zone}/sealer"), seal_all(store, &cache, zone)).await;
            if let Err(error) = result.and_then(|sealed| sealed) {
                tracing::warn!(%error, "failed to seal the secrets in the cluster state; retrying");
                has_failed = true;
            }
        }
        sleep(SCAN_INTERVAL).await;
        if !has_failed && cache.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Seals records until none is left, or all remaining ones were changed concurrently.
async fn seal_all(store: &Store, cache: &StateCache, zone: ZoneId) -> Result<(), Error> {
    loop {
        let batch = next_batch(&cache.world(), zone, store.sealer());
        if batch.writes.is_empty() {
            return Ok(());
        }
        let mut committed = Transaction::default();
        match store.commit(&batch).await {
            Ok(()) => committed = batch,
            // Commit the records one by one, so that a record that keeps changing does not hold up the others.
            Err(Error::Changed(_)) => {
                for write in batch.writes {
                    let single = Transaction { writes: vec![write] };
                    match store.commit(&single).await {
                        Ok(()) => committed.writes.extend(single.writes),
                        Err(Error::Changed(_)) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            Err(error) => return Err(error),
        }
        if committed.writes.is_empty() {
            return Ok(());
        }
        tracing::info!(records = committed.writes.len(), "sealed secrets that were stored in plain text");
        let _ = timeout(OWN_WRITES_TIMEOUT, cache.until(|world| world.reflects(&committed))).await;
    }
}

/// Returns a transaction that seals some of the records that [`World::has_plain_secrets`] finds.
fn next_batch(world: &World, zone: ZoneId, sealer: &Sealer) -> Transaction {
    let is_plain = |user: &User| user.has_plain_secret() || !user.sessions.iter().all(Session::is_hashed);
    let users = world.users.specs().filter(|(_, known)| is_plain(known)).map(|(id, known)| {
        let mut user = sealer.sealed(known.record.clone());
        user.sessions = user.sessions.iter().map(hash_session).collect();
        Transaction::default().set(path::user(id), known, &user)
    });
    let all = users
        .chain(world.templates.specs().filter_map(|(id, it)| seal(sealer, it, || path::template(id))))
        .chain(world.pools.specs().filter_map(|(id, it)| seal(sealer, it, || path::pool(zone, id))))
        .chain(world.vms.specs().filter_map(|(id, it)| seal(sealer, it, || path::vm(zone, id))))
        .chain(world.jobs.specs().filter_map(|(id, it)| seal(sealer, it, || it.znode(zone, id))))
        .chain(world.receipts.specs().filter_map(|(id, it)| seal(sealer, it, || path::receipt(zone, id))));
    let (mut batch, mut bytes) = (Transaction::default(), 0);
    for write in all.flat_map(|transaction| transaction.writes) {
        if let Write::Set { path, data, .. } = &write {
            bytes += path.len() + data.len();
        }
        batch.writes.push(write);
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    batch
}

fn seal<T: HasSecret + Record>(
    sealer: &Sealer,
    known: &Versioned<T>,
    path: impl FnOnce() -> String,
) -> Option<Transaction> {
    let sealed = known.has_plain_secret().then(|| sealer.sealed(known.record.clone()))?;
    Some(Transaction::default().set(path(), known, &sealed))
}

#[cfg(test)]
mod tests {
    use corral_model::{JobId, Receipt};

    use super::*;

    const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);

    #[test]
    fn batches_are_bounded_and_each_continues_from_the_stored_records() {
        let (mut world, sealer, user_data) = (World::default(), Sealer::new("key"), "QUJD".repeat(10_000));
        for number in 0..20 {
            let record = format!(
                r#"{{"command":"a","account":"{ZONE}","at_ms":0,"later":1,"result":{{"virtualmachine":{{"userdata":"{user_data}"}}}}}}"#
            );
            let path = path::receipt(ZONE, JobId::from_bytes([number; 16]));
            world.apply_znode(&path, Some((record.as_bytes(), 0))).unwrap();
        }
        let mut sizes = Vec::new();
        while world.has_plain_secrets() {
            let batch = next_batch(&world, ZONE, &sealer);
            sizes.push(batch.writes.len());
            for write in batch.writes {
                let Write::Set { path, data, version: 0 } = write else { panic!("{write:?}") };
                let text = String::from_utf8_lossy(&data);
                assert!(text.contains(r#""later":1"#) && !text.contains("QUJDQUJD"));
                world.apply_znode(&path, Some((&data, 1))).unwrap();
            }
        }
        assert_eq!(sizes, [6, 6, 6, 2]);
        assert_eq!(next_batch(&world, ZONE, &sealer), Transaction::default());
        for receipt in world.receipts.values() {
            assert_eq!(sealer.opened::<Receipt>(receipt).unwrap().stored_secret(), Some(&*user_data));
        }
    }
}
