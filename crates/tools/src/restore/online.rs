//! Replaces the whole database of a running server or ensemble.

use std::collections::BTreeMap;

use serde_json::json;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;
use zabra_client::{Client, Stat};
use zabra_types::{Epoch, Members, Zxid};

use super::{Report, RestoreArguments};
use crate::confirm::confirm;
use crate::remote::Remote;
use crate::source::State;

/// The number of znodes below `/` that are compared to recognize another ensemble.
const COMPARED_MAX: usize = 1000;

/// Restores after a confirmation. Returns `None` for a dry run.
pub(super) fn restore(
    arguments: &RestoreArguments,
    remote: &Remote,
    state: State,
    known_epoch: Epoch,
) -> Result<Option<Report>, Failure> {
    let leader = remote.find_leader()?;
    let members = leader.survey.members();
    let target = match &members {
        Some(members) => format!("the ensemble of {} servers at {}", members.servers.len(), leader.name),
        None => format!("the server at {}", leader.name),
    };
    if state.tree.ttl_count() > 0 && !leader.survey.extended_types {
        let text = format!(
            "nothing was changed: the source has TTL znodes, which {target} would delete. Set extendedTypesEnabled=true on all servers"
        );
        return Err(Failure::new(Code::Invocation, text));
    }
    if !arguments.force {
        let live = remote.connect().ok().and_then(|client| remote.runtime.block_on(top_level(client)));
        if is_foreign(&state, live.as_ref(), members.as_ref()) {
            let text = format!(
                "nothing was changed: {target} holds data that does not descend from the source, so the source seems to \
                 belong to another ensemble. Check -s, or pass --force to replace the data anyway"
            );
            return Err(Failure::new(Code::Invocation, text));
        }
    }
    print_stderr(&format!(
        "This replaces all data of {target} ({} znodes at {}), and all sessions expire.",
        leader.survey.node_count,
        Zxid::from_raw(leader.survey.last_zxid)
    ));
    if arguments.dry_run {
        return Ok(None);
    }
    if !arguments.yes {
        confirm()?;
    }
    let point = state.point();
    let restored = remote.upload(&leader, state.tree, known_epoch)?;
    print_stderr(&restored.warning);
    let last_zxid = Zxid::from_raw(restored.last_zxid);
    let json = json!({
        "server": leader.name,
        "last_zxid": last_zxid.to_string(),
        "epoch": last_zxid.epoch().get(),
        "sessions_ended": restored.sessions_ended,
        "ephemerals_removed": restored.ephemerals_removed,
    });
    Ok(Some(Report { text: format!("restored {target} to {point}"), json }))
}

/// Returns the readable znodes directly below `/`, except for the system's, and closes the session.
async fn top_level(client: Client) -> Option<BTreeMap<String, Stat>> {
    let names = client.children("/").await.ok();
    let paths = names.iter().flatten().filter(|name| *name != "zookeeper").map(|name| format!("/{name}"));
    let asked: Vec<_> = paths.take(COMPARED_MAX).map(|path| (client.exists(&path).send(), path)).collect();
    let mut nodes = BTreeMap::new();
    for (answer, path) in asked {
        nodes.extend(answer.await.ok().flatten().map(|stat| (path, stat)));
    }
    // If the request fails, the session expires.
    let _ = client.close().await;
    names.map(|_| nodes)
}

/// Returns whether there is evidence that the running servers' data and `state` come from different
/// ensembles. Ensembles have no id, so the check uses the creation zxid and time of znodes, which identify
/// the history that they belong to.
fn is_foreign(state: &State, live: Option<&BTreeMap<String, Stat>>, members: Option<&Members>) -> bool {
    let has_other_members = state.members.as_ref().zip(members).is_some_and(|(old, new)| {
        !old.servers.values().any(|old| new.servers.values().any(|new| new.addresses == old.addresses))
    });
    let Some(live) = live else { return has_other_members };
    let is_shared = |(path, stat): (&String, &Stat)| {
        let old = state.tree.get(path).map(|node| node.stat());
        old.is_some_and(|old| (old.czxid, old.ctime) == (stat.czxid, stat.ctime))
    };
    // Such a znode would be in `state` if both had the same history.
    let is_older = |stat: &Stat| {
        stat.czxid <= state.tree.last_zxid().raw()
            || state.last_write.is_some_and(|time| stat.ctime < time.millis())
    };
    !live.is_empty() && !live.iter().any(is_shared) && (has_other_members || live.values().any(is_older))
}
