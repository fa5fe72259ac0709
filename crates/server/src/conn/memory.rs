//! Checks new sessions and watches against the memory guard.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use zabra_tree::Tree;
use zabra_types::WatcherType;

use crate::state::Core;
use crate::state::conns::{Conn, Endpoints};

/// The number of watched paths up to which a connection is among the last to be refused.
const FEW_WATCHES: usize = 100;

/// Returns whether a connection may open a new session. The server's own host always may, so that an operator can
/// delete data.
pub(super) fn admits_session(core: &Core, conn: &Conn) -> bool {
    core.memory.clients.maxima().is_none_or(|maxima| {
        is_own_host(&core.endpoints, conn.remote().ip().to_canonical())
            || core.client_bytes(&core.db.tree.read()) < maxima.newcomers
    })
}

/// Other loopback addresses do not count, because a service mesh's proxy uses one for all clients.
fn is_own_host(endpoints: &Endpoints, client: IpAddr) -> bool {
    let bound = [endpoints.client_address(), endpoints.secure_client_address()];
    client == Ipv4Addr::LOCALHOST
        || client == Ipv6Addr::LOCALHOST
        || bound.iter().flatten().any(|address| address.ip() == client)
}

/// Returns whether a connection may set watches on `paths`.
pub(super) fn admits_watches(core: &Core, tree: &Tree, conn: &Conn, paths: &[Cow<'_, str>]) -> bool {
    if paths.is_empty() || !core.memory.clients.is_scarce() {
        return true;
    }
    let Some(maxima) = core.memory.clients.maxima() else { return true };
    let (used, table) = (core.client_bytes(tree), core.db.watches.lock());
    let has_few = table.path_count_of(conn.id()) + paths.len() <= FEW_WATCHES;
    used < if has_few { maxima.newcomers } else { maxima.many_watches }
        || paths.iter().all(|path| table.contains(path, conn.id(), WatcherType::Any))
}

/// Returns whether a client that has reconnected may restore its watches.
pub(super) fn admits_restored_watches(core: &Core, tree: &Tree) -> bool {
    let clients = &core.memory.clients;
    !clients.is_scarce() || clients.maxima().is_none_or(|maxima| core.client_bytes(tree) < maxima.restored)
}
