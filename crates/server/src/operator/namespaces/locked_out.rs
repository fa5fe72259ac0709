//! Finds this server's clients that a new namespace keeps from znodes that they use.

use std::time::Instant;

use zabra_admin_api::LockedOutClient;
use zabra_node::{Use, Visitor};
use zabra_tree::{NamespaceDefinition, Namespaces};
use zabra_types::{AuthSchemes, Identity, SessionId};

use crate::state::Core;
use crate::state::conns::Conn;
use crate::stats::PathLoad;

/// Returns the clients in the order of their sessions. Takes the locks once for each client.
pub(super) fn find(core: &Core, definition: &NamespaceDefinition) -> Vec<LockedOutClient> {
    let mut conns = core.conns.all();
    conns.retain(|conn| conn.session() != SessionId::NONE);
    conns.sort_by_key(|conn| conn.session().raw());
    conns.iter().filter_map(|conn| check(core, definition, conn)).collect()
}

fn check(core: &Core, definition: &NamespaceDefinition, conn: &Conn) -> Option<LockedOutClient> {
    let (identities, schemes, none) = (conn.identities(), &core.rules.schemes, Namespaces::NONE);
    let visitor = Visitor::new(&none, &identities, schemes, false);
    if visitor.is_admitted(definition, Use::Write) {
        return None;
    }
    let is_inside = |path: &str| {
        path.strip_prefix(&definition.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let session = conn.session();
    let siblings = core.db.tree.read().ephemeral_siblings(session, &[]);
    let ephemerals = siblings.iter().filter(|it| is_inside(&it.first)).map(|it| u64::from(it.count)).sum();
    let watches = core.db.watches.lock().paths_of(conn.id()).filter(|path| is_inside(path)).count() as u64;
    let mut load = PathLoad::default();
    for (path, sampled) in core.stats.paths.of_session(session, Instant::now()) {
        if is_inside(&path) {
            load.add(sampled);
        }
    }
    let reads = watches > 0 || load.reads > 0;
    if ephemerals == 0 && load.writes == 0 && (!reads || visitor.is_admitted(definition, Use::Read)) {
        return None;
    }
    let name = |login: &Identity| format!("{}:{}", login.scheme, schemes.user_name(&login.scheme, &login.id));
    Some(LockedOutClient {
        server: core.ensemble.as_ref().map_or(0, |ensemble| ensemble.id().get()),
        session: session.to_string(),
        address: conn.remote().to_string(),
        identities: identities.iter().filter(|it| it.scheme != "ip").map(name).collect(),
        ephemerals,
        watches,
        reads: load.reads,
        writes: load.writes,
    })
}
