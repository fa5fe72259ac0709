//! Runs image imports concurrently, with limits per account, so that one slow download delays only a few of
//! that account's other imports.

use std::collections::BTreeMap;

use corral_model::{AccountId, TemplateId, TemplateState};
use tokio::task::{AbortHandle, JoinSet};

/// The maximum number of concurrent image imports per [`Lane`], that is, per account and kind of source
/// (local file or download).
const PER_LANE: usize = 2;

/// The maximum number of concurrent imports by non-administrators on a host.
const USERS_MAX: usize = 16;

/// A group of image imports that share a concurrency limit: those of one account with the same kind of source
/// (local file or download).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lane {
    pub(crate) account: AccountId,
    pub(crate) is_admin: bool,
    /// Whether the image is a local file. Such imports have their own limit, so they never wait for
    /// downloads.
    pub(crate) is_local: bool,
}

/// The imports in progress. Dropping the queue cancels them.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    tasks: JoinSet<TemplateState>,
    running: BTreeMap<TemplateId, (Lane, AbortHandle)>,
}

impl Queue {
    /// Starts importing a template's image, unless that import is already running or a concurrency limit has
    /// been reached.
    pub(crate) fn try_start(
        &mut self,
        template: TemplateId,
        lane: Lane,
        import: impl Future<Output = TemplateState> + Send + 'static,
    ) {
        let lanes = || self.running.values().map(|(lane, _)| *lane);
        let has_room = lanes().filter(|other| *other == lane).count() < PER_LANE
            && (lane.is_admin || lanes().filter(|other| !other.is_admin).count() < USERS_MAX);
        if has_room && !self.running.contains_key(&template) {
            self.running.insert(template, (lane, self.tasks.spawn(import)));
        }
    }

    /// Cancels the imports of the templates that are no longer wanted.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(TemplateId) -> bool) {
        self.running.retain(|template, (_, task)| {
            let keep = is_wanted(*template);
            if !keep {
                task.abort();
            }
            keep
        });
    }

    /// Waits for the next import to finish. Never completes if none is running. This is cancel safe.
    pub(crate) async fn next(&mut self) -> (TemplateId, TemplateState) {
        loop {
            let (task, state) = match self.tasks.join_next_with_id().await {
                Some(Ok(ended)) => ended,
                Some(Err(error)) => {
                    (error.id(), TemplateState::Failed(format!("the import failed: {error}")))
                }
                None => std::future::pending().await,
            };
            let found = self.running.iter().find(|(_, (_, handle))| handle.id() == task);
            if let Some(template) = found.map(|(template, _)| *template) {
                self.running.remove(&template);
                return (template, state);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn limit_on_image_imports_by_users_does_not_block_imports_by_administrators() {
        let mut queue = Queue::default();
        let lane = |account, is_admin| Lane {
            account: AccountId::from_bytes([account; 16]),
            is_admin,
            is_local: false,
        };
        for number in 0..60 {
            queue.try_start(
                TemplateId::from_bytes([number; 16]),
                lane(number / 3, false),
                std::future::pending(),
            );
        }
        assert_eq!(queue.running.len(), USERS_MAX);
        assert_eq!(queue.running.values().filter(|(other, _)| *other == lane(0, false)).count(), PER_LANE);

        let (template, ready) =
            (TemplateId::from_bytes([99; 16]), TemplateState::Ready { disk_mib: 1, file_bytes: 1 });
        queue.try_start(template, lane(99, true), std::future::ready(ready.clone()));
        queue.retain(|wanted| wanted == template);
        assert_eq!(queue.next().await, (template, ready));
        assert!(queue.running.is_empty());
    }
}
