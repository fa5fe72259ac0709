//! Session and connection expiry times, as reported to operators.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use zabra_config::Config;
use zabra_node::SessionKind;
use zabra_system::Clock;
use zabra_types::{Now, SessionId, WallTime};

use crate::operator::authority::{ListPaths, Permit};
use crate::state::Core;
use crate::state::conns::Connections;
use crate::state::database::Database;
use crate::state::serving::ServingState;

/// Sessions grouped by their current expiry time, earliest first.
pub(crate) type Expiry = BTreeMap<Now, Vec<SessionId>>;

/// The sessions that this server knows about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrackedSessions {
    /// Local sessions, or `None` if they are not enabled.
    pub(crate) local: Option<Expiry>,
    /// Global sessions.
    pub(crate) global: GlobalSessions,
}

/// This server's view of the global sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GlobalSessions {
    /// This server is the leader or standalone, so it tracks when the global sessions expire.
    WithExpiry(Expiry),
    /// This server is not the leader, so it does not know when the global sessions expire. Holds each
    /// session's timeout in milliseconds.
    WithTimeouts(BTreeMap<SessionId, i32>),
}

/// Returns the sessions that this server knows about.
pub(crate) fn tracked(core: &Core) -> TrackedSessions {
    let serving_state = core.serving_state.lock();
    TrackedSessions {
        local: core
            .has_local_sessions()
            .then(|| by_expiry(&core.config, &core.conns, &serving_state, SessionKind::Local)),
        global: if serving_state.serving.prepares_writes() {
            GlobalSessions::WithExpiry(by_expiry(
                &core.config,
                &core.conns,
                &serving_state,
                SessionKind::Global,
            ))
        } else {
            GlobalSessions::WithTimeouts(core.db.tree.read().sessions().collect())
        },
    }
}

fn by_expiry(
    config: &Config,
    conns: &Connections,
    serving_state: &ServingState,
    kind: SessionKind,
) -> Expiry {
    let tick = config.sessions.tick_time;
    let mut by_expiry = Expiry::new();
    for (tracked, sessions) in serving_state.serving.sessions().expiry_sets(kind) {
        for session in sessions {
            // The session tracker learns of a connection's activity only when the session is about to expire,
            // so its deadline may be stale. Also compute the deadline from the connection's last activity.
            let activity_deadline =
                serving_state.serving.sessions().conn(session).and_then(|conn| conns.get(conn)).map(|conn| {
                    let timeout = serving_state.serving.sessions().timeout_ms(session).unwrap_or(0);
                    next_multiple(
                        conn.last_activity() + Duration::from_millis(timeout.max(0).unsigned_abs().into()),
                        tick,
                    )
                });
            by_expiry
                .entry(activity_deadline.map_or(tracked, |heard| heard.max(tracked)))
                .or_default()
                .push(session);
        }
    }
    for sessions in by_expiry.values_mut() {
        sessions.sort_unstable();
    }
    by_expiry
}

/// Returns the connections grouped by their idle deadline, earliest first. For a connection without a
/// session, the idle timeout is `nio.sessionlessCnxnTimeout`. All deadlines are rounded up to a multiple of
/// that setting.
pub(crate) fn connections_by_expiry(
    config: &Config,
    conns: &Connections,
) -> BTreeMap<Now, Vec<(SocketAddr, SessionId)>> {
    let sessionless = config.listen.sessionless_timeout;
    let mut by_expiry: BTreeMap<Now, Vec<_>> = BTreeMap::new();
    for conn in conns.all() {
        let timeout = match conn.session() {
            SessionId::NONE => sessionless,
            _ => Duration::from_millis(conn.timeout_ms().max(0).unsigned_abs().into()),
        };
        let expiry = next_multiple(conn.last_activity() + timeout, sessionless);
        by_expiry.entry(expiry).or_default().push((conn.remote(), conn.session()));
    }
    by_expiry
}

/// Returns the ephemeral znodes of each session that owns any.
pub(crate) fn ephemerals(db: &Database, _: &Permit<ListPaths>) -> Vec<(SessionId, Vec<String>)> {
    let mut all: Vec<(SessionId, Vec<String>)> = Vec::new();
    db.scan_ephemerals(|_, session, path| match all.last_mut() {
        Some((owner, paths)) if *owner == session => paths.push(path.to_owned()),
        _ => all.push((session, vec![path.to_owned()])),
    });
    all
}

/// Converts a past or future monotonic time to wall-clock time.
pub(crate) fn wall_time(clock: &Clock, at: Now) -> WallTime {
    let millis = |now: Now| i64::try_from(now.millis()).unwrap_or(i64::MAX);
    let offset = millis(at).saturating_sub(millis(clock.now()));
    WallTime::from_millis(Clock::wall().millis().saturating_add(offset))
}

/// Returns the first multiple of `interval` that is strictly after `at`. ZooKeeper's `ExpiryQueue` rounds in
/// the same way.
fn next_multiple(at: Now, interval: Duration) -> Now {
    let interval = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
    Now::new(Duration::from_millis((at.millis() / interval).saturating_add(1).saturating_mul(interval)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_time_rounds_up_to_next_multiple_of_interval() {
        let at = |ms| Now::new(Duration::from_millis(ms));
        for (from, to) in [(0, 500), (499, 500), (500, 1000), (1001, 1500)] {
            assert_eq!(next_multiple(at(from), Duration::from_millis(500)), at(to));
        }
        assert_eq!(next_multiple(at(7), Duration::ZERO), at(8));
    }
}
