//! The admin command table, and the commands that report state or reset statistics.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Map, Value, json};
use zabra_admin_api::peers::NamespaceVerb;
use zabra_net::sasl::JaasFile;
use zabra_node::WatchOrder;
use zabra_storage::list_snapshots;
use zabra_system::{environment, version};
use zabra_tls::CertificateRole;
use zabra_types::SessionId;

use super::clients::ClientCommand;
use super::json::{Fields, fields};
use super::request::Parameters;
use super::{lineage, members, survey};
use crate::disk::backup::BackupScope;
use crate::operator::authority::{ListPaths, Permit};
use crate::operator::observe::clients::{ClientView, clients};
use crate::operator::observe::metrics::{self, FlatValue};
use crate::operator::observe::sessions::{self, GlobalSessions, TrackedSessions};
use crate::operator::observe::{self, configuration, sizes, watches};
use crate::state::Core;
use crate::state::conns::{ClientPortKind, Connections};
use crate::state::storage::Storage;
use crate::stats::{SizesReading, Span};

/// An admin command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Command {
    /// The primary name, followed by its aliases.
    pub(super) names: &'static [&'static str],
    /// Whether the command is rejected while the server is not serving clients.
    pub(super) needs_serving: bool,
    pub(super) action: Action,
}

impl Command {
    /// Returns whether the command is slow: it lists clients, watches or ephemeral znodes, or reads the log.
    pub(super) fn is_listing(&self) -> bool {
        ["connections", "dump", "lineage", "stats", "survey", "watches", "watches_by_path"]
            .contains(&self.names[0])
    }
}

/// The action that a command performs, by the right that it needs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Runs a function that returns the JSON fields of the response, for any caller. The function reports a failure by
    /// including an `error` field, which replaces the default `"error": null`.
    Report(fn(&Core, &Parameters) -> Fields),
    /// Like `Report`, for the metrics, whose selection depends on the caller's address.
    Metrics(fn(&Core, IpAddr) -> Fields),
    /// Like `Report`, for a response that names znodes.
    ListPaths(fn(&Core, &Permit<ListPaths>) -> Fields),
    Download(DownloadCommand),
    Operate(OperateCommand),
    Restore(RestoreCommand),
    /// Changes a namespace, or lists them all if there is no verb.
    Namespaces(Option<NamespaceVerb>),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum DownloadCommand {
    /// Sends a fuzzy snapshot, followed by the transactions needed to bring it to a consistent state.
    Backup(BackupScope),
    /// Takes a snapshot.
    Snapshot,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum OperateCommand {
    /// Reloads the configuration file.
    Reload,
    /// Closes a share of the client connections.
    Shed,
    /// Acts on clients or the leader.
    Clients(ClientCommand),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum RestoreCommand {
    /// Replaces the database with the snapshot in the request.
    Upload,
    /// Gives up this member's history.
    AbandonHistory,
    /// Continues with the data that is left.
    AcceptLoss,
}

const fn listing_paths(
    names: &'static [&'static str],
    run: fn(&Core, &Permit<ListPaths>) -> Fields,
) -> Command {
    Command { names, needs_serving: true, action: Action::ListPaths(run) }
}

const fn while_serving(names: &'static [&'static str], run: fn(&Core, &Parameters) -> Fields) -> Command {
    Command { names, needs_serving: true, action: Action::Report(run) }
}

const fn on_clients(names: &'static [&'static str], command: ClientCommand) -> Command {
    let needs_serving = matches!(command, ClientCommand::CloseSession);
    Command { names, needs_serving, action: Action::Operate(OperateCommand::Clients(command)) }
}

/// These commands also work on a leader that serves no clients (`leaderServes=no`).
const fn on_namespaces(names: &'static [&'static str], verb: Option<NamespaceVerb>) -> Command {
    Command { names, needs_serving: false, action: Action::Namespaces(verb) }
}

const fn always(names: &'static [&'static str], run: fn(&Core, &Parameters) -> Fields) -> Command {
    Command { names, needs_serving: false, action: Action::Report(run) }
}

/// The admin commands that are hidden from the list of commands. They are meant for Zabra's own tools and do
/// not exist in ZooKeeper.
pub(super) const UNLISTED: [&str; 7] =
    ["abandon_history", "accept_loss", "backup", "backup_conflicting", "lineage", "reload", "survey"];

/// The name of the `certificates` command, which ZooKeeper does not have. The command list shows it only if a
/// port uses TLS.
pub(super) const CERTIFICATES: &str = "certificates";

/// All commands, sorted by primary name.
pub(super) static COMMANDS: &[Command] = &[
    Command {
        names: &["abandon_history"],
        needs_serving: false,
        action: Action::Restore(RestoreCommand::AbandonHistory),
    },
    Command {
        names: &["accept_loss"],
        needs_serving: false,
        action: Action::Restore(RestoreCommand::AcceptLoss),
    },
    Command {
        names: &["backup"],
        needs_serving: false,
        action: Action::Download(DownloadCommand::Backup(BackupScope::Committed)),
    },
    Command {
        names: &["backup_conflicting"],
        needs_serving: false,
        action: Action::Download(DownloadCommand::Backup(BackupScope::Conflicting)),
    },
    always(&[CERTIFICATES], certificates),
    on_clients(&["close_session"], ClientCommand::CloseSession),
    while_serving(&["configuration", "conf", "config"], configuration),
    while_serving(&["connection_stat_reset", "crst"], |core, _| {
        observe::reset_connections(&core.conns);
        Fields::new()
    }),
    while_serving(&["connections", "cons"], |core, _| {
        fields([
            ("connections", connections(&core.conns, ClientPortKind::Plain, full)),
            ("secure_connections", connections(&core.conns, ClientPortKind::Secure, full)),
        ])
    }),
    on_namespaces(&["create_namespace"], Some(NamespaceVerb::Create)),
    on_namespaces(&["delete_namespace"], Some(NamespaceVerb::Delete)),
    while_serving(&["dirs"], |core, _| {
        let sizes = sizes::directories(&core.storage);
        fields([("datadir_size", sizes.data_size.into()), ("logdir_size", sizes.log_size.into())])
    }),
    listing_paths(&["dump"], dump),
    always(&["environment", "env", "envi"], |_, _| {
        environment::list().into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
    }),
    always(&["get_trace_mask", "gtmk"], |core, _| {
        fields([("tracemask", core.trace_mask.load(Relaxed).into())])
    }),
    while_serving(&["hash"], digests),
    while_serving(&["initial_configuration", "icfg"], |core, _| {
        fields([("initial_configuration", configuration::initial(&core.config).into())])
    }),
    while_serving(&["is_read_only", "isro"], |core, _| {
        fields([("read_only", core.lifecycle.is_read_only().into())])
    }),
    while_serving(&["last_snapshot", "lsnp"], last_snapshot),
    while_serving(&["leader", "lead"], members::leader),
    on_clients(&["limits"], ClientCommand::ListLimits),
    always(&["lineage"], lineage::report),
    Command { names: &["monitor", "mntr"], needs_serving: false, action: Action::Metrics(monitor) },
    on_namespaces(&["namespaces"], None),
    while_serving(&["observer_connection_stat_reset", "orst"], |_, _| Fields::new()),
    while_serving(&["observers", "obsr"], members::observers),
    Command { names: &["reload"], needs_serving: false, action: Action::Operate(OperateCommand::Reload) },
    on_clients(&["remove_limit"], ClientCommand::RemoveLimit),
    Command {
        names: &["restore", "rest"],
        needs_serving: true,
        action: Action::Restore(RestoreCommand::Upload),
    },
    while_serving(&["ruok"], |_, _| Fields::new()),
    while_serving(&["server_stats", "srvr"], |core, _| server_stats(core)),
    on_clients(&["set_limit"], ClientCommand::SetLimit),
    on_namespaces(&["set_namespace"], Some(NamespaceVerb::Set)),
    always(&["set_trace_mask", "stmk"], set_trace_mask),
    Command {
        names: &["shed_connections", "shed"],
        needs_serving: true,
        action: Action::Operate(OperateCommand::Shed),
    },
    Command {
        names: &["snapshot", "snap"],
        needs_serving: true,
        action: Action::Download(DownloadCommand::Snapshot),
    },
    while_serving(&["stat_reset", "srst"], |core, _| {
        observe::reset_statistics(&core.config, &core.stats);
        Fields::new()
    }),
    while_serving(&["stats", "stat"], |core, _| {
        let mut fields = server_stats(core);
        fields.insert("connections".to_owned(), connections(&core.conns, ClientPortKind::Plain, brief));
        fields
            .insert("secure_connections".to_owned(), connections(&core.conns, ClientPortKind::Secure, brief));
        fields
    }),
    always(&["survey"], survey::report),
    always(&["system_properties", "sysp"], system_properties),
    on_clients(&["transfer_leader"], ClientCommand::TransferLeader),
    while_serving(&["voting_view"], members::voting_view),
    while_serving(&["watch_summary", "wchs"], |core, _| {
        let summary = watches::summary(&core.db);
        fields([
            ("num_connections", summary.connections.into()),
            ("num_paths", summary.paths.into()),
            ("num_total_watches", summary.watches.into()),
        ])
    }),
    listing_paths(&["watches", "wchc"], |core, permit| {
        fields([("session_id_to_watched_paths", grouped_watches(core, WatchOrder::ByConn, permit))])
    }),
    listing_paths(&["watches_by_path", "wchp"], |core, permit| {
        fields([("path_to_session_ids", grouped_watches(core, WatchOrder::ByPath, permit))])
    }),
    always(&["zabstate"], members::zab_state),
];

/// Returns the command with this primary name or alias.
pub(super) fn find(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.names.contains(&name))
}

fn certificates(core: &Core, _: &Parameters) -> Fields {
    let mut shown = Vec::new();
    for port in core.security.ports.secured() {
        shown.extend(port.tls.certificates().iter().map(|certificate| {
            let expiry = certificate.not_after.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            json!({
                "port": port.name,
                "store": if certificate.role == CertificateRole::Own { "keyStore" } else { "trustStore" },
                "subject": certificate.subject,
                "issuer": certificate.issuer,
                "hosts": certificate.hosts,
                "expires": certificate.expires,
                "expiry_timestamp": expiry.as_secs(),
            })
        }));
    }
    fields([("certificates", shown.into())])
}

fn configuration(core: &Core, _: &Parameters) -> Fields {
    let view = configuration::read(core);
    let sizes = sizes::directories(&core.storage);
    fields([
        ("client_port", view.client_port.into()),
        ("data_dir", sizes.data.display().to_string().into()),
        ("data_log_dir", sizes.log.display().to_string().into()),
        ("tick_time", view.tick_ms.into()),
        ("max_client_cnxns", view.max_client_cnxns.into()),
        ("min_session_timeout", view.min_session_timeout_ms.into()),
        ("max_session_timeout", view.max_session_timeout_ms.into()),
        ("server_id", view.server_id.into()),
        ("client_port_listen_backlog", view.listen_backlog.into()),
    ])
}

fn connections(conns: &Connections, port: ClientPortKind, show: fn(&ClientView) -> Fields) -> Value {
    let clients = clients(conns);
    let of_port = clients.iter().filter(|client| client.port == port);
    of_port.map(|client| Value::Object(show(client))).collect()
}

fn brief(client: &ClientView) -> Fields {
    fields([
        ("remote_socket_address", client.remote.to_string().into()),
        ("interest_ops", client.interest_ops.into()),
        ("outstanding_requests", client.outstanding.into()),
        ("packets_received", client.stats.received.into()),
        ("packets_sent", client.stats.sent.into()),
    ])
}

fn full(client: &ClientView) -> Fields {
    let stats = &client.stats;
    let mut shown = brief(client);
    shown.extend(fields([
        ("session_id", client.session.raw().into()),
        ("last_operation", stats.last_op.into()),
        ("established", stats.established_ms.into()),
        ("session_timeout", client.timeout_ms.into()),
        ("last_cxid", stats.last_cxid.into()),
        ("last_zxid", stats.last_zxid.into()),
        ("last_response_time", stats.last_response.millis().into()),
        ("last_latency", stats.last_latency_ms.into()),
        ("min_latency", client.min_latency_ms().into()),
        ("avg_latency", client.avg_latency_ms().into()),
        ("max_latency", stats.max_latency_ms.into()),
    ]));
    shown
}

fn dump(core: &Core, permit: &Permit<ListPaths>) -> Fields {
    let ids = |sessions: Vec<SessionId>| sessions.into_iter().map(|session| session.raw()).collect::<Value>();
    let TrackedSessions { local, global } = sessions::tracked(core);
    // As in ZooKeeper, global sessions replace local sessions with the same expiry time, and a learner does
    // not list its local sessions.
    let by_expiry = match global {
        GlobalSessions::WithExpiry(by_expiry) => local.into_iter().flatten().chain(by_expiry).collect(),
        GlobalSessions::WithTimeouts(_) => sessions::Expiry::new(),
    };
    let by_expiry: Map<_, _> =
        by_expiry.into_iter().map(|(at, sessions)| (at.millis().to_string(), ids(sessions))).collect();
    let ephemerals: Map<_, _> = sessions::ephemerals(&core.db, permit)
        .into_iter()
        .map(|(session, paths)| (session.raw().to_string(), paths.into()))
        .collect();
    fields([
        ("expiry_time_to_session_ids", by_expiry.into()),
        ("session_id_to_ephemeral_paths", ephemerals.into()),
    ])
}

fn digests(core: &Core, _: &Parameters) -> Fields {
    let tree = core.db.tree.read();
    let digests: Value = tree
        .digest_history()
        .map(|record| {
            json!({
                "zxid": record.zxid.raw(),
                // Report the digest as a signed number, as ZooKeeper does, because Java has no unsigned
                // integers.
                "digest": record.digest.cast_signed(),
                "digest_version": zabra_proto::TxnDigest::VERSION,
            })
        })
        .collect();
    fields([("digests", digests)])
}

fn last_snapshot(core: &Core, _: &Parameters) -> Fields {
    let (zxid, timestamp) = match newest_snapshot(&core.storage) {
        Some((zxid, timestamp)) => (format!("{zxid:x}"), timestamp),
        None => ("-1".to_owned(), -1),
    };
    fields([("zxid", zxid.into()), ("timestamp", timestamp.into())])
}

/// Returns the zxid of the newest snapshot and the time it was written, in seconds since the Unix epoch.
fn newest_snapshot(storage: &Storage) -> Option<(i64, i64)> {
    if let Some((info, written_ms)) = storage.last_snapshot.get() {
        return Some((info.zxid.raw(), written_ms / 1000));
    }
    let dirs = &storage.dirs;
    let newest =
        list_snapshots(&*storage.disk, &dirs.snapshots).ok()?.into_iter().max_by_key(|file| file.zxid)?;
    let written = std::fs::metadata(&newest.path).and_then(|metadata| metadata.modified()).ok()?;
    let since_1970 = written.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some((newest.zxid.raw(), i64::try_from(since_1970.as_secs()).ok()?))
}

fn monitor(core: &Core, source: IpAddr) -> Fields {
    let mut shown =
        fields([("version", version::full().into()), ("server_state", observe::mode(core).into())]);
    if let Some(state) = observe::ensemble::peer_state(core.ensemble.as_ref()) {
        shown.insert("peer_state".to_owned(), state.into());
    }
    if let Some(master) = observe::ensemble::observer_master(core) {
        shown.insert("observer_master_id".to_owned(), master.get().into());
    }
    for metric in metrics::read_public(core, Span::All, source) {
        metrics::flatten(&metric, |key, value| {
            let value = match value {
                FlatValue::Integer(value) => value.into(),
                FlatValue::Real(value) => value.into(),
            };
            shown.insert(key, value);
        });
    }
    shown
}

fn server_stats(core: &Core) -> Fields {
    let stats = &core.stats;
    let latency = stats.request_latency.read();
    let sizes = sizes::directories(&core.storage);
    let (zxid, nodes) = {
        let tree = core.db.tree.read();
        (core.db.reported_zxid(&tree).raw(), tree.node_count())
    };
    let mode = observe::mode(core);
    let sizes_of = |sizes: SizesReading| {
        json!({
            "last_buffer_size": sizes.last,
            "min_buffer_size": sizes.min,
            "max_buffer_size": sizes.max,
        })
    };
    let responses = sizes_of(stats.reply_sizes.read());
    let server_stats = fields([
        ("packets_sent", stats.packets_sent.get().into()),
        ("packets_received", stats.packets_received.get().into()),
        ("fsync_threshold_exceed_count", stats.fsync_threshold_exceed_count.get().into()),
        ("client_response_stats", responses.clone()),
        ("data_dir_size", sizes.data_size.into()),
        ("log_dir_size", sizes.log_size.into()),
        ("provider_null", false.into()),
        ("last_processed_zxid", zxid.into()),
        ("outstanding_requests", stats.outstanding.load(Relaxed).into()),
        ("server_state", mode.into()),
        ("avg_latency", latency.average().into()),
        ("max_latency", latency.max.into()),
        ("min_latency", latency.min.into()),
        ("num_alive_client_connections", core.conns.len().into()),
        ("uptime", crate::stats::millis(core.clock.uptime()).into()),
        ("auth_failed_count", stats.auth_failed_count.get().into()),
        ("non_mtlsremote_conn_count", stats.plain_remote_clients.get().into()),
        ("non_mtlslocal_conn_count", stats.plain_local_clients.get().into()),
    ]);
    let mut shown = fields([
        ("version", version::full().into()),
        ("read_only", core.lifecycle.is_read_only().into()),
        ("server_stats", server_stats.into()),
        ("client_response", responses),
        ("node_count", nodes.into()),
    ]);
    if mode == "leader" {
        shown.insert("proposal_stats".to_owned(), sizes_of(stats.proposal_sizes.read()));
    }
    shown
}

fn set_trace_mask(core: &Core, parameters: &Parameters) -> Fields {
    const MISSING_MASK: &str = "setTraceMask requires long traceMask argument";
    let Some(text) = parameters.get("traceMask") else { return fields([("error", MISSING_MASK.into())]) };
    match text.parse::<i64>() {
        Ok(mask) => {
            core.trace_mask.store(mask, Relaxed);
            fields([("tracemask", mask.into())])
        }
        Err(_) => fields([("error", format!("{MISSING_MASK}, got {text}").into())]),
    }
}

/// Returns the system properties set by flags and the configuration, plus the standard `os.*` and `user.*`
/// properties that are not JVM-specific.
fn system_properties(core: &Core, _: &Parameters) -> Fields {
    let own = environment::list().into_iter().filter(|(key, _)| {
        (key.starts_with("os.") && !key.starts_with("os.memory.")) || key.starts_with("user.")
    });
    let mut all: BTreeMap<String, String> = own.map(|(key, value)| (key.to_owned(), value)).collect();
    let mut given = core.live.config().system_properties.clone();
    if let Some(file) = JaasFile::of(&core.config) {
        file.remove_referenced(&mut given);
    }
    all.extend(given);
    all.into_iter().map(|(key, value)| (key, value.into())).collect()
}

fn grouped_watches(core: &Core, order: WatchOrder, permit: &Permit<ListPaths>) -> Value {
    let (by_path, mut groups) = (order == WatchOrder::ByPath, Vec::<(String, Vec<Value>)>::new());
    let is_shown = |_: &str| true;
    watches::list(&core.db, &core.conns, order, permit, is_shown, |watch| {
        let (session, path) = (watch.session.raw(), watch.path);
        if watch.starts_group {
            groups.push((if by_path { path.to_owned() } else { session.to_string() }, Vec::new()));
        }
        if let Some((_, members)) = groups.last_mut() {
            members.push(if by_path { session.into() } else { path.into() });
        }
    });
    groups.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_commands_are_sorted_by_name_and_have_unique_names() {
        assert!(COMMANDS.is_sorted_by_key(|command| command.names[0]));
        let mut names: Vec<_> = COMMANDS.iter().flat_map(|command| command.names).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        assert_eq!(find("mntr").map(|command| command.names[0]), Some("monitor"));
        assert!(find("Monitor").is_none());
    }
}
