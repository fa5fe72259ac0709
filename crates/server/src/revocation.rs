//! Closes the client connections that the settings in force would not admit with their logins.
//!
//! Identities belong to a connection, not to its session. The session therefore stays, and its client can reconnect
//! with the credentials that are still valid.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;

use tokio::task::coop::consume_budget;
use tracing::info;
use zabra_net::transport::{WriteHalf, run_blocking};
use zabra_tls::{Peer, Untrusted};
use zabra_types::Identity;

use crate::state::Core;
use crate::state::conns::Conn;

/// Checks a connection against the current settings and JAAS file. Returns false if that closed it. Runs when the
/// connection opens, after each of its logins, and after each change. May read the JAAS file.
pub(crate) fn check(core: &Core, conn: &Conn) -> bool {
    why_revoked(core, conn).inspect(|why| close(conn, why)).is_none()
}

/// Checks all connections, and returns the number that it closed. May block.
pub(crate) fn check_all(core: &Core) -> u64 {
    core.conns.all().iter().filter(|conn| !conn.is_aborted() && !check(core, conn)).count() as u64
}

fn why_revoked(core: &Core, conn: &Conn) -> Option<String> {
    // A connection that has not been served may still be logging in. Its first request decides, as on a new one.
    if !conn.auth().review(|identities| core.live.config().access.is_authenticated(identities)) {
        return Some("the server requires an authentication that it lacks".to_owned());
    }
    let (identities, settings) = (conn.identities(), core.live.settings());
    if identities.iter().any(Identity::is_super) && !identities.iter().any(|id| settings.is_super_user(id)) {
        return Some("its super user was removed".to_owned());
    }
    let clients = core.security.logins.clients.as_ref()?;
    // A file that ends before the section is valid, but may be half-written, so it revokes nothing.
    let revoked =
        conn.auth().sasl_logins().into_iter().find(|login| clients.accepts(login) == Some(false))?;
    Some(format!("the user {} or its password was removed from the JAAS file", revoked.user.escape_debug()))
}

/// Closes the connections whose certificate was revoked, or lost its CA. This is apart from [`check_all`], because it
/// can wait for a CRL or an OCSP responder.
pub(crate) async fn check_certificates(core: &Core) {
    let Some(tls) = core.security.client_tls() else { return };
    // Many clients share a certificate.
    let mut verdicts: HashMap<String, Vec<(Peer, Option<Untrusted>)>> = HashMap::new();
    for conn in core.conns.all() {
        consume_budget().await;
        let Some(peer) = conn.outbox().stream.as_ref().and_then(WriteHalf::peer) else { continue };
        let known = verdicts.entry(peer.subject()).or_default();
        if !known.iter().any(|(other, _)| *other == peer) {
            let (tls, checked) = (Arc::clone(tls), peer.clone());
            let verdict = run_blocking(move || tls.why_withdrawn(&checked)).await.ok().flatten();
            known.push((peer.clone(), verdict));
        }
        if let Some((_, Some(why))) = known.iter().find(|(other, _)| *other == peer) {
            close(&conn, why);
        }
    }
}

fn close(conn: &Conn, why: impl Display) {
    info!(client = %conn.remote(), session = %conn.session(), %why, "closing a connection whose access was revoked");
    conn.abort();
}
