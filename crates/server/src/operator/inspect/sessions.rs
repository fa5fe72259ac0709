//! Views of sessions, their connections, and the busiest paths and clients.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use zabra_admin_api::{
    BusyClient, BusyPath, Connection, Fate, LostConnection, LostConnections, OperatorClose, Session,
    SessionDetails, Sessions, Traffic,
};
use zabra_node::ConnId;
use zabra_types::SessionId;

use super::{Inspector, busy, session_text};
use crate::operator::authority::{ListPaths, Permit};
use crate::operator::observe::clients::ClientView;
use crate::state::conns::Conn;
use crate::stats::{PathLoad, millis};

/// Maximum number of ephemeral or watched paths listed per session.
const PATHS_MAX: usize = 1000;
/// Maximum number of busy paths and busy clients returned.
const BUSY_MAX: usize = 20;
/// Maximum number of paths returned per busy client.
const CLIENT_PATHS_MAX: usize = 5;

impl Inspector {
    /// Returns up to `limit` sessions whose id, address or identity contains `text`.
    pub fn sessions(&self, text: &str, limit: usize) -> Sessions {
        self.find_sessions(text, limit, true)
    }

    /// Like [`Self::sessions`], but only for the sessions that are connected to this server.
    pub(super) fn connected_sessions(&self, text: &str, limit: usize) -> Sessions {
        self.find_sessions(text, limit, false)
    }

    fn find_sessions(&self, text: &str, limit: usize, includes_others: bool) -> Sessions {
        let text = text.trim().to_lowercase();
        let mut connected: Vec<(SessionId, Session)> = Vec::new();
        let mut conns: HashMap<SessionId, ConnId> = HashMap::new();
        for (conn, mut connection) in self.connections() {
            let id = conn.session();
            let fits = text.is_empty()
                || session_text(id).contains(&text)
                || connection.address.contains(&text)
                || connection.identities.iter().any(|identity| identity.to_lowercase().contains(&text));
            if id != SessionId::NONE && fits {
                connection.identities.retain(|identity| !identity.starts_with("ip:"));
                let connection = Some(connection);
                let session = Session {
                    id: session_text(id),
                    timeout_ms: conn.timeout_ms(),
                    ephemerals: 0,
                    connection,
                    server: Some(self.id()),
                };
                connected.push((id, session));
                conns.insert(id, conn.id());
            }
        }
        let rate =
            |session: &Session| session.connection.as_ref().map_or(0.0, |client| client.requests_per_second);
        connected.sort_by(|(a_id, a), (b_id, b)| rate(b).total_cmp(&rate(a)).then_with(|| a_id.cmp(b_id)));
        let tree = self.core.db.tree.read();
        let elsewhere = tree.sessions().take_while(|_| includes_others).filter(|(id, _)| {
            !conns.contains_key(id) && (text.is_empty() || session_text(*id).contains(&text))
        });
        let mut total = connected.len();
        connected.truncate(limit);
        for (id, timeout_ms) in elsewhere {
            total += 1;
            if connected.len() < limit {
                let session = Session {
                    id: session_text(id),
                    timeout_ms,
                    ephemerals: 0,
                    connection: None,
                    server: None,
                };
                connected.push((id, session));
            }
        }
        for (id, session) in &mut connected {
            session.ephemerals = tree.ephemeral_count_of(*id) as u64;
        }
        drop(tree);
        for (id, session) in &mut connected {
            if let (Some(conn), Some(connection)) = (conns.get(id), &mut session.connection) {
                // Counting watches takes linear time and blocks writes, so the lock is released between
                // sessions.
                connection.watches = self.core.db.watches.lock().path_count_of(*conn) as u64;
            }
        }
        let sessions = connected.into_iter().map(|(_, session)| session).collect();
        Sessions { total: total as u64, sessions, sources: Vec::new() }
    }

    /// Returns the details of a session, or `None` if it does not exist.
    pub fn session(&self, id: SessionId, _: &Permit<ListPaths>) -> Option<SessionDetails> {
        let found = self.connections().into_iter().find(|(conn, _)| conn.session() == id);
        let (conn, connection) = found.unzip();
        let (timeout_ms, ephemerals, mut ephemeral_paths) = {
            let tree = self.core.db.tree.read();
            let timeout_ms = tree.session_timeout(id).or_else(|| Some(conn.as_ref()?.timeout_ms()))?;
            let paths: Vec<_> = tree.ephemerals_of(id).take(PATHS_MAX).collect();
            (timeout_ms, tree.ephemeral_count_of(id) as u64, paths)
        };
        ephemeral_paths.sort();
        let (watches, mut watched_paths): (usize, Vec<String>) = conn.map_or_else(Default::default, |conn| {
            let watches = self.core.db.watches.lock();
            let paths = || watches.paths_of(conn.id());
            (paths().count(), paths().take(PATHS_MAX).map(str::to_owned).collect())
        });
        watched_paths.sort();
        let connection = connection.map(|connection| Connection { watches: watches as u64, ..connection });
        let server = connection.as_ref().map(|_| self.id());
        let session = Session { id: session_text(id), timeout_ms, ephemerals, connection, server };
        Some(SessionDetails { session, ephemeral_paths, watched_paths, sources: Vec::new() })
    }

    /// Returns the client connections that were recently lost while their session was still open. Each entry
    /// includes the cause and the session's current status.
    pub fn lost_connections(&self) -> LostConnections {
        let lost = self.core.journal.lost();
        let open: HashSet<SessionId> = self.core.conns.all().iter().map(|conn| conn.session()).collect();
        let tree = self.core.db.tree.read();
        let lost = lost.into_iter().map(|note| LostConnection {
            session: session_text(note.session),
            address: note.remote.to_string(),
            time: note.time.millis(),
            why: note.why,
            silent_ms: millis(note.silent),
            timeout_ms: note.timeout_ms,
            server: Some(self.id()),
            fate: if open.contains(&note.session) {
                Fate::Back
            } else if tree.session_timeout(note.session).is_some() {
                Fate::Alive
            } else {
                Fate::Ended
            },
        });
        let closed = self.core.journal.closed().into_iter();
        let closed =
            closed.map(|(id, time)| OperatorClose { session: session_text(id), time: time.millis() });
        LostConnections { lost: lost.collect(), closed: closed.collect(), sources: Vec::new() }
    }

    /// Returns the busiest paths and clients.
    pub fn traffic(&self, _: &Permit<ListPaths>) -> Traffic {
        let (span, paths) = self.core.stats.paths.read(Instant::now());
        let seconds = span.as_secs_f64().max(1.0);
        let mut parents: HashMap<&str, PathLoad> = HashMap::new();
        for (path, load) in &paths {
            let Some(parent) = zabra_types::parent_of(path) else { continue };
            parents.entry(parent).or_default().add(*load);
        }
        let parents = busiest(parents.into_iter().map(|(path, load)| (path.into(), load)).collect(), seconds);
        let paths = busiest(paths, seconds);
        // Read the packet counts while holding the `busy` lock, so that they are never older than the last
        // sample that the background recorder stored.
        let busy = self.recorder.busy.lock();
        let clients = busy.busiest(&busy::counts(&self.core.conns), Instant::now(), BUSY_MAX);
        drop(busy);
        let conns = self.core.conns.all();
        let logins = |conn: &Arc<Conn>| -> Vec<_> {
            conn.identities().iter().filter(|it| it.scheme != "ip").map(|it| self.name_of(it)).collect()
        };
        let clients = clients.into_iter().map(|(session, client)| {
            let mut paths = busiest(self.core.stats.paths.of_session(session, Instant::now()), seconds);
            paths.truncate(CLIENT_PATHS_MAX);
            let conn = conns.iter().find(|conn| conn.session() == session);
            let is_limited = conn.is_some_and(|conn| self.is_limited(conn.id(), &paths));
            let identities = conn.map_or_default(logins);
            BusyClient { server: Some(self.id()), identities, paths, is_limited, ..client }
        });
        Traffic { seconds: span.as_secs(), paths, parents, clients: clients.collect(), sources: Vec::new() }
    }

    /// A rule for a subtree selects every connection, so it counts only if it covers one of `paths`.
    fn is_limited(&self, conn: ConnId, paths: &[BusyPath]) -> bool {
        let limiter = self.core.limits.limiter.lock();
        let names = limiter.rule_names(conn);
        let rules = limiter.rules().iter().filter(|active| names.contains(&active.name.as_str()));
        rules.map(|active| &active.rule).any(|rule| {
            rule.rate.is_some() && (rule.path.is_none() || paths.iter().any(|busy| rule.covers(&busy.path)))
        })
    }

    /// Returns the address of each client connected to this server, by session.
    pub(super) fn addresses(&self) -> HashMap<SessionId, String> {
        self.core.conns.all().iter().map(|conn| (conn.session(), conn.remote().to_string())).collect()
    }

    pub(super) fn connections(&self) -> Vec<(Arc<Conn>, Connection)> {
        let (conns, now) = (self.core.conns.all(), Instant::now());
        let mut rates = self.rates.lock();
        rates.refresh(&conns, now);
        let connection = |conn: Arc<Conn>| {
            let view = ClientView::of(&conn);
            let stats = &view.stats;
            let connection = Connection {
                address: view.remote.to_string(),
                identities: conn.identities().iter().map(|identity| self.name_of(identity)).collect(),
                since: stats.established_ms,
                silent_ms: millis(self.core.clock.now().since(conn.last_activity())),
                last_operation: stats.last_op.to_owned(),
                requests_per_second: rates.of(conn.id(), stats.established_ms, stats.received, now),
                received: stats.received,
                sent: stats.sent,
                watches: 0,
                outstanding: view.outstanding as u64,
                latency_ms: view.avg_latency_ms(),
                latency_max_ms: stats.max_latency_ms,
            };
            (conn, connection)
        };
        conns.into_iter().map(connection).collect()
    }
}

/// Returns the busiest of `paths`, with their reads and writes per second.
fn busiest(mut paths: Vec<(Box<str>, PathLoad)>, seconds: f64) -> Vec<BusyPath> {
    let all = |load: &PathLoad| load.reads + load.writes;
    paths.retain(|(_, load)| load.is_reliable());
    paths.sort_by(|(a_path, a), (b_path, b)| all(b).cmp(&all(a)).then_with(|| a_path.cmp(b_path)));
    paths.truncate(BUSY_MAX);
    let per_second = |count: u64| (count as f64 / seconds * 100.0).round() / 100.0;
    let shown = paths.into_iter().map(|(path, load)| BusyPath {
        path: path.into(),
        reads: per_second(load.reads),
        writes: per_second(load.writes),
    });
    shown.collect()
}
