//! Finds the hosts behind the voters' addresses, and those that could become voters.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;

use corral_model::{EncryptionStage, HostId, Member, Scope, VoterFacts, World, settings};

use crate::encryption::stage;

/// A `corral up` process.
#[derive(Clone, Copy)]
pub(crate) struct Process<'a> {
    pub(crate) id: HostId,
    pub(super) member: &'a Member,
    pub(super) is_connected: bool,
}

/// The processes of a cloud, by address.
pub(crate) struct Hosts<'a> {
    world: &'a World,
    by_address: BTreeMap<SocketAddr, Process<'a>>,
}

impl<'a> Hosts<'a> {
    pub(crate) fn of(world: &'a World) -> Self {
        let mut by_address: BTreeMap<SocketAddr, Process<'a>> = BTreeMap::new();
        // A host that was installed again has the address of its earlier self, whose record remains.
        let rank = |process: &Process<'_>| (process.is_connected, world.hosts.spec(process.id).is_some());
        for (&id, entry) in &world.members {
            let Some((member, address)) = entry.member.as_deref().and_then(|it| Some((it, it.address?)))
            else {
                continue;
            };
            let process = Process { id, member, is_connected: entry.alive };
            if by_address.get(&address).is_none_or(|known| rank(known) < rank(&process)) {
                by_address.insert(address, process);
            }
        }
        Self { world, by_address }
    }

    pub(crate) fn at(&self, address: SocketAddr) -> Option<Process<'a>> {
        self.by_address.get(&address).copied()
    }

    /// Returns the report of the connected process at `address`.
    pub(super) fn facts(&self, address: SocketAddr) -> Option<VoterFacts> {
        self.at(address).filter(|process| process.is_connected)?.member.voting
    }

    /// Returns whether an operator has removed the host at `address`.
    pub(crate) fn is_removed(&self, address: SocketAddr) -> bool {
        self.at(address).is_some_and(|process| {
            !process.is_connected
                && process.member.voting.is_some_and(|facts| facts.is_agent)
                && self.world.hosts.spec(process.id).is_none()
        })
    }

    /// Returns whether the setting `quorum.eligible` lets the host at `address` vote.
    pub(super) fn is_eligible(&self, address: SocketAddr) -> bool {
        self.at(address).is_none_or(|it| self.world.setting(&settings::QUORUM_ELIGIBLE, Scope::Host(it.id)))
    }

    /// Returns whether a connected process is of an earlier release. Such a process does not learn of new voters.
    pub(super) fn is_upgrading(&self) -> bool {
        let world = self.world;
        let is_current = |id: HostId| {
            let entry = world.members.get(&id).filter(|entry| entry.alive);
            entry.and_then(|entry| entry.member.as_ref()).is_some_and(|member| member.voting.is_some())
        };
        let members = world.members.iter().filter(|(_, entry)| entry.alive).map(|(&id, _)| id);
        let hosts = world.hosts.iter().filter(|(_, entry)| entry.alive).map(|(&id, _)| id);
        let pools = world.pools.iter().filter(|(_, entry)| entry.alive);
        !members.chain(hosts).chain(pools.map(|(id, _)| HostId::from_bytes(*id.as_bytes()))).all(is_current)
    }

    /// Returns the addresses of the healthy hosts that could vote beside `voters`.
    pub(super) fn spares(&self, voters: &[SocketAddr], is_tls_only: bool) -> Vec<SocketAddr> {
        let world = self.world;
        let all_use_tls = is_tls_only || stage(world) >= EncryptionStage::Sending;
        let kind = |address: &SocketAddr| (address.is_ipv4(), address.ip().is_loopback());
        let is_spare = |address: &SocketAddr, process: &Process<'_>| {
            !voters.contains(address)
                && voters.iter().all(|voter| kind(voter) == kind(address))
                && self.facts(*address).is_some_and(|facts| all_use_tls || !facts.is_tls_only)
                && self.is_eligible(*address)
                && world.hosts.spec(process.id).is_none_or(|host| !host.maintenance)
                && world.hosts.status(process.id).is_none_or(|report| report.low_disk.is_none())
        };
        self.by_address
            .iter()
            .filter(|(address, process)| is_spare(address, process))
            .map(|it| *it.0)
            .collect()
    }

    /// Counts the `others` that share a machine, a pod and a cluster with the host at `address`, and could fail with it.
    pub(super) fn overlap(&self, address: SocketAddr, others: &[SocketAddr]) -> [usize; 3] {
        let place = |address| self.world.position(self.world.hosts.spec(self.at(address)?.id)?);
        let own = place(address);
        let places = || others.iter().filter_map(|&other| place(other).zip(own));
        [
            others.iter().filter(|other| other.ip() == address.ip()).count(),
            places().filter(|(other, own)| other.0 == own.0).count(),
            places().filter(|(other, own)| other.1 == own.1).count(),
        ]
    }
}
