//! The differences between a restored cluster state and the VMs or the storage.

use corral_model::Role;
use corral_planner::controller::{FindingState, findings};
use corral_responses::RestoreFinding;

use crate::command::{Command, PAGE};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;

pub(super) const COMMANDS: &[Command] = &[Command::read(
    "listRestoreFindings",
    "Lists what Corral has adopted after a restore of the cluster state, and what needs a decision",
    rows,
)
.shares(&[PAGE])
.only_for(Role::Admin)
.returns::<RestoreFinding>()];

fn rows(request: &Request<'_>) -> Result<Answer, ApiError> {
    let state = |state| match state {
        FindingState::Adopted => "Adopted",
        FindingState::Waiting => "Waiting",
        FindingState::Undecided => "Undecided",
    };
    List::for_root_admins(request, findings(request.world))
        .name("name", |it| it.name.as_str().into())
        .keyword(|it, keyword| keyword.is_in(&[&it.name, state(it.state)]))
        .answer("restorefinding", |it| RestoreFinding {
            state: state(it.state).into(),
            kind: it.kind.into(),
            name: it.name.clone(),
            description: it.text.clone(),
        })
}
