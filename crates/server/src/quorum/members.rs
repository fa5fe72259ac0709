//! Applies changes of ensemble membership to this server.

use std::sync::atomic::Ordering::Relaxed;

use tracing::{info, warn};
use zabra_config::{Config, Mode};
use zabra_types::{Members, PeerRole, ServerSpec};
use zabra_zab::{Membership, Role};

use super::files::is_same_listener;
use super::options;
use crate::options::outstanding_max;
use crate::state::Core;
use crate::state::conns::ListedPort;
use crate::state::ensemble::Ensemble;
use crate::state::security::ServerSecurity;

/// Opens `observerMasterPort`, on which observers connect to a follower, if this server is a follower. Closes
/// the port in any other role. All servers use the same port number, even if they run on the same machine.
pub(super) fn listen_for_observers(config: &Config, security: &ServerSecurity, ensemble: &Ensemble) {
    let (Some(links), Mode::Ensemble(settings)) = (ensemble.links(), &config.mode) else { return };
    let follows = matches!(ensemble.role(), Role::Following { .. });
    let port = ensemble.own.lock().as_ref().filter(|_| follows).and_then(|own| {
        let membership = ensemble.membership.subscribe();
        options::observer_master_port(config, settings, &membership, &security.ports, &own.addresses)
    });
    links.listen_for_observers(port.as_ref());
}

/// Updates limits, ports and `/zookeeper/config` after a membership change. The caller must hold the
/// `serving_state` lock, and all earlier commits must be applied.
pub(super) fn apply_membership_change(core: &Core, ensemble: &Ensemble, membership: Membership) {
    let members = membership.committed().clone();
    let before = ensemble.members();
    if let Some(policy) = &core.security.ports.host_policy {
        let observers = before.servers.values().filter(|server| server.role == PeerRole::Observer);
        let removed = observers.filter(|server| !members.servers.contains_key(&server.id));
        for address in removed.flat_map(|server| &server.addresses) {
            policy.note_removed_observer(address.host.clone());
        }
    }
    ensemble.membership.send_replace(membership);
    if members == before {
        return;
    }
    let version = format_args!("{:x}", members.version).to_string();
    info!(version, members = format_member_ids(&members), "ensemble membership changed");
    core.admission
        .outstanding_max
        .store(outstanding_max(&core.live.config(), members.voters().count()), Relaxed);
    ensemble.update_config_znode(&mut core.db.tree.write());
    let Some(own) = members.servers.get(&ensemble.id()) else {
        info!("this server is no longer a member; it follows the leader without a vote until it is stopped");
        return;
    };
    let was = ensemble.own.lock().replace(own.clone());
    if was.as_ref().is_none_or(|was| !is_same_listener(&was.addresses, &own.addresses))
        && let (Some(ports), Mode::Ensemble(settings)) = (ensemble.ports.get(), &core.config.mode)
    {
        let membership = ensemble.membership.subscribe();
        let election = options::election(
            &core.config,
            settings,
            &membership,
            &core.security.ports,
            core.security.logins.quorum.clone(),
        );
        ports.election.listen(&election.port, election.addresses);
        ports.links.listen(
            &options::links(
                &core.config,
                settings,
                &membership,
                &core.security.ports,
                core.security.logins.quorum.clone(),
            )
            .port,
        );
        listen_for_observers(&core.config, &core.security, ensemble);
    }
    update_client_ports(core, was.as_ref(), own);
}

/// Opens, moves and closes the client ports after this server's line has changed from `was` to `own`.
fn update_client_ports(core: &Core, was: Option<&ServerSpec>, own: &ServerSpec) {
    // The key store is loaded only at startup, and the secure port must never be opened without it.
    let lacks_tls = own.secure_client.is_some() && !core.security.ports.secure_client.has_tls();
    if lacks_tls {
        warn!(
            "this server's line has a secure client port, but the server was started without TLS for clients, and keeps \
             its plaintext port for now; set ssl.keyStore.location and restart it"
        );
    }
    let secure = own.secure_client.as_ref().filter(|_| !lacks_tls);
    // A line without any client port, as in most static lists, says nothing about the ports.
    let may_close = own.client.is_some() || secure.is_some();
    let changes = [
        (was.and_then(|was| was.client.as_ref()), own.client.as_ref()),
        (was.and_then(|was| was.secure_client.as_ref()), secure),
    ];
    core.endpoints.listed_ports.send_modify(|ports| {
        for (port, (old, new)) in ports.iter_mut().zip(changes) {
            if old != new && (new.is_some() || may_close) {
                *port = new.cloned().map_or(ListedPort::Closed, ListedPort::At);
            }
        }
    });
}

/// Formats the member ids, with observers in parentheses.
fn format_member_ids(members: &Members) -> String {
    let shown = members.servers.values().map(|server| match server.role {
        PeerRole::Participant => server.id.to_string(),
        PeerRole::Observer => format!("({})", server.id),
    });
    shown.collect::<Vec<_>>().join(" ")
}
