//! Repositories in directories. One path can name a different directory, or none, on each host.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use corral_model::{Agent, RepositoryTask};

use super::access::{self, Access, EVERY_HOST};
use crate::controller::work::{Halt, Step};
use crate::controller::{host, task};

/// Fails if another host would open a new repository than the one on which it was added. That host might create a
/// stand-in on its system disk.
pub(super) fn check_origin(access: &Access<'_, '_>) -> Step {
    let world = access.round.world;
    let Some((origin, entry)) = access.status.host.and_then(|id| Some((id, world.hosts.get(&id)?))) else {
        return Ok(());
    };
    match access::host_problem(entry) {
        None => Ok(()),
        Some(_) if !entry.alive && !host::is_lost(access.round, origin) => Err(Halt::Wait),
        Some(problem) => Err(Halt::unavailable(format!(
            "host {} cannot open its directory: {problem}; repair that host, or run the command on another host that \
             has the directory",
            host::name(world, origin)
        ))),
    }
}

/// Lets the connected hosts and storage hosts open the repository, as many as a job has steps for, and records those that
/// cannot.
pub(super) fn survey(access: &mut Access<'_, '_>) -> Step {
    let world = access.round.world;
    let pools = world.pools.iter().filter(|(id, entry)| entry.alive && !world.is_ceph(**id));
    let hosts = access::able_hosts(access.round)?.into_iter().map(Agent::Host);
    let mut waiting = BTreeSet::from_iter(pools.map(|(&id, _)| Agent::Pool(id)).chain(hosts));
    // An agent keeps its step while others come and go.
    let asked = access.work.state.tasks.range(EVERY_HOST..).map(|(&step, it)| (step, it.agent));
    let mut steps = Vec::from_iter(asked.filter(|(_, agent)| waiting.remove(agent)));
    let free = (EVERY_HOST..=u8::MAX).filter(|step| !access.work.state.tasks.contains_key(step));
    steps.extend(free.zip(waiting));
    let (mut unseen_by, mut is_waiting) = (BTreeSet::new(), false);
    for (step, agent) in steps {
        match access.run_on(step, agent, RepositoryTask::Open { may_create: false, maintenance: None }) {
            Ok(_) => {}
            Err(Halt::Wait) => is_waiting = true,
            Err(Halt::Fail(_)) => _ = unseen_by.insert(task::home(agent)),
        }
    }
    if is_waiting {
        return Err(Halt::Wait);
    }
    access.status.unseen_by = unseen_by;
    Ok(())
}
