//! Admin commands that report on this server's ensemble.

use serde_json::{Map, Value, json};
use zabra_config::{Endpoint, PeerAddress, PeerRole};
use zabra_zab::Role;

use super::json::{Fields, fields};
use super::request::Parameters;
use crate::operator::observe::ensemble::learners;
use crate::state::Core;
use crate::state::ensemble::Ensemble;

/// Reports the current leader.
pub(super) fn leader(core: &Core, _: &Parameters) -> Fields {
    let Some(ensemble) = &core.ensemble else {
        return fields([("error", "server is not initialized".into())]);
    };
    let leader = match ensemble.role() {
        Role::Leading(_) | Role::PreparingToLead => Some(ensemble.id()),
        Role::Following { leader, .. } | Role::Observing { leader, .. } | Role::Synchronizing(leader) => {
            Some(leader)
        }
        Role::Looking => None,
    };
    let members = ensemble.members();
    let host = leader.and_then(|leader| members.servers.get(&leader)).map(|server| {
        server.addresses.iter().map(|address| address.host.to_string()).collect::<Vec<_>>().join("|")
    });
    fields([
        ("is_leader", is_leader(ensemble).into()),
        ("leader_id", leader.map_or(-1, |leader| leader.get()).into()),
        ("leader_ip", host.unwrap_or_default().into()),
    ])
}

/// Lists the observers that this leader or follower serves.
pub(super) fn observers(core: &Core, _: &Parameters) -> Fields {
    let learners = learners(core).unwrap_or_default();
    let links = core.ensemble.as_ref().and_then(Ensemble::links);
    let shown: Vec<Value> = learners
        .observers()
        .filter_map(|observer| {
            let status = links?.status(observer.link)?;
            Some(json!({
                "remote_socket_address": format!("/{}", status.remote),
                "sid": observer.server.map_or(-1, |server| server.get()),
                "established": status.established_ms,
                "queued_packets": status.waiting,
                "queued_packets_size": status.waiting_bytes,
                "packets_received": status.received,
                "packets_sent": status.sent,
            }))
        })
        .collect();
    fields([("synced_observers", learners.observers().count().into()), ("observers", shown.into())])
}

/// Lists the voting members.
pub(super) fn voting_view(core: &Core, _: &Parameters) -> Fields {
    let Some(ensemble) = &core.ensemble else { return fields([("current_config", json!({}))]) };
    let members = ensemble.members();
    let config: Map<_, _> = members
        .with_role(PeerRole::Participant)
        .map(|server| {
            let own = (server.id == ensemble.id()).then(|| core.config.listen.client.clone()).flatten();
            let client = server.client.clone().or(own).map(|client| client.to_string());
            let view = json!({
                "server_addresses": endpoints(&server.addresses, |address| address.quorum_port),
                "election_addresses": endpoints(&server.addresses, |address| address.election_port),
                "client_address": client.unwrap_or_default(),
                "learner_type": server.role.to_string(),
            });
            (server.id.to_string(), view)
        })
        .collect();
    fields([("current_config", config.into())])
}

/// Reports this server's Zab state.
pub(super) fn zab_state(core: &Core, _: &Parameters) -> Fields {
    let serving = core.lifecycle.is_running();
    let Some(ensemble) = core.ensemble.as_ref().filter(|_| serving) else {
        return fields([("voting", false.into()), ("zabstate", "".into())]);
    };
    let members = ensemble.members();
    let own = members.servers.get(&ensemble.id());
    let addresses = |port| address_set(own.map_or(&[], |own| &own.addresses), port);
    let last = core.db.reported_zxid(&core.db.tree.read());
    fields([
        ("myid", ensemble.id().get().into()),
        ("is_leader", is_leader(ensemble).into()),
        ("quorum_address", addresses(|address| address.quorum_port)),
        ("election_address", addresses(|address| address.election_port)),
        ("client_address", core.config.listen.client.as_ref().map(ToString::to_string).into()),
        ("voting", members.is_voter(ensemble.id()).into()),
        ("last_zxid", format!("0x{:x}", last.raw()).into()),
        ("zab_epoch", last.epoch().get().into()),
        ("zab_counter", last.counter().into()),
        ("zabstate", "broadcast".into()),
    ])
}

fn is_leader(ensemble: &Ensemble) -> bool {
    matches!(ensemble.role(), Role::Leading(_))
}

fn endpoints(addresses: &[PeerAddress], port: fn(&PeerAddress) -> u16) -> Vec<String> {
    let endpoint = |address: &PeerAddress| Endpoint::new(address.host.clone(), port(address)).to_string();
    addresses.iter().map(endpoint).collect()
}

/// Formats addresses the way ZooKeeper serializes a `MultipleAddresses`. Reachability is not probed, so all
/// addresses are reported as reachable.
fn address_set(addresses: &[PeerAddress], port: fn(&PeerAddress) -> u16) -> Value {
    let all = endpoints(addresses, port);
    let one = all.first().cloned().unwrap_or_default();
    let ports: Vec<_> = addresses.iter().map(port).collect();
    json!({
        "empty": addresses.is_empty(),
        "all_addresses": all,
        "wildcard_addresses": ports.iter().map(|port| Endpoint::any(*port).to_string()).collect::<Vec<_>>(),
        "all_ports": ports,
        "all_host_strings": addresses.iter().map(|address| address.host.to_string()).collect::<Vec<_>>(),
        "reachable_address": one,
        "all_reachable_addresses": all,
        "all_reachable_addresses_or_all": all,
        "reachable_or_one": one,
        "one": one,
    })
}
