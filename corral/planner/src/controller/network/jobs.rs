//! Jobs for network changes. The API has already stored each change, and the job only waits for hosts to
//! apply it, so several jobs on one network can run concurrently.

use alloc::format;
use alloc::string::String;

use corral_model::{
    Epoch, Failure, FailureKind, NetworkCommand, NetworkId, NetworkSpec, PublicAddress, PublicAddressId,
    Resource as _, Transaction,
};

use super::cleanup::users;
use super::explain::network_obstacle;
use super::planner::{NetworkJob, NetworkPlanner, Request, StoredNetwork, current_report};
use crate::controller::host;

enum Progress {
    Done,
    /// Hosts have not applied the change yet.
    Waiting,
    /// The network change cannot be applied, because no host can run the network's gateway.
    Hopeless,
    Refused(&'static str),
}

impl NetworkPlanner<'_, '_> {
    pub(super) fn plan_jobs(&mut self, network: &StoredNetwork<'_>) {
        let zone = self.round.zone;
        let mut released = None;
        for job in &network.jobs {
            if !self.round.has_room() {
                return;
            }
            let mut unchanged =
                Transaction::default().check(NetworkSpec::path(zone, network.id), network.spec);
            if let NetworkCommand::Associate(id) | NetworkCommand::Release(id) = job.command {
                unchanged =
                    unchanged.check_same(PublicAddress::path(zone, id), self.world.public_addresses.spec(id));
            }
            let failure = match self.progress(network, job.command) {
                Progress::Done => self.balancer_failure(network.id, job),
                Progress::Refused(text) => Some(Failure::new(FailureKind::Refused, text.into())),
                Progress::Waiting if job.record.deadline_ms.is_none() => {
                    job.begin_waiting(self.round, Transaction::default(), Epoch(0));
                    continue;
                }
                Progress::Waiting if job.is_in_time(self.round) => continue,
                Progress::Waiting | Progress::Hopeless => {
                    if let NetworkCommand::Associate(id) = job.command {
                        released = network.requests.iter().find(|request| request.id == id);
                    }
                    Some(Failure::new(FailureKind::Unavailable, self.explain_delay(network.id, job.command)))
                }
            };
            job.finish(self.round, unchanged, failure);
            // The user never learns of the address, so it must not stay allocated. Later jobs would see an outdated
            // version of it, and wait for the next round.
            if let Some(Request { id, spec, .. }) = released {
                let released = PublicAddress { released: true, ..spec.record.clone() };
                return self.round.push(Transaction::default().set(
                    PublicAddress::path(zone, *id),
                    spec,
                    &released,
                ));
            }
        }
    }

    fn progress(&self, network: &StoredNetwork<'_>, command: NetworkCommand) -> Progress {
        let done_if = |is_done| if is_done { Progress::Done } else { Progress::Waiting };
        let request = |id: PublicAddressId| network.requests.iter().find(|request| request.id == id);
        let Some(allocation) = &network.entry.status else { return Progress::Hopeless };
        // A lost host delays only the removal of the records, which keep its addresses from being reused.
        let is_held = || allocation.previous_gateways.keys().any(|&host| host::is_alive(self.world, host));
        match command {
            NetworkCommand::Delete if !network.spec.deleted && network.spec.as_vpc().is_some() => {
                Progress::Refused("the VPC still has tiers; delete them first")
            }
            NetworkCommand::Delete if !network.spec.deleted => Progress::Refused(
                "VMs still have NICs in the network; expunge them or remove those NICs first",
            ),
            // The job ends with the tier's records, so that its range is free afterwards, unless they wait for a lost host.
            NetworkCommand::Delete if network.spec.parent().is_some() => {
                done_if(self.awaits_lost_gateway(network) && users(self.world, network.id).next().is_none())
            }
            NetworkCommand::Delete => done_if(!is_held() && users(self.world, network.id).next().is_none()),
            NetworkCommand::Release(id) => done_if(
                request(id).is_none_or(|request| !request.spec.released)
                    || !is_held() && self.gateway_has_dropped(network, id),
            ),
            _ if network.spec.deleted => Progress::Refused("the network was deleted"),
            NetworkCommand::Associate(id) if request(id).is_none_or(|request| request.spec.released) => {
                Progress::Refused("the address was released")
            }
            NetworkCommand::Apply | NetworkCommand::Associate(_) | NetworkCommand::Restart => {
                if allocation.gateway.is_some() {
                    done_if(current_report(self.world, network.id).is_some_and(|report| !report.silenced))
                } else if network.id == self.round.shared_network() && allocation.addresses.is_empty() {
                    Progress::Done
                } else {
                    Progress::Hopeless
                }
            }
        }
    }

    /// Returns the failure of a job whose load balancer the gateway cannot run. Only the receipt names the load balancer.
    fn balancer_failure(&self, network: NetworkId, job: &NetworkJob<'_>) -> Option<Failure> {
        let rule = self.world.receipts.get(&job.id)?.event.as_ref()?.resource.into();
        let reason = current_report(self.world, network)?.failed_balancers.get(&rule)?;
        let text = format!("the change is stored, but the load balancer has a problem: {reason}");
        Some(Failure::new(FailureKind::Refused, text))
    }

    fn explain_delay(&self, network: NetworkId, command: NetworkCommand) -> String {
        let outcome = match command {
            NetworkCommand::Associate(_) => {
                "the public address could not be activated on the gateway, so the address was released"
            }
            _ => "the change is stored, but has not taken effect yet",
        };
        let reason = network_obstacle(self.world, network);
        format!(
            "{outcome}. {}",
            reason.as_deref().unwrap_or("One of the hosts that run this network does not respond.")
        )
    }

    /// Handles the addresses and jobs of a network that does not exist.
    pub(super) fn finish_without_network(
        &mut self,
        id: NetworkId,
        requests: &[Request<'_>],
        jobs: &[NetworkJob<'_>],
    ) {
        self.round.push(Transaction::default().check_absent(NetworkSpec::path(self.round.zone, id)));
        for request in requests {
            if !self.round.has_room() {
                return;
            }
            let removal = self.free(request);
            self.round.push(removal);
        }
        for job in jobs {
            if !self.round.has_room() {
                return;
            }
            let removes = matches!(job.command, NetworkCommand::Delete | NetworkCommand::Release(_));
            let failure = Failure::new(FailureKind::Refused, "the network no longer exists".into());
            job.finish(self.round, Transaction::default(), (!removes).then_some(failure));
        }
    }
}
