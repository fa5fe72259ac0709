//! Begins the deletion of an account, a project or a domain together with its resources. The controller finishes it.

use corral_model::{AccessState, Account, JobCommand, Transaction, path};
use corral_planner::controller::DeletionScope;

use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Parameter, flag};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;

/// The maximum number of accounts and projects in one deletion. One transaction marks them all.
const ACCOUNTS_MAX: usize = 1000;

pub(super) const CLEANUP: Parameter = flag("cleanup")
    .about("Whether to permanently delete everything that it contains or owns, including VMs and data");

pub(super) fn is_requested(request: &Request<'_>) -> bool {
    request.parameters.flag(CLEANUP.name, false)
}

/// Ends all access to `scope`, and queues the job that deletes it. `kind` is CloudStack's type of the target.
pub(super) fn begin<C: JobCommand>(
    request: &Request<'_>,
    scope: &DeletionScope<'_>,
    (kind, name): (&'static str, &str),
    target: C::Target,
    command: &C,
) -> Result<Change, ApiError> {
    let caller = request.caller;
    if scope.accounts.contains_key(&caller.account) {
        return Err(ApiError::parameter("you cannot delete the domain that contains your own account"));
    }
    if let Some(higher) = scope.accounts.values().find(|account| account.role > caller.role) {
        return Err(ApiError::denied(format_args!(
            "the account {} has a higher role than your own account has",
            higher.name
        )));
    }
    if scope.accounts.len() > ACCOUNTS_MAX {
        return Err(ApiError::limit(format_args!(
            "the domain {name} has more than {ACCOUNTS_MAX} accounts and projects; delete some of them first"
        )));
    }
    scope.check().map_err(|reason| ApiError::parameter(format_args!("nothing was deleted: {reason}")))?;
    // A project's members are in its domain, so the deletion of a domain removes the projects of its accounts too.
    let mut transaction = if scope.domains.is_empty() {
        request.leave_projects(|member| scope.accounts.contains_key(&member.account))?
    } else {
        Transaction::default()
    };
    for (&id, &known) in &scope.accounts {
        let marked = Account { standing: AccessState::Disabled, is_deleting: true, ..known.record.clone() };
        transaction = transaction.set(path::account(id), known, &marked);
    }
    let description = format!("deleting the {} {name} with its resources", kind.to_lowercase());
    let operation = UserOperation { resource: (kind, target.into()), owner: caller.account, description };
    operation.queue(request, target, command, transaction, Answer::success())
}
