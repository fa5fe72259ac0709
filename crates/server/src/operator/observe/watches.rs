//! The watches, as reported to operators. As in ZooKeeper, watches set only by `getChildren` are left out.

use zabra_node::{WatchCursor, WatchOrder};
use zabra_types::SessionId;

use crate::operator::authority::{ListPaths, Permit};
use crate::state::conns::Connections;
use crate::state::database::Database;

/// The totals that `wchs` reports.
pub(crate) struct WatchSummary {
    pub(crate) connections: usize,
    pub(crate) paths: usize,
    pub(crate) watches: usize,
}

pub(crate) fn summary(db: &Database) -> WatchSummary {
    let [connections, paths] = [WatchOrder::ByConn, WatchOrder::ByPath].map(|order| {
        let mut count = 0;
        db.scan_watches(WatchCursor::one_per_group(order), |_, _| count += 1);
        count
    });
    WatchSummary { connections, paths, watches: db.watches.lock().data_watch_count() }
}

/// One watch in a listing.
pub(crate) struct ListedWatch<'a> {
    pub(crate) session: SessionId,
    pub(crate) path: &'a str,
    /// Whether this is the first watch of its session or path, depending on the order of the listing.
    pub(crate) starts_group: bool,
}

/// Visits the watches of all open connections, on the paths that `is_shown` accepts.
pub(crate) fn list(
    db: &Database,
    conns: &Connections,
    order: WatchOrder,
    _: &Permit<ListPaths>,
    is_shown: impl Fn(&str) -> bool,
    mut visit: impl FnMut(ListedWatch<'_>),
) {
    let (mut last_session, mut last_path) = (None, None::<String>);
    db.scan_watches(WatchCursor::all(order), |conn, path| {
        let Some(session) = conns.get(conn).filter(|_| is_shown(path)).map(|conn| conn.session()) else {
            return;
        };
        let starts_group = match order {
            WatchOrder::ByConn => last_session != Some(session),
            WatchOrder::ByPath => last_path.as_deref() != Some(path),
        };
        if starts_group {
            (last_session, last_path) = (Some(session), Some(path.to_owned()));
        }
        visit(ListedWatch { session, path, starts_group });
    });
}
