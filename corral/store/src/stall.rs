//! Detects transactions that are refused persistently, so that one resource with damaged znodes does not block all others.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use corral_model::Target;
use corral_planner::controller::Exclusions;

/// How long the controller's transactions must keep failing on the same znode before that znode is considered
/// damaged. Shorter runs of failures are attributed to a stale cache.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

/// How long the controller skips resources whose transactions keep failing before it retries them.
const EXCLUSION_PERIOD: Duration = Duration::from_secs(10);

/// Tracks the controller's failing transactions, so that resources whose znodes keep causing failures can be
/// excluded from planning.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// The znode at which the latest transactions failed, and the time of the first such failure.
    refused: Option<(String, Instant)>,
    /// The znodes on which transactions have failed for longer than [`STALL_THRESHOLD`]. After one more
    /// failure on such a znode, the resources that use it are immediately excluded from planning.
    obstacles: BTreeSet<String>,
    pub(crate) exclusions: Exclusions,
    excluded_at: Option<Instant>,
}

impl Stall {
    /// Clears the set of excluded resources once the exclusion period has passed, so that the controller
    /// retries them.
    pub(crate) fn expire(&mut self, now: Instant) {
        if self.excluded_at.take_if(|since| now - *since > EXCLUSION_PERIOD).is_some() {
            self.exclusions.resources.clear();
        }
    }

    /// Records that all transactions of a planning round were committed.
    pub(crate) fn note_success(&mut self) {
        self.refused = None;
        if self.exclusions.resources.is_empty() {
            self.obstacles.clear();
        }
    }

    /// Records that a transaction failed at the znode `node`. If failures at that znode persist, the
    /// resources that use it are excluded from planning.
    ///
    /// The `needing` callback returns those resources. It is passed the current exclusions, so that it can
    /// find further resources that use the same znode.
    pub(crate) fn note_refusal(
        &mut self,
        node: &str,
        now: Instant,
        needing: impl FnOnce(&Exclusions) -> Vec<Target>,
    ) {
        self.refused.take_if(|(before, _)| before != node);
        let (_, since) = self.refused.get_or_insert_with(|| (node.to_owned(), now));
        if now - *since <= STALL_THRESHOLD && !self.obstacles.contains(node) {
            return;
        }
        let blocked = needing(&self.exclusions);
        if self.obstacles.insert(node.to_owned()) {
            let resources: Vec<_> = blocked.iter().map(ToString::to_string).collect();
            tracing::error!(
                node,
                ?resources,
                "a znode is missing or unexpectedly exists, so the controller skips these resources; check whether it was \
                 changed by hand"
            );
        }
        self.exclusions.resources.extend(blocked);
        self.excluded_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use corral_model::VmId;

    use super::*;

    #[test]
    fn resource_is_skipped_only_if_its_transactions_fail_repeatedly() {
        let (mut stall, begun, vm) =
            (Stall::default(), Instant::now(), Target::new(VmId::from_bytes([1; 16])));
        let mut round = |second, refused: Option<&str>| {
            let now = begun + Duration::from_secs(second);
            stall.expire(now);
            match refused {
                Some(node) => stall.note_refusal(node, now, |_| vec![vm.clone()]),
                None => stall.note_success(),
            }
            stall.exclusions.resources.contains(&vm)
        };
        for (second, refused, is_left_out) in [
            (0, Some("/a"), false),
            (4, None, false),
            (6, Some("/a"), false),
            (12, Some("/b"), false),
            (18, Some("/b"), true),
            (19, None, true),
            // The resource is retried, and one refusal is enough to exclude it again.
            (29, Some("/b"), true),
            (40, None, false),
            (41, Some("/b"), false),
        ] {
            assert_eq!(round(second, refused), is_left_out, "at {second}");
        }
    }
}
