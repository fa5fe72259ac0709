//! Fault injection. After injecting a fault, the test verifies that it has taken effect and only then starts
//! timing its duration.

use std::fmt;

use zabra_testkit::{HarnessError, Host, Lab, LabError, Rng};

use crate::member::Member;

/// A failure to inject or remove a fault.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FaultError {
    /// A network or process operation failed.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// A server failed to restart.
    #[error(transparent)]
    Server(#[from] HarnessError),
}

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FaultKind {
    /// kill -9 of one server.
    Kill,
    /// Kill the largest possible minority of the servers at once with SIGKILL.
    KillMinority,
    /// kill -9 of all servers at once.
    KillAll,
    /// SIGSTOP of one server.
    Pause,
    /// Partition one server from the others in both directions; clients still reach all servers.
    Isolate,
    /// Drop packets from one server to the other servers.
    Mute,
    /// Drop packets from the other servers to one server.
    Deafen,
    /// Partition the largest minority of servers from the rest.
    Split,
    /// Slow down the network link of one server.
    Slow,
    /// Fill the disk of one server.
    FullDisk,
    /// Fill the disk of one server until it has less free space than its reserve.
    LowDisk,
}

/// All fault kinds.
pub(crate) const KINDS: [FaultKind; 11] = [
    FaultKind::Kill,
    FaultKind::KillMinority,
    FaultKind::KillAll,
    FaultKind::Pause,
    FaultKind::Isolate,
    FaultKind::Mute,
    FaultKind::Deafen,
    FaultKind::Split,
    FaultKind::Slow,
    FaultKind::FullDisk,
    FaultKind::LowDisk,
];

/// An active fault.
#[derive(Debug)]
pub(crate) struct Fault {
    kind: FaultKind,
    victims: Vec<Host>,
    /// The network links between servers that this fault blocks, as `(from, to)` pairs.
    cuts: Vec<(Host, Host)>,
    /// Whether the other servers must elect a leader among themselves.
    pub(crate) removes_leader: bool,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of", self.kind)?;
        self.victims.iter().try_for_each(|victim| write!(f, " {victim}"))
    }
}

impl Fault {
    /// Injects a fault. Half of the time, the fault deliberately targets the current leader, if there is one.
    ///
    /// # Errors
    /// Fails if the fault does not take effect.
    pub(crate) fn begin(
        kind: FaultKind,
        lab: &Lab,
        members: &mut [Member],
        rng: &mut Rng,
    ) -> Result<Self, FaultError> {
        let victims = choose(kind, members, rng);
        let removes_leader = matches!(
            kind,
            FaultKind::Kill
                | FaultKind::KillMinority
                | FaultKind::Pause
                | FaultKind::Isolate
                | FaultKind::Split
        ) && victims.iter().any(|host| members[host.0].leads());
        let others = || lab.hosts().filter(|host| !victims.contains(host));
        let outward: Vec<_> =
            victims.iter().flat_map(|&host| others().map(move |other| (host, other))).collect();
        let inward: Vec<_> = outward.iter().map(|&(host, other)| (other, host)).collect();
        let cuts = match kind {
            FaultKind::Isolate | FaultKind::Split => [outward, inward].concat(),
            FaultKind::Mute => outward,
            FaultKind::Deafen => inward,
            _ => Vec::new(),
        };
        for &(from, to) in &cuts {
            lab.cut(from, to, true)?;
        }
        if let Some(&(from, to)) = cuts.first()
            && lab.reaches(from, members[to.0].election_address())
        {
            return Err(LabError::NoEffect(format!("server {from} still reaches server {to}")).into());
        }
        for &host in &victims {
            let member = &mut members[host.0];
            match kind {
                FaultKind::Kill | FaultKind::KillMinority | FaultKind::KillAll => member.kill()?,
                FaultKind::Pause => member.pause(true)?,
                FaultKind::Slow => lab.slow(host, true)?,
                FaultKind::FullDisk => member.fill_disk(true)?,
                FaultKind::LowDisk => member.fill_disk_nearly()?,
                FaultKind::Isolate | FaultKind::Mute | FaultKind::Deafen | FaultKind::Split => {}
            }
        }
        Ok(Self { kind, victims, cuts, removes_leader })
    }

    /// Removes the fault and restarts any servers that are down.
    ///
    /// # Errors
    /// Fails if the fault cannot be removed or a server does not start.
    pub(crate) fn end(self, lab: &Lab, members: &mut [Member]) -> Result<(), FaultError> {
        for &(from, to) in &self.cuts {
            lab.cut(from, to, false)?;
        }
        for &host in &self.victims {
            let member = &mut members[host.0];
            match self.kind {
                FaultKind::Pause => member.pause(false)?,
                FaultKind::Slow => lab.slow(host, false)?,
                FaultKind::FullDisk | FaultKind::LowDisk => member.fill_disk(false)?,
                _ => {}
            }
        }
        // A server may exit when its disk is full. Restart it, as a supervisor would.
        for member in members {
            if !member.is_alive() {
                member.start(lab)?;
            }
        }
        Ok(())
    }
}

fn choose(kind: FaultKind, members: &[Member], rng: &mut Rng) -> Vec<Host> {
    let mut hosts: Vec<Host> = members.iter().map(Member::host).collect();
    for at in (1..hosts.len()).rev() {
        hosts.swap(at, rng.below(at + 1));
    }
    let leads = |host: &Host| members[host.0].leads();
    if rng.one_in(2)
        && let Some(leader) = hosts.iter().position(leads)
    {
        hosts.swap(0, leader);
    }
    let count = match kind {
        FaultKind::KillAll => hosts.len(),
        FaultKind::KillMinority | FaultKind::Split => (hosts.len() - 1) / 2,
        _ => 1,
    };
    hosts.truncate(count);
    hosts
}
