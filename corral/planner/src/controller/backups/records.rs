//! The changes to the records of existing backups that several planners make.

use corral_model::{
    AccountId, Backup, BackupId, BackupState, BackupStatus, Resource as _, Role, Transaction, World,
};

use super::bitmaps;
use crate::controller::round::Round;

/// Returns the oldest root administrator's account, which owns the backups that no other account does.
pub(super) fn administrator(world: &World) -> Option<AccountId> {
    let admins = world.accounts.specs().filter(|(_, account)| account.role == Role::Admin);
    admins.min_by_key(|(_, it)| (it.is_being_deleted(), it.is_read_only, it.created_ms)).map(|(id, _)| id)
}

/// Extends `transaction` so that it deletes the records of a backup, which the caller must have claimed.
pub(super) fn delete(round: &Round<'_>, transaction: Transaction, id: BackupId) -> Transaction {
    let (status_path, transaction) =
        (Backup::status_path(round.zone, id), bitmaps::release(round, transaction, id));
    let transaction = match round.world.backups.status(id) {
        Some(status) => transaction.delete_unchanged(status_path, status),
        None => transaction.check_absent(status_path),
    };
    transaction.delete(Backup::path(round.zone, id))
}

/// Extends `transaction` so that no job can begin to read a backup, which the caller must have claimed.
pub(super) fn mark_deleting(round: &Round<'_>, transaction: Transaction, id: BackupId) -> Transaction {
    let (path, known) = (Backup::status_path(round.zone, id), round.world.backups.status(id));
    match known {
        Some(known) if known.state == BackupState::Ready => transaction.set(
            path,
            known,
            &BackupStatus { state: BackupState::Deleting, ..known.record.clone() },
        ),
        _ => transaction.check_same(path, known),
    }
}
