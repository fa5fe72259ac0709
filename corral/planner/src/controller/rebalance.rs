//! Runs approved rebalancing plans, one migration at a time.
//!
//! Each step becomes an ordinary migration job, so the VM planner checks the destination again when the step begins.

use alloc::vec::Vec;
use core::cmp::Reverse;

use corral_model::{
    Job, Rebalance, RebalanceId, Resource as _, StepState, Transaction, Versioned, VmCommand,
};

use super::job;
use super::round::Round;

/// The number of complete plans that are kept.
const KEPT_MAX: usize = 20;

/// How long a complete plan is kept, in milliseconds: 30 days.
const KEPT_MS: i64 = 30 * 24 * 60 * 60 * 1000;

pub(super) fn plan(round: &mut Round<'_>) {
    let mut complete = Vec::new();
    for (id, plan) in round.world.rebalances.specs() {
        match plan.current() {
            Some(_) if round.is_excluded(id) => {}
            Some(index) => {
                advance(round, id, plan, index);
                round.end_decision_about(id);
            }
            None => complete.push((Reverse(plan.created_ms), id)),
        }
    }
    complete.sort_unstable();
    for (index, (Reverse(created_ms), id)) in complete.into_iter().enumerate() {
        if (index >= KEPT_MAX || round.expiry.has_passed(created_ms, KEPT_MS)) && !round.is_excluded(id) {
            round.push(Transaction::default().delete(Rebalance::path(round.zone, id)));
            round.end_decision_about(id);
        }
    }
}

/// Creates the job of the step at `index`, or records the job's result.
fn advance(round: &mut Round<'_>, id: RebalanceId, plan: &Versioned<Rebalance>, index: usize) {
    let (world, step, job_id) = (round.world, &plan.steps[index], Rebalance::job(id, index));
    let (transaction, state) = if step.state == StepState::Running {
        match (world.jobs.get(&job_id).and_then(|job| job.outcome.as_ref()), job::check_gone(round, job_id)) {
            (Some(outcome), _) => {
                let failure = outcome.failure.as_ref().map(|failure| failure.text.clone());
                (Transaction::default(), failure.map_or(StepState::Done, StepState::Failed))
            }
            (None, Some(is_gone)) => (is_gone, StepState::Failed("the migration's job was deleted".into())),
            (None, None) => return,
        }
    } else if world.vms.status(step.vm).and_then(|allocation| allocation.host) == Some(step.from) {
        let command = VmCommand::Migrate { host: Some(step.to) };
        let job = Job::new(step.vm, &command, plan.account, plan.user.clone(), round.now_ms);
        (Transaction::default().create(job.znode(round.zone, job_id), &job), StepState::Running)
    } else {
        (Transaction::default(), StepState::Failed("the VM has left its host since the plan was made".into()))
    };
    let mut after = plan.record.clone();
    after.steps[index].state = state;
    round.push(transaction.set(Rebalance::path(round.zone, id), plan, &after));
}
