//! Deletes the settings of hosts, pools, domains and accounts that were removed, and prunes the history.

use alloc::string::String;

use corral_model::{Resource as _, Scope, ScopeId, SettingChange, SettingHistory, Transaction, path};

use super::round::Round;

pub(super) fn plan(round: &mut Round<'_>) {
    let (world, zone, expiry) = (round.world, round.zone, round.expiry);
    for (id, values) in world.settings.specs() {
        if let Some(owner) = missing_owner(round, values.scope) {
            let path = path::settings(zone, values.scope);
            decide(round, id, Transaction::default().check_absent(owner).delete_unchanged(path, values));
        }
    }
    for (id, history) in world.setting_history.specs() {
        let path = || SettingHistory::path(zone, id);
        let has_expired = |change: &SettingChange| expiry.has_passed(change.at_ms, SettingHistory::KEPT_MS);
        if let Some(owner) = missing_owner(round, history.scope) {
            decide(round, id, Transaction::default().check_absent(owner).delete_unchanged(path(), history));
        } else if history.changes.first().is_some_and(has_expired) {
            let mut pruned = history.record.clone();
            pruned.changes.retain(|change| !has_expired(change));
            decide(round, id, Transaction::default().set(path(), history, &pruned));
        }
    }
}

/// Returns the path of the scope's resource, if the cache lacks that resource.
fn missing_owner(round: &Round<'_>, scope: Scope) -> Option<String> {
    round.world.scope_name(scope).is_none().then(|| path::of_scope(round.zone, scope))
}

fn decide(round: &mut Round<'_>, id: ScopeId, transaction: Transaction) {
    if !round.is_excluded(id) {
        round.push(transaction);
        round.end_decision_about(id);
    }
}
