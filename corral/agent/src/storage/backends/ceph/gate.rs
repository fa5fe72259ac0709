//! Locks that keep this host's programs away from an image.
//!
//! An agent recognizes QEMU as the one new client from its host. No other program of the host may therefore
//! open the image at the same time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::AbortHandle;
use tokio::time::sleep;

/// One lock for each image name.
#[derive(Debug, Default)]
pub(super) struct Gates(parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl Gates {
    /// Waits until no other guard for the image exists.
    pub(super) async fn enter(&self, image: &str) -> OwnedMutexGuard<()> {
        let gate = {
            let mut gates = self.0.lock();
            gates.retain(|_, gate| gate.strong_count() > 0);
            let gate = gates.get(image).and_then(Weak::upgrade).unwrap_or_default();
            gates.insert(image.to_owned(), Arc::downgrade(&gate));
            gate
        };
        gate.lock_owned().await
    }
}

/// Keeps a guard for `duration`, or until the returned handle is aborted.
pub(super) fn hold(guard: OwnedMutexGuard<()>, duration: Duration) -> AbortHandle {
    let holder = async move {
        sleep(duration).await;
        drop(guard);
    };
    tokio::spawn(holder).abort_handle()
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn held_image_blocks_only_itself_until_it_is_released() {
        let gates = Gates::default();
        let holder = hold(gates.enter("a").await, Duration::from_secs(3600));
        drop(gates.enter("b").await);
        assert!(timeout(Duration::from_millis(20), gates.enter("a")).await.is_err());
        holder.abort();
        drop(gates.enter("a").await);
    }
}
