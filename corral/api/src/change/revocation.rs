//! Derives the revocations of a change from the records that it writes, so that no command can forget them.

use std::collections::BTreeMap;

use corral_model::{AccessState, Account, Transaction, User, UserId, World, Write, path};

use crate::time::now_ms;

/// The number of users without a session that the change of their account revokes. A transaction is limited to 1 MB.
const IDLE_USERS_MAX: usize = 500;

/// Adds a [revocation](User::revoke) for each user whose credentials, state or role `transaction` changes. `written` has
/// the records that it writes, and `session` is the stored ID of the caller's session.
///
/// A deleted user and a removed project member need none, because every request, ticket and URL is checked against the
/// current records.
pub(super) fn add(world: &World, written: &World, transaction: &mut Transaction, session: Option<&str>) {
    let mut revoked = BTreeMap::<UserId, (User, Option<&str>)>::new();
    for (id, new) in written.users.specs() {
        let Some(old) = world.users.get(&id) else { continue };
        let mut user = new.record.clone();
        if old.standing != new.standing {
            // An administrator has decided, so the credentials of the backup are gone for good.
            user.suspended = None;
        }
        if (old.standing, old.account, &old.password) != (new.standing, new.account, &new.password) {
            revoked.insert(id, (user, None));
        } else if old.keys != new.keys {
            // Some clients log in, create keys, and go on in the same session.
            revoked.insert(id, (user, session));
        }
    }
    for (id, new) in written.accounts.specs().filter(|(_, it)| it.project.is_none()) {
        if !world.accounts.get(&id).is_some_and(|old| revokes_users(old, new)) {
            continue;
        }
        let users = world.users.specs().filter(|(_, user)| user.account == id);
        let (idle, active): (Vec<_>, Vec<_>) =
            users.partition(|(_, user)| user.sessions.iter().all(|it| it.expires_ms <= now_ms()));
        for (id, known) in active.into_iter().chain(idle.into_iter().take(IDLE_USERS_MAX)) {
            let user = || written.users.get(&id).unwrap_or(known).record.clone();
            revoked.entry(id).or_insert_with(|| (user(), None)).1 = None;
        }
    }
    for (id, (mut user, spared)) in revoked {
        user.revoke(spared, now_ms());
        let path = path::user(id);
        let earlier =
            transaction.writes.iter().position(|it| matches!(it, Write::Set { .. }) && it.path() == path);
        let place = earlier.map_or(transaction.writes.len()..transaction.writes.len(), |at| at..at + 1);
        transaction.writes.splice(place, Transaction::default().set(path, &world.users[&id], &user).writes);
    }
}

/// A locked account's users have no access, and are revoked when it is enabled. Revoking them with the lock would let
/// them make it fail, by their number or by changing their records.
fn revokes_users(old: &Account, new: &Account) -> bool {
    old.standing != AccessState::Enabled && new.standing == AccessState::Enabled
        || (old.role, old.is_read_only, old.domain) != (new.role, new.is_read_only, new.domain)
}

#[cfg(test)]
mod tests {
    use corral_model::{AccountId, Role};
    use corral_planner::quota::written_by;
    use serde_json::json;

    use super::*;

    /// No command changes a role, so only this test reaches that rule.
    #[test]
    fn change_of_an_accounts_role_revokes_its_users_and_a_new_name_does_not() {
        let (account, user) = (AccountId::from_bytes([1; 16]), UserId::from_bytes([2; 16]));
        let records = Transaction::default()
            .create(path::account(account), &json!({ "name": "a", "domain": account, "role": "admin", "created_ms": 0 }))
            .create(
                path::user(user),
                &json!({ "account": account, "name": "a", "first_name": "", "last_name": "", "email": "", "created_ms": 0 }),
            );
        let world = &written_by(&records);
        let known = &world.accounts[&account];
        let revokes = |new: Account| {
            let mut transaction = Transaction::default().set(path::account(account), known, &new);
            add(world, &written_by(&transaction), &mut transaction, None);
            written_by(&transaction).users.get(&user).is_some_and(|it| it.revoked_ms > 0)
        };
        assert!(revokes(Account { role: Role::User, ..known.record.clone() }));
        assert!(!revokes(Account { name: "b".into(), ..known.record.clone() }));
    }
}
