//! The `survey` admin command, which reports this server's last zxid and the current leader. A member without
//! a leader responds too, so that `zabra ensemble recover` can compare the surviving servers without copying
//! their data.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use zabra_admin_api::Role as ServingRole;
use zabra_types::Zxid;
use zabra_zab::Role;

use super::json::{Fields, fields};
use super::request::Parameters;
use crate::disk::lookup::{self, Lookup};
use crate::operator::observe;
use crate::state::Core;
use crate::state::conns::Endpoints;
use crate::{options, quorum};

/// Each transaction that the parameter `history` names costs a scan of one log file.
const TIMES_MAX: usize = 2;

pub(super) fn report(core: &Core, parameters: &Parameters) -> Fields {
    let ensemble = core.ensemble.as_ref();
    let state = match observe::role(core) {
        ServingRole::ReadOnly => ServingRole::Looking,
        role => role,
    };
    let last = core.flushed_zxid();
    // Reading the log is slow, and the time matters only when there is no leader.
    let last_write = match (state == ServingRole::Looking).then(|| lookup::in_log(core, last, last)) {
        Some(Ok(Lookup::Found(header))) => Some(header.time.millis()),
        _ => None,
    };
    let after = parameters.get("after").and_then(|text| text.parse().ok()).map(Zxid::from_raw);
    let next_write = after.and_then(|zxid| lookup::successor(core, zxid)).map(|header| header.time.millis());
    let (accepted, current) = {
        let serving_state = core.serving_state.lock();
        let peer = serving_state.member.as_ref().map(|member| &member.peer);
        peer.map(|peer| (peer.accepted_epoch().get(), peer.current_epoch().get())).unzip()
    };
    let members = ensemble.map(|ensemble| ensemble.members());
    let leader_id = ensemble.and_then(|ensemble| match ensemble.role() {
        Role::Leading(_) => Some(ensemble.id()),
        Role::Following { leader, .. } | Role::Observing { leader, .. } => Some(leader),
        Role::Looking | Role::PreparingToLead | Role::Synchronizing(_) => None,
    });
    let leader = members.as_ref().zip(leader_id).and_then(|(members, id)| members.servers.get(&id));
    let nodes = core.db.tree.read().node_count();
    let namespaces = core.db.tree.read().namespaces().len();
    let storage = &core.config.storage;
    let fields = json!({
        "server_id": ensemble.map(|ensemble| ensemble.id().get()),
        "state": state.word(),
        "last_zxid": last.raw(),
        "last_write_ms": last_write,
        "next_write_ms": next_write,
        "accepted_epoch": accepted,
        "current_epoch": current,
        "node_count": nodes,
        "namespace_count": namespaces,
        "members": members.as_ref().map(ToString::to_string),
        "extended_types": core.config.tree.extended_types,
        "request_len_max": core.rules.limits.frame_len_max,
        "field_len_max": core.rules.limits.field_len_max,
        "has_oracle": core.config.quorum.oracle.is_some(),
        "archive": core.feed.as_ref().map(|feed| feed.status()),
        "archive_id": core.feed.as_ref().and_then(|feed| feed.archive_id()),
        "records_backups": true,
        "has_namespaces": true,
        "leader_id": leader_id.map(|id| id.get()),
        "leader_host": leader.and_then(|leader| leader.addresses.first()).map(|address| address.host.to_string()),
        "leader_client_port": leader.and_then(|leader| leader.client.as_ref()).map(|client| client.port),
        "data_dir": storage.data_dir.display().to_string(),
        "data_log_dir": storage.data_log_dir.display().to_string(),
    });
    let fields = fields.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), value.clone()));
    let history = parameters.get("history").map_or_default(|zxids| history(core, zxids));
    fields.chain(history).chain(whereabouts(&core.endpoints)).collect()
}

/// Returns a member's lineage, and the times of those of the comma-separated `zxids` that the log still has.
fn history(core: &Core, zxids: &str) -> Fields {
    let time_of = |zxid: i64| match lookup::in_log(core, Zxid::from_raw(zxid), core.flushed_zxid()) {
        Ok(Lookup::Found(header)) => Some((zxid, header.time.millis())),
        _ => None,
    };
    let zxids = zxids.split(',').take(TIMES_MAX).filter_map(|text| text.parse().ok());
    let times: BTreeMap<_, _> = zxids.filter_map(time_of).collect();
    let lineage = quorum::history_status(core).map(|status| STANDARD.encode(status.lineage.to_bytes()));
    fields([("lineage", lineage.into()), ("txn_times_ms", json!(times))])
}

/// Returns response fields that describe this server's admin port. A tool that is connected to a client port
/// uses them to find the admin port.
pub(super) fn whereabouts(endpoints: &Endpoints) -> Fields {
    fields([
        ("admin_port", endpoints.admin_address.get().map(|address| address.port()).into()),
        ("admin_on_loopback", endpoints.is_admin_on_loopback().into()),
        ("instance", format!("{:016x}", endpoints.instance.get_or_init(options::random)).into()),
        // Without this field, `zabra restore` of release 0.1.5 refuses a source with later zxids.
        ("restores_any_zxid", true.into()),
    ])
}
