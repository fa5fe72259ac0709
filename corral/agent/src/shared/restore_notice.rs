//! Waits until a controller has noticed a restore of the cluster state.

use std::time::{Duration, Instant};

use corral_model::{Resource as _, Timeline, ZoneId, path};
use corral_store::{Error, Store};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long an elected controller may take to notice a restore.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits while the ensemble has reached `epoch` through a restore that no controller has noticed.
pub(crate) async fn await_notice(store: &Store, zone: ZoneId, epoch: u32) -> Result<(), Error> {
    let (mut elected, mut is_logged) = (None, false);
    let recovered = store.pool_rights().map_or(0, |it| it.recovered_epoch);
    while !Timeline::is_recovery(recovered, epoch) && is_unnoticed(store, zone, epoch).await? {
        if !std::mem::replace(&mut is_logged, true) {
            tracing::info!(
                "the cluster state was restored; this host's VMs stay as they are until a controller runs"
            );
        }
        elected = has_controller(store, zone).await?.then(|| elected.unwrap_or_else(Instant::now));
        if elected.is_some_and(|since| since.elapsed() > NOTICE_TIMEOUT) {
            tracing::warn!("the controller has not noticed the restore; applying the restored cluster state");
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(crate) async fn has_controller(store: &Store, zone: ZoneId) -> Result<bool, Error> {
    Ok(store.client().exists(path::leader(zone)).await?.is_some_and(|it| it.num_children > 0))
}

async fn is_unnoticed(store: &Store, zone: ZoneId, epoch: u32) -> Result<bool, Error> {
    let records = store.read([Timeline::path(zone, zone)]).await?;
    Ok(records.timelines.get(&zone).is_some_and(|it| Timeline::has_jumped(it.epoch, epoch)))
}
