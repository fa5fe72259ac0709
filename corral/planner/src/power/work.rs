//! One use of a BMC, and the transactions before and after it.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use corral_model::{
    Absence, Bmc, Boot, Epoch, Failure, FailureKind, HostId, JobId, JobOutcome, LogEntry, PowerAction,
    PowerCommand, PowerSpec, PowerState, PowerStatus, Resource as _, Role, Transaction, Versioned, World,
    ZoneId, derive_id, path,
};

use super::guards::{Guards, is_needed_for_quorum, other_servers};

/// One use of a host's BMC. It holds the records that were current before the BMC was first contacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PowerWork {
    /// The host.
    pub host: HostId,
    /// The reason for the work.
    pub kind: PowerWorkKind,
    /// The time limit.
    pub timeout: Duration,
    pub(super) spec: Option<Versioned<PowerSpec>>,
    pub(super) absence: Option<Absence>,
    /// The session of the host's agent, or 0.
    pub(super) session: i64,
}

/// The reason why a BMC is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PowerWorkKind {
    /// Reads the power state, to find a broken BMC before it is needed.
    Probe,
    /// Powers off a silent host, unless it is off already.
    Fence,
    /// Runs an operator's command.
    Job(JobId, PowerAction),
    /// Only reads the state for a job that another process began. Its command is never sent again, because the host
    /// may have been started since.
    Resume(JobId, PowerAction),
    /// Fails a job for this reason, without contacting the BMC.
    Refuse(JobId, &'static str),
}

/// The answers of a BMC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The reason why the command failed, if one was sent and failed.
    pub refusal: Option<String>,
    /// The result of the last read of the power state.
    pub read: Result<PowerState, String>,
}

impl Outcome {
    /// Returns the reason why `action` does not count as done. Only the state that was read back counts as success for
    /// switching the power on or off, whatever the BMC answered to the command.
    fn failure(&self, action: PowerAction) -> Option<String> {
        let is_expected = action.expected().is_none_or(|expected| self.read == Ok(expected));
        match (&self.refusal, &self.read) {
            _ if is_expected && matches!(action, PowerAction::On | PowerAction::Off) => None,
            (Some(reason), _) | (None, Err(reason)) => Some(reason.clone()),
            (None, Ok(_)) if is_expected => None,
            (None, Ok(PowerState::On)) => Some("the BMC still reports the power as on".into()),
            (None, Ok(PowerState::Off)) => Some("the BMC still reports the power as off".into()),
        }
    }
}

impl PowerWork {
    /// Returns the BMC to use.
    pub fn bmc(&self) -> Option<&Bmc> {
        self.spec.as_ref()?.usable_bmc()
    }

    /// Returns whether the host is still in the absence in which the work began.
    pub fn is_still_absent(&self, world: &World) -> bool {
        self.absence.is_some() && world.absence(self.host) == self.absence
    }

    /// Returns whether the power was read as off although the host is still in the same session. A session outlasts the
    /// power by the session timeout, so wait that long before [recording](Self::record) such an outcome.
    pub fn is_contradicted(&self, world: &World, outcome: &Outcome) -> bool {
        matches!(self.kind, PowerWorkKind::Probe | PowerWorkKind::Job(_, PowerAction::Status))
            && outcome.read == Ok(PowerState::Off)
            && world.hosts.get(&self.host).is_some_and(|entry| entry.alive && entry.session == self.session)
    }

    /// Returns the transaction that must be committed immediately before a command is sent to the BMC. Returns `None` if
    /// no command may be sent.
    pub fn claim(&self, world: &World, now_ms: i64) -> Option<Transaction> {
        let (zone, host) = (world.zone()?.0, self.host);
        let unchanged = Transaction::default().check(PowerSpec::path(zone, host), self.current_spec(world)?);
        let (status_path, status) = (PowerSpec::status_path(zone, host), world.power.status(host));
        match self.kind {
            PowerWorkKind::Fence => {
                let guards = Guards::new(world, now_ms);
                if !self.is_still_absent(world) || !guards.wants_fencing(host) || guards.hold(host).is_some()
                {
                    return None;
                }
                let entry = world.hosts.get(&host)?;
                let mut checks = check_absent(unchanged, world, zone, host)?
                    .check(path::host(zone, host), entry.host.as_ref()?)
                    .check(path::plan(zone, host), entry.plan.as_ref()?)
                    .check_same(status_path, status);
                if world.members.spec(host).is_some() {
                    checks = checks.check_absent(path::member_alive(zone, host));
                }
                Some(log_fence(check_other_servers(checks, world, zone, host), world, zone, host, now_ms))
            }
            PowerWorkKind::Job(id, action) => {
                let job = world.jobs.spec(id).filter(|job| job.begun.is_none() && job.outcome.is_none())?;
                let mut begun = job.record.clone();
                begun.begun = Some(Epoch::default());
                let mut transaction = unchanged.set(job.znode(zone, id), job, &begun);
                if action.interrupts() {
                    if is_needed_for_quorum(world, host) {
                        return None;
                    }
                    transaction = check_other_servers(transaction, world, zone, host);
                }
                // Recorded before the command, so that no later controller takes the boot for a failure.
                if action.expected() == Some(PowerState::On) {
                    let before = status.map_or_default(|status| status.record.clone());
                    let facts = world.hosts.get(&host).and_then(|entry| Some(entry.facts.as_ref()?.version));
                    let booting = PowerStatus { boot: Some(Boot { at_ms: now_ms, facts }), ..before };
                    transaction = transaction.put(status_path, status, &booting);
                }
                Some(transaction)
            }
            PowerWorkKind::Probe | PowerWorkKind::Resume(..) | PowerWorkKind::Refuse(..) => None,
        }
    }

    /// Returns the transaction that records the BMC's answers and ends the work's job. It is empty if nothing has
    /// changed. `outcome` is `None` if the BMC was not contacted.
    pub fn record(&self, world: &World, outcome: Option<&Outcome>, now_ms: i64) -> Transaction {
        let Some((zone, _)) = world.zone() else { return Transaction::default() };
        let findings =
            outcome.and_then(|outcome| self.record_status(world, zone, outcome)).unwrap_or_default();
        let (id, failure) = match (&self.kind, outcome) {
            (PowerWorkKind::Refuse(id, reason), _) => (*id, Some(String::from(*reason))),
            (
                PowerWorkKind::Resume(id, PowerAction::Cycle | PowerAction::Reset | PowerAction::Soft),
                Some(_),
            ) => (
                *id,
                Some("the controller changed, so the BMC may or may not have received the command".into()),
            ),
            (PowerWorkKind::Job(id, action) | PowerWorkKind::Resume(id, action), Some(outcome)) => {
                (*id, outcome.failure(*action))
            }
            _ => return findings,
        };
        let job = world.jobs.spec(id).filter(|job| job.outcome.is_none());
        let Some((job, (_, command))) = job.and_then(|job| Some((job, job.decode::<PowerCommand>()?))) else {
            return findings;
        };
        let state = outcome.and_then(|outcome| outcome.read.as_ref().ok().copied());
        let failure = failure.map(|reason| {
            Failure::new(
                FailureKind::Host,
                format!("the power action {} failed: {reason}", command.power_action.name()),
            )
        });
        let mut finished = job.with_command(&PowerCommand { state, ..command });
        finished.outcome = Some(JobOutcome { at_ms: now_ms, failure, remains: None });
        findings.set(job.znode(zone, id), job, &finished)
    }

    /// Returns the host's spec, unless it names another BMC than the one that this work uses.
    fn current_spec<'a>(&self, world: &'a World) -> Option<&'a Versioned<PowerSpec>> {
        world
            .power
            .spec(self.host)
            .filter(|spec| spec.usable_bmc().is_some_and(|bmc| Some(bmc) == self.bmc()))
    }

    fn record_status(&self, world: &World, zone: ZoneId, outcome: &Outcome) -> Option<Transaction> {
        let (host, known) = (self.host, world.power.status(self.host));
        let mut transaction =
            Transaction::default().check(PowerSpec::path(zone, host), self.current_spec(world)?);
        let mut status = known.map_or_default(|known| known.record.clone());
        (status.state, status.failure) = (outcome.read.clone().ok(), outcome.read.clone().err());
        let absence = self.absence.filter(|_| self.is_still_absent(world));
        // If only the agent has failed, the session of the host's process shows that the host has power.
        let is_running = world.members.get(&host).is_some_and(|member| member.alive);
        match (status.state, absence) {
            (Some(PowerState::On), _) => status.is_contradicted = false,
            (Some(PowerState::Off), Some(absence)) if !status.is_contradicted && !is_running => {
                (status.seen_off, status.fence_failure) = (Some(absence), None);
                transaction = check_absent(transaction, world, zone, host)?;
            }
            (Some(PowerState::Off), None) if self.is_contradicted(world, outcome) => {
                status.is_contradicted = true
            }
            _ => {}
        }
        if self.kind == PowerWorkKind::Fence
            && let Some(failure) = absence.zip(outcome.failure(PowerAction::Off))
        {
            status.fence_failure = Some(failure);
        }
        known
            .is_none_or(|known| known.record != status)
            .then(|| transaction.put(PowerSpec::status_path(zone, host), known, &status))
    }
}

/// Adds the event for a command that powers off a silent host. It belongs to the first root administrator's account.
fn log_fence(
    transaction: Transaction,
    world: &World,
    zone: ZoneId,
    host: HostId,
    now_ms: i64,
) -> Transaction {
    let admins = world.accounts.specs().filter(|(_, account)| account.role == Role::Admin);
    let owner = admins.min_by_key(|(_, account)| account.created_ms).map(|(id, _)| id);
    let Some((owner, record)) = owner.zip(world.hosts.spec(host)) else { return transaction };
    let (id, text) =
        (derive_id(host, now_ms.unsigned_abs()), format!("powering off the silent host {}", record.name));
    let mut entry = LogEntry::new(id, now_ms, "HOST.OOBM.ACTION", owner, text);
    entry.level = Some("WARN".into());
    entry.about("Host", host.into(), Some(&record.name)).add_to(zone, transaction)
}

/// Makes `transaction` fail unless the host is still in its current absence.
fn check_absent(transaction: Transaction, world: &World, zone: ZoneId, host: HostId) -> Option<Transaction> {
    let entry = world.hosts.get(&host)?;
    Some(
        transaction
            .check_absent(path::alive(zone, host))
            .check(path::facts(zone, host), entry.facts.as_ref()?)
            .check(path::report(zone, host), entry.report.as_ref()?),
    )
}

/// Makes `transaction` fail unless the hosts on which the quorum would depend are still connected.
fn check_other_servers(transaction: Transaction, world: &World, zone: ZoneId, host: HostId) -> Transaction {
    let (others, _) = other_servers(world, host).unwrap_or_default();
    others.into_iter().fold(transaction, |all, other| all.check_exists(path::member_alive(zone, other)))
}
