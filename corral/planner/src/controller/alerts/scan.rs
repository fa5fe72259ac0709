//! The state that the detectors share during one pass over the cluster state.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{AlertId, ResourceId, Target, World};

use super::kinds::{KINDS, Kind};
use crate::controller::round::Round;

/// The maximum number of characters in the summary or the advice of an alert.
const TEXT_MAX: usize = 600;

/// How far the usage of something must fall below its threshold before the alert is cleared, in percentage points.
const CLEARING_MARGIN: u32 = 5;

/// The maximum number of names in a text.
const NAMES_MAX: usize = 3;

/// The name of a kind of alert, and the resource that has the problem.
pub(super) type Key = (&'static str, Target);

/// A cause that is present now.
pub(super) struct Finding {
    pub(super) kind: &'static Kind,
    pub(super) summary: String,
    pub(super) advice: String,
}

pub(super) struct Scan<'a> {
    pub(super) world: &'a World,
    /// A planning round, for asking what the controller would do. Its transactions are never committed.
    pub(super) round: Round<'a>,
    pub(super) findings: BTreeMap<Key, Finding>,
    /// The causes that cannot be judged now. Their alerts are neither raised nor cleared.
    pub(super) unknown: BTreeSet<Key>,
    /// The active alerts of the kinds that this version knows.
    pub(super) active: BTreeMap<Key, (&'static Kind, AlertId)>,
    /// Further active alerts for a key in `active`. A new leader with a stale cache can raise them.
    pub(super) duplicates: Vec<AlertId>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(round: Round<'a>) -> Self {
        let (world, mut active, mut duplicates) = (round.world, BTreeMap::new(), Vec::new());
        for (id, alert) in world.alerts.specs().filter(|(_, alert)| alert.is_active()) {
            let kind = KINDS.iter().find(|kind| kind.name == alert.kind);
            let Some((&kind, resource)) = kind.zip(alert.resource.clone()) else { continue };
            duplicates.extend(active.insert((kind.name, resource), (kind, id)).map(|(_, other)| other));
        }
        Self { world, round, findings: BTreeMap::new(), unknown: BTreeSet::new(), active, duplicates }
    }

    /// Reports a cause. The texts must not contain a time or a duration, because each change of them is a write.
    pub(super) fn found(
        &mut self,
        kind: &'static Kind,
        resource: impl ResourceId,
        summary: impl AsRef<str>,
        advice: impl AsRef<str>,
    ) {
        self.found_about(kind, Target::new(resource), summary.as_ref(), advice.as_ref());
    }

    /// Like [`found`](Self::found), for a resource of any kind.
    pub(super) fn found_about(&mut self, kind: &'static Kind, resource: Target, summary: &str, advice: &str) {
        let [summary, advice] = [summary, advice].map(|text| text.chars().take(TEXT_MAX).collect());
        self.findings.insert((kind.name, resource), Finding { kind, summary, advice });
    }

    /// Reports that a cause cannot be judged now.
    pub(super) fn cannot_tell(&mut self, kind: &'static Kind, resource: impl ResourceId) {
        self.unknown.insert((kind.name, Target::new(resource)));
    }

    pub(super) fn is_active(&self, kind: &'static Kind, resource: impl ResourceId) -> bool {
        self.active.contains_key(&(kind.name, Target::new(resource)))
    }

    /// Returns the used percentage if it calls for an alert. The threshold is lower for an active alert, so that a
    /// usage near the threshold raises only one alert.
    pub(super) fn excessive_percent(
        &self,
        kind: &'static Kind,
        resource: impl ResourceId,
        (used, total): (u64, u64),
        threshold: u32,
    ) -> Option<u64> {
        let margin = if self.is_active(kind, resource) { CLEARING_MARGIN } else { 0 };
        let percent = used.saturating_mul(100).checked_div(total)?;
        (used > 0 && percent >= u64::from(threshold.saturating_sub(margin))).then_some(percent)
    }
}

/// Returns a phrase such as "a, b, c and 2 more".
pub(super) fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Removes the final period of a reason that becomes part of a sentence.
pub(super) fn clause(reason: &str) -> &str {
    reason.trim_end_matches('.')
}
