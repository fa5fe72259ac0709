//! The differences between a restored cluster state and the VMs or the storage.

use corral_model::Role;
use corral_planner::controller::{FindingState, findings};
use corral_responses::RestoreFinding;

use crate::command::{Command, PAGE};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{CommonFilter, Page};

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
    let (common, mut all) = (CommonFilter::new(request.parameters)?, findings(request.world));
    all.retain(|it| common.matches(uuid::Uuid::nil(), || (it.name.as_str(), state(it.state))));
    Ok(Page::from_parameters(request.parameters)?.render("restorefinding", all, |it| RestoreFinding {
        state: state(it.state).into(),
        kind: it.kind.into(),
        name: it.name.clone(),
        description: it.text.clone(),
    }))
}
