//! Replaces the whole database of a running server or ensemble.

use serde_json::json;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;
use zabra_types::{Epoch, Zxid};

use super::{Report, RestoreArguments, origin};
use crate::confirm::confirm;
use crate::remote::Remote;
use crate::source::{Source, State};

/// Asks the user for confirmation, then replaces the running servers' data with the restored data. Returns
/// `None` for a dry run.
pub(super) fn restore(
    arguments: &RestoreArguments,
    remote: &Remote,
    source: &Source,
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
    if !arguments.force && !origin::is_safe_to_replace(arguments, remote, &leader, source, &state.tree) {
        let text = format!(
            "nothing was changed: {target} has no znode in common with the source, so the source may belong to another \
             ensemble. Check -s. If the source is the right one, for example to undo an earlier restore, pass --force"
        );
        return Err(Failure::new(Code::Invocation, text));
    }
    print_stderr(&format!(
        "This replaces all data of {target} (currently {} znodes, at zxid {}), and all sessions expire.",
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
