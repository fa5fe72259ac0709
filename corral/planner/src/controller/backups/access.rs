//! A job's access to a repository: the host that runs restic, and the changes to the repository's status.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    Agent, BackupRepository, BackupRepositoryId, FailedAttempts, Findings, HostEntry, HostId, JobCommand,
    Maintenance, RepositoryCommand, RepositoryResult, RepositoryStatus, RepositoryTask, Resource as _, Task,
    Transaction, World,
};

use crate::controller::job::CurrentJob;
use crate::controller::round::Round;
use crate::controller::work::{Halt, JobRun, JobStep};
use crate::controller::{host, repository_lock, task};
use crate::health;

/// The first step of the tasks that a job gives to every host.
pub(super) const EVERY_HOST: u8 = 16;

/// Returns the reason why a host cannot run restic now.
pub(super) fn host_problem(entry: &HostEntry) -> Option<&str> {
    let connected = entry.facts.as_ref().filter(|_| entry.alive && entry.plan.is_some());
    connected.map_or(Some("it is not connected"), |facts| health::restic_problem(facts))
}

/// Returns the hosts that can run restic, those in maintenance last. Fails the job if there is none.
pub(super) fn able_hosts(round: &Round<'_>) -> JobStep<Vec<HostId>> {
    let world = round.world;
    let able = world.hosts.iter().filter(|(_, entry)| host_problem(entry).is_none());
    let mut hosts: Vec<_> = able.map(|(&id, _)| id).collect();
    hosts.sort_by_key(|&id| host::is_in_maintenance(world, id));
    if !hosts.is_empty() {
        return Ok(hosts);
    }
    let mut connected = world.hosts.iter().filter(|(_, entry)| entry.alive && entry.facts.is_some());
    match connected.find_map(|(&id, entry)| Some((host::name(world, id), host_problem(entry)?))) {
        Some((name, problem)) => {
            Err(Halt::unavailable(format!("no host can run restic; host {name}: {problem}")))
        }
        None if world.hosts.keys().any(|&id| !host::is_lost(round, id)) => Err(Halt::Wait),
        None => Err(Halt::unavailable("no host is connected, so restic cannot run")),
    }
}

/// Returns whether an earlier decision of this round writes a repository's status, which outdates the cached one.
pub(super) fn is_written(round: &Round<'_>, id: BackupRepositoryId) -> bool {
    round.has_outdated(&Transaction::default().check_exists(BackupRepository::status_path(round.zone, id)))
}

/// Returns a repository's status, or an empty one if it has none yet.
pub(super) fn status(world: &World, id: BackupRepositoryId) -> RepositoryStatus {
    world.backup_repositories.status(id).map_or_default(|status| status.record.clone())
}

/// One round of a job that runs tasks on a repository. Always [`commit`](Self::commit) it.
pub(super) struct Access<'r, 'w> {
    pub(super) round: &'r mut Round<'w>,
    pub(super) work: JobRun,
    pub(super) id: BackupRepositoryId,
    pub(super) spec: &'w BackupRepository,
    /// The repository's status, with the changes of this round.
    pub(super) status: RepositoryStatus,
    /// The number of attempts that failed before this job. Every second retry uses another host.
    pub(super) retries: u32,
}

impl<'r, 'w> Access<'r, 'w> {
    /// Returns `None` if the job cannot act in this round.
    pub(super) fn open<C: JobCommand>(
        round: &'r mut Round<'w>,
        job: &CurrentJob<'_, C>,
        id: BackupRepositoryId,
    ) -> Option<Self> {
        let spec = round.world.backup_repositories.spec(id)?;
        if round.is_excluded(id) || is_written(round, id) {
            return None;
        }
        let mut work = JobRun::of(job);
        // The API may have made the repository read-only, or have named another pruner.
        work.guard(Transaction::default().check(BackupRepository::path(round.zone, id), spec));
        Some(Self { status: status(round.world, id), round, work, id, spec, retries: 0 })
    }

    /// Returns the task that `step` has been given.
    pub(super) fn assigned(&self, step: u8) -> Option<RepositoryTask> {
        match &self.work.state.tasks.get(&step)?.task {
            Task::Repository(_, task) => Some(task.clone()),
            _ => None,
        }
    }

    /// Runs a task that removes nothing. All such tasks of a job run on one host.
    pub(super) fn run(&mut self, step: u8, task: RepositoryTask) -> JobStep<RepositoryResult> {
        let agent = match self.work.state.tasks.range(..EVERY_HOST).next() {
            Some((_, earlier)) => earlier.agent,
            None => self.choose_host()?,
        };
        self.run_on(step, agent, task)
    }

    /// Waits until the job may start to remove data, and returns the host that does so.
    pub(super) fn wait_to_remove(&self) -> JobStep<Agent> {
        let world = self.round.world;
        let agent = match self.spec.pruner {
            None => self.choose_host()?,
            Some(pruner) => match world.hosts.get(&pruner).map_or(Some("it was removed"), host_problem) {
                None => Agent::Host(pruner),
                Some(_)
                    if !host::is_alive(world, pruner) && !task::is_lost(self.round, Agent::Host(pruner)) =>
                {
                    return Err(Halt::Wait);
                }
                Some(problem) => {
                    return Err(Halt::unavailable(format!(
                        "only host {} may remove data from the backup repository {}, but {problem}; repair \
                         the host, or make another one the repository's pruner",
                        host::name(world, pruner),
                        self.spec.name
                    )));
                }
            },
        };
        if repository_lock::is_locked(self.round, self.id, true) { Err(Halt::Wait) } else { Ok(agent) }
    }

    /// Returns whether a task has the repository to itself.
    pub(super) fn is_locked(&self) -> bool {
        repository_lock::is_locked(self.round, self.id, false)
    }

    /// Runs a task that checks or repairs the repository. Returns its findings, and the defect of the backup that it read.
    pub(super) fn maintain(
        &mut self,
        step: u8,
        maintenance: Maintenance,
    ) -> JobStep<(Findings, Option<String>)> {
        let agent = match self.work.agent(step) {
            Some(agent) => agent,
            None if self.spec.pruner.is_some() && matches!(maintenance, Maintenance::Repair { .. }) => {
                self.wait_to_remove()?
            }
            None => self.choose_host()?,
        };
        let result = self.run_on(step, agent, RepositoryTask::maintain(maintenance))?;
        let lacking =
            || Halt::failed("the host reported no result of its check of the repository; try again");
        Ok((result.findings.ok_or_else(lacking)?, result.defect))
    }

    /// Follows the task that `step` has been given. Returns `None` if there is none.
    pub(super) fn resume(&mut self, step: u8) -> Option<(RepositoryTask, JobStep<RepositoryResult>)> {
        let (task, agent) = self.assigned(step).zip(self.work.agent(step))?;
        Some((task.clone(), self.run_on(step, agent, task)))
    }

    pub(super) fn run_on(
        &mut self,
        step: u8,
        agent: Agent,
        task: RepositoryTask,
    ) -> JobStep<RepositoryResult> {
        let result = self.work.run(self.round, step, agent, Task::Repository(self.id, task))?;
        Ok(result.repository.map_or_default(|result| *result))
    }

    fn choose_host(&self) -> JobStep<Agent> {
        self.choose_among(&able_hosts(self.round)?).ok_or(Halt::Wait)
    }

    /// Prefers the host that last reached the repository, because a directory may not be mounted everywhere.
    fn choose_among(&self, hosts: &[HostId]) -> Option<Agent> {
        let proven = [self.status.host, self.spec.pruner].into_iter().flatten().find(|it| hosts.contains(it));
        let next = hosts[(self.retries.div_ceil(2) as usize).checked_rem(hosts.len())?];
        Some(Agent::Host(proven.filter(|_| self.retries.is_multiple_of(2)).unwrap_or(next)))
    }

    /// Records the result of a command that has ended.
    pub(super) fn note(&mut self, command: RepositoryCommand, outcome: &JobStep) {
        let failures = match command {
            RepositoryCommand::Check | RepositoryCommand::ReadBack | RepositoryCommand::Repair => {
                &mut self.status.check_failures
            }
            _ => &mut self.status.failures,
        };
        match outcome {
            Ok(()) => drop(failures.remove(&command)),
            Err(Halt::Fail(failure)) => {
                let count = failures.get(&command).map_or(0, |it| it.count).saturating_add(1);
                let (at_ms, reason) = (self.round.now_ms, failure.text.clone());
                failures.insert(command, FailedAttempts { count, at_ms, reason });
            }
            Err(Halt::Wait) => {}
        }
    }

    /// Plans the job's changes and those of the status as one transaction.
    pub(super) fn commit<C: JobCommand>(mut self, job: &CurrentJob<'_, C>, outcome: JobStep) {
        let world = self.round.world;
        if self.status != status(world, self.id) {
            let path = BackupRepository::status_path(self.round.zone, self.id);
            self.work.push(Transaction::default().put(
                path,
                world.backup_repositories.status(self.id),
                &self.status,
            ));
        }
        self.work.commit(self.round, job, outcome);
    }
}
