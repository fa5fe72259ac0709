//! Deletes accounts, projects and domains together with their resources.
//!
//! The API marks the accounts and queues the job. This planner stores no progress: each round finds the first stage that
//! has something left. VMs, volumes, snapshots, networks and addresses are deleted by the same jobs as a user's commands,
//! so their planners do the fencing and erasure.

mod scope;
mod stages;

use alloc::format;
use alloc::string::String;

use corral_model::{
    Account, AccountCommand, DomainCommand, Epoch, Failure, FailureKind, JobCommand, Transaction, path,
};

pub use self::scope::DeletionScope;
use self::stages::Stages;
use super::job::{CurrentJob, current_jobs};
use super::round::Round;

/// Advances at most one deletion, and only in an otherwise idle round. Its writes could conflict with those of any other
/// decision, including that of a deletion with an overlapping scope.
pub(super) fn plan(round: &mut Round<'_>) {
    let world = round.world;
    for (id, job) in current_jobs::<AccountCommand>(world) {
        if round.is_idle() && !round.is_excluded(id) {
            advance(round, &job, &DeletionScope::of_account(world, id), path::account(id));
        }
    }
    for (id, job) in current_jobs::<DomainCommand>(world) {
        if round.is_idle() && !round.is_excluded(id) {
            advance(round, &job, &DeletionScope::of_domain(world, id), path::domain(id));
        }
    }
}

/// `znode` is the path of the job's target.
fn advance<C: JobCommand>(
    round: &mut Round<'_>,
    job: &CurrentJob<'_, C>,
    scope: &DeletionScope<'_>,
    znode: String,
) {
    if job.record.begun.is_none() {
        // The round trip lets the cache catch up with the changes that were committed before the job.
        job.begin(round, Transaction::default(), Epoch(0));
    } else if scope.is_empty() {
        job.finish(round, Transaction::default().check_absent(znode), None);
    } else if let Err(reason) = scope.check_marked().and_then(|()| Stages { round, job, scope }.run()) {
        // The accounts stay disabled, but administrators can change them again.
        let unmarked = scope.accounts.iter().fold(Transaction::default(), |all, (&id, &known)| {
            all.set(path::account(id), known, &Account { is_deleting: false, ..known.record.clone() })
        });
        let text = format!("the deletion stopped, and must be repeated to finish: {reason}");
        job.finish(round, unmarked, Some(Failure::new(FailureKind::Refused, text)));
    }
    round.end_decision_about(job.target);
}
