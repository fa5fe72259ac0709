//! Closes the sessions of clients that have lost their membership of a namespace, and still own ephemeral znodes in it.
//! Such a client can neither delete those znodes nor close its session, so it would hold its locks for good.
//!
//! The connection must have been a member's when the definition changed. Any other may be about to log in, or may have
//! taken over a member's session in order to have it closed, possibly with the removed password.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio::time::sleep;
use tracing::info;
use zabra_node::{Use, Visitor};
use zabra_tree::{NamespaceDefinition, Namespaces, Tree};

use crate::state::Core;
use crate::state::conns::Conn;
use crate::submit;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The definitions that have lost a member in one poll.
struct Former {
    definitions: Vec<NamespaceDefinition>,
    /// The connections at that time.
    conns: Vec<Weak<Conn>>,
    /// By this time, each of them has sent a request or lost its session.
    until: Instant,
}

/// Follows the changes to the namespaces, and checks this server's clients after each.
pub(crate) async fn close_sessions(core: Arc<Core>) {
    let (mut known, mut formers) = (Namespaces::NONE, Vec::<Former>::new());
    loop {
        // A membership can begin and end between two polls. A new tree brings a version without a transaction.
        let versions = {
            let tree = core.db.tree.read();
            let mut versions = std::mem::take(&mut *core.db.namespace_versions.lock());
            versions.extend((!tree.is_placeholder()).then(|| tree.namespaces().clone()));
            versions
        };
        let mut definitions = Vec::new();
        for current in versions {
            if !current.is_same(&known) {
                definitions.extend(with_lost_members(&known, &current).cloned());
                known = current;
            }
        }
        if !definitions.is_empty() && !core.rules.options.skip_acl {
            let conns = core.conns.all().iter().map(Arc::downgrade).collect();
            formers.push(Former {
                definitions,
                conns,
                until: Instant::now() + core.live.config().sessions.timeout_max,
            });
        }
        formers.retain(|former| former.until > Instant::now());
        for Former { definitions, conns, .. } in &formers {
            conns
                .iter()
                .filter_map(Weak::upgrade)
                .for_each(|conn| close_if_former_member(&core, &conn, definitions));
        }
        sleep(core.clock.until_next(POLL_INTERVAL)).await;
    }
}

fn with_lost_members<'a>(
    before: &'a Namespaces,
    after: &'a Namespaces,
) -> impl Iterator<Item = &'a NamespaceDefinition> {
    before.iter().map(|it| &it.definition).filter(|old| {
        let new = after.containing(old.path.as_bytes());
        new.is_some_and(|new| old.members.iter().any(|member| !new.definition.members.contains(member)))
    })
}

fn close_if_former_member(core: &Core, conn: &Conn, formers: &[NamespaceDefinition]) {
    // A client sends its logins before its first request.
    if conn.is_aborted() || !conn.auth().is_served() {
        return;
    }
    let Some(namespace) = lost_namespace(core, &core.db.tree.read(), conn, formers) else { return };
    let session = conn.session();
    info!(client = %conn.remote(), %session, namespace, "closing the session of a former member of a namespace");
    let mut serving_state = core.serving_state.lock();
    // A session that owns znodes is global, so its connection ends with the transaction.
    serving_state.serving.evict(&core.rules.context(&core.db.tree.read()), session);
    submit::release_and_notify(core, serving_state);
}

/// Returns the name of a namespace that has removed the client, and in which its session owns znodes.
fn lost_namespace<'a>(
    core: &Core,
    tree: &Tree,
    conn: &Conn,
    formers: &'a [NamespaceDefinition],
) -> Option<&'a str> {
    let identities = conn.identities();
    let visitor = Visitor::new(tree.namespaces(), &identities, &core.rules.schemes, false);
    let lost = formers.iter().find(|old| {
        let is_inside = |path: &str| {
            tree.namespaces().containing(path.as_bytes()).is_some_and(|it| it.definition.path == old.path)
        };
        visitor.is_admitted(old, Use::Write)
            && !visitor.may(&old.path, Use::Write)
            && tree.ephemeral_siblings(conn.session(), &[]).iter().any(|it| is_inside(&it.first))
    });
    lost.map(|definition| definition.name.as_str())
}
