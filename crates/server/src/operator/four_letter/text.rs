//! The responses to four-letter words, formatted exactly like ZooKeeper's.

use std::fmt::{Display, Write};
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use zabra_admin_api::Severity;
use zabra_node::{Use, WatchOrder};
use zabra_system::{environment, version};
use zabra_tree::Namespaces;
use zabra_types::{Identity, SessionId};

use super::FourLetterWord;
use crate::operator::authority::{ListPaths, Permit};
use crate::operator::inspect::public_problems;
use crate::operator::observe::clients::{ClientView, clients};
use crate::operator::observe::metrics::{self, FlatValue};
use crate::operator::observe::sessions::{self, GlobalSessions, TrackedSessions};
use crate::operator::observe::{self, NOT_SERVING, date, escape, sizes, watches};
use crate::state::Core;
use crate::state::database::Database;
use crate::stats::Span;

/// The caller of a word that names znodes. A whitelist can open such a word to everybody, but opens no namespace.
pub(super) struct Audience {
    pub(super) permit: Permit<ListPaths>,
    pub(super) namespaces: Namespaces,
    pub(super) identities: Vec<Identity>,
}

impl Audience {
    fn may_see(&self, core: &Core, path: &str) -> bool {
        core.rules.visitor(&self.namespaces, &self.identities).may(path, Use::Read)
    }
}

/// Builds the response to a whitelisted four-letter word. `rest` is the input that followed the word. `audience` is
/// called for a word that names znodes.
pub(super) fn response(
    core: &Core,
    word: FourLetterWord,
    rest: &[u8],
    audience: impl FnOnce() -> Result<Audience, String>,
) -> String {
    let mut out = Text::default();
    let list_paths = |list: fn(&Core, &Audience, &mut Text), out: &mut Text| match audience() {
        Ok(audience) => list(core, &audience, out),
        Err(refusal) => out.put(refusal),
    };
    match word {
        FourLetterWord::Ruok => out.put("imok"),
        FourLetterWord::Gtmk => out.put(core.trace_mask.load(Relaxed)),
        FourLetterWord::Stmk => set_trace_mask(&core.trace_mask, rest, &mut out),
        FourLetterWord::Envi => environment(&mut out),
        // Close without a response.
        FourLetterWord::TelnetClose => {}
        FourLetterWord::Isro if !core.lifecycle.accepts_clients() => out.put("null"),
        FourLetterWord::Isro => out.put(if core.lifecycle.is_read_only() { "ro" } else { "rw" }),
        FourLetterWord::Hash if !core.lifecycle.is_running() => out.put(NOT_SERVING),
        _ if !core.lifecycle.is_running() => {
            out.line(NOT_SERVING);
            if core.integrity().is_some_and(|status| status.is_quarantined) {
                out.line("Quarantined: this server's data is damaged or differs from the quorum's");
            }
        }
        // Readiness probes and load balancers use these words. The others still help to find the cause.
        FourLetterWord::Srvr | FourLetterWord::Stat if !core.lifecycle.accepts_clients() => {
            out.line(NOT_SERVING);
            if let Some(trouble) = core.trouble() {
                out.line(format_args!("This server sends its clients to other members, because {trouble}"));
            }
        }
        FourLetterWord::Hash => digests(&core.db, &mut out),
        FourLetterWord::Conf => configuration(core, &mut out),
        FourLetterWord::Cons => {
            for client in clients(&core.conns) {
                full_connection(&client, &mut out);
            }
            out.line("");
        }
        FourLetterWord::Crst => {
            observe::reset_connections(&core.conns);
            out.line("Connection stats reset.");
        }
        FourLetterWord::Srst => {
            observe::reset_statistics(&core.config, &core.stats);
            out.line("Server stats reset.");
        }
        FourLetterWord::Dirs => {
            let sizes = sizes::directories(&core.storage);
            out.line(format_args!("datadir_size: {}", sizes.data_size));
            out.line(format_args!("logdir_size: {}", sizes.log_size));
        }
        FourLetterWord::Dump => list_paths(dump, &mut out),
        FourLetterWord::Srvr => state(core, false, &mut out),
        FourLetterWord::Stat => state(core, true, &mut out),
        FourLetterWord::Wchs => {
            let summary = watches::summary(&core.db);
            out.line(format_args!(
                "{} connections watching {} paths\nTotal watches:{}",
                summary.connections, summary.paths, summary.watches
            ));
        }
        FourLetterWord::Wchc => list_paths(watches_by_session, &mut out),
        FourLetterWord::Wchp => list_paths(watches_by_path, &mut out),
        FourLetterWord::Mntr => monitor(core, &mut out),
    }
    // Only `srvr+` gets these lines, because programs parse the response to `srvr`.
    if word == FourLetterWord::Srvr && rest.starts_with(b"+") {
        if let Some(ensemble) = &core.ensemble {
            out.line(format_args!("Server id: {}", ensemble.id()));
            let members = ensemble.members();
            let voters: Vec<_> = members.voters().map(|voter| voter.to_string()).collect();
            out.line(format_args!("Voters: {}", voters.join(" ")));
            if !members.groups.is_empty() {
                out.line(format_args!("Voter groups: {}", members.groups.len()));
            }
        }
        out.line(format_args!("Archive: {}", if core.feed.is_some() { "on" } else { "off" }));
        let problems = public_problems(core);
        let errors = problems.iter().filter(|(severity, _)| *severity == Severity::Error).count();
        out.line(format_args!("Errors: {errors}"));
        for (_, problem) in problems {
            out.line(format_args!("Problem: {problem}"));
        }
    }
    out.0
}

/// The only supported election algorithm.
const ELECTION_ALGORITHM: i32 = 3;

/// A buffer in which the text response to a four-letter word is built.
#[derive(Debug, Default)]
struct Text(String);

impl Text {
    fn put(&mut self, what: impl Display) {
        // Writing to a string does not fail.
        let _ = write!(self.0, "{what}");
    }

    fn line(&mut self, what: impl Display) {
        self.put(what);
        self.0.push('\n');
    }

    fn pair(&mut self, key: &str, value: impl Display) {
        self.line(format_args!("{key}={value}"));
    }
}

fn set_trace_mask(trace_mask: &AtomicI64, rest: &[u8], out: &mut Text) {
    let Some(&mask) = rest.first_chunk::<8>() else { return };
    let mask = i64::from_be_bytes(mask);
    trace_mask.store(mask, Relaxed);
    out.put(mask);
}

fn environment(out: &mut Text) {
    out.line("Environment:");
    for (key, value) in environment::list() {
        out.pair(key, value);
    }
}

fn configuration(core: &Core, out: &mut Text) {
    let view = observe::configuration::read(core);
    let sizes = sizes::directories(&core.storage);
    out.pair("clientPort", view.client_port);
    out.pair("secureClientPort", view.secure_client_port);
    out.pair("dataDir", sizes.data.display());
    out.pair("dataDirSize", sizes.data_size);
    out.pair("dataLogDir", sizes.log.display());
    out.pair("dataLogSize", sizes.log_size);
    out.pair("tickTime", view.tick_ms);
    out.pair("maxClientCnxns", view.max_client_cnxns);
    out.pair("minSessionTimeout", view.min_session_timeout_ms);
    out.pair("maxSessionTimeout", view.max_session_timeout_ms);
    out.pair("clientPortListenBacklog", view.listen_backlog);
    out.pair("serverId", view.server_id);
    if let Some(member) = observe::configuration::read_member(&core.config, core.ensemble.as_ref()) {
        out.pair("initLimit", member.init_limit);
        out.pair("syncLimit", member.sync_limit);
        out.pair("electionAlg", ELECTION_ALGORITHM);
        out.pair("electionPort", member.election_ports);
        out.pair("quorumPort", member.quorum_ports);
        out.pair("peerType", i32::from(member.is_observer));
        out.line("membership: ");
        out.put(&member.membership);
    }
}

fn digests(db: &Database, out: &mut Text) {
    for record in db.tree.read().digest_history() {
        // Print the digest as a signed number, as ZooKeeper does, because Java has no unsigned integers.
        out.line(format_args!("{:x}: {}", record.zxid.raw(), record.digest.cast_signed()));
    }
}

fn brief_connection(client: &ClientView, out: &mut Text) {
    let stats = &client.stats;
    out.put(format_args!(
        " /{}[{:x}](queued={},recved={},sent={}",
        client.remote, client.interest_ops, client.outstanding, stats.received, stats.sent
    ));
}

fn full_connection(client: &ClientView, out: &mut Text) {
    brief_connection(client, out);
    let stats = &client.stats;
    if client.session != SessionId::NONE {
        out.put(format_args!(
            ",sid={},lop={},est={},to={}",
            client.session, stats.last_op, stats.established_ms, client.timeout_ms
        ));
        if stats.last_cxid >= 0 {
            out.put(format_args!(",lcxid=0x{:x}", stats.last_cxid));
        }
        out.put(format_args!(
            ",lzxid=0x{:x},lresp={},llat={},minlat={},avglat={},maxlat={}",
            stats.last_zxid,
            stats.last_response.millis(),
            stats.last_latency_ms,
            client.min_latency_ms(),
            client.avg_latency_ms(),
            stats.max_latency_ms,
        ));
    }
    out.line(")");
}

fn state(core: &Core, with_clients: bool, out: &mut Text) {
    out.line(format_args!("Zookeeper version: {}", version::full()));
    if core.lifecycle.is_read_only() {
        out.line("READ-ONLY mode; serving only read-only clients");
    }
    if with_clients {
        out.line("Clients:");
        for client in clients(&core.conns) {
            brief_connection(&client, out);
            out.line(")");
        }
        out.line("");
    }
    let stats = &core.stats;
    let latency = stats.request_latency.read();
    let (zxid, nodes) = {
        let tree = core.db.tree.read();
        (core.db.reported_zxid(&tree), tree.node_count())
    };
    out.line(format_args!(
        "Latency min/avg/max: {}/{}/{}",
        latency.min,
        metrics::java_double(latency.average()),
        latency.max
    ));
    out.line(format_args!("Received: {}", stats.packets_received.get()));
    out.line(format_args!("Sent: {}", stats.packets_sent.get()));
    out.line(format_args!("Connections: {}", core.conns.len()));
    out.line(format_args!("Outstanding: {}", stats.outstanding.load(Relaxed)));
    out.line(format_args!("Zxid: {zxid}"));
    let mode = observe::mode(core);
    out.line(format_args!("Mode: {mode}"));
    out.line(format_args!("Node count: {nodes}"));
    if mode == "leader" {
        let sizes = stats.proposal_sizes.read();
        out.line(format_args!("Proposal sizes last/min/max: {}/{}/{}", sizes.last, sizes.min, sizes.max));
    }
}

fn dump(core: &Core, audience: &Audience, out: &mut Text) {
    let expiry = |at| date::java(sessions::wall_time(&core.clock, at));
    let sets = |out: &mut Text, by_expiry: sessions::Expiry| {
        let count: usize = by_expiry.values().map(Vec::len).sum();
        out.line(format_args!("Session Sets ({})/({count}):", by_expiry.len()));
        for (at, sessions) in by_expiry {
            out.line(format_args!("{} expire at {}:", sessions.len(), expiry(at)));
            for session in sessions {
                out.line(format_args!("\t{session}"));
            }
        }
    };
    let TrackedSessions { local, global } = sessions::tracked(core);
    let has_local = local.is_some();
    out.line("SessionTracker dump:");
    if let Some(local) = local {
        out.put("Local ");
        sets(out, local);
    }
    match global {
        GlobalSessions::WithExpiry(by_expiry) => {
            out.put(if has_local { "Global " } else { "" });
            sets(out, by_expiry);
        }
        GlobalSessions::WithTimeouts(sessions) => {
            out.line(format_args!("Global Sessions({}):", sessions.len()));
            for (session, timeout_ms) in sessions {
                out.line(format_args!("{session}\t{timeout_ms}ms"));
            }
        }
    }
    let mut ephemerals = sessions::ephemerals(&core.db, &audience.permit);
    ephemerals.retain_mut(|(_, paths)| {
        paths.retain(|path| audience.may_see(core, path));
        !paths.is_empty()
    });
    out.line("ephemeral nodes dump:");
    out.line(format_args!("Sessions with Ephemerals ({}):", ephemerals.len()));
    for (session, paths) in ephemerals {
        out.line(format_args!("{session}:"));
        for path in paths {
            out.line(format_args!("\t{}", escape::line(&path)));
        }
    }
    let connections = sessions::connections_by_expiry(&core.config, &core.conns);
    let count: usize = connections.values().map(Vec::len).sum();
    out.line("Connections dump:");
    out.line(format_args!("Connections Sets ({})/({count}):", connections.len()));
    for (at, connections) in connections {
        out.line(format_args!("{} expire at {}:", connections.len(), expiry(at)));
        for (remote, session) in connections {
            out.line(format_args!("\tip: /{remote} sessionId: {session}"));
        }
    }
}

fn watches_by_session(core: &Core, audience: &Audience, out: &mut Text) {
    let is_shown = |path: &str| audience.may_see(core, path);
    watches::list(&core.db, &core.conns, WatchOrder::ByConn, &audience.permit, is_shown, |watch| {
        if watch.starts_group {
            out.line(watch.session);
        }
        out.line(format_args!("\t{}", escape::line(watch.path)));
    });
    out.line("");
}

fn watches_by_path(core: &Core, audience: &Audience, out: &mut Text) {
    let is_shown = |path: &str| audience.may_see(core, path);
    watches::list(&core.db, &core.conns, WatchOrder::ByPath, &audience.permit, is_shown, |watch| {
        if watch.starts_group {
            out.line(escape::line(watch.path));
        }
        out.line(format_args!("\t{}", watch.session));
    });
    out.line("");
}

fn monitor(core: &Core, out: &mut Text) {
    let mut line =
        |key: &str, value: &dyn Display| out.line(format_args!("zk_{}\t{value}", escape::metric_name(key)));
    line("version", &version::full());
    line("server_state", &observe::mode(core));
    if let Some(state) = observe::ensemble::peer_state(core.ensemble.as_ref()) {
        line("peer_state", &state);
    }
    if let Some(master) = observe::ensemble::observer_master(core) {
        line("observer_master_id", &master);
    }
    for metric in metrics::read(core, Span::All) {
        metrics::flatten(&metric, |key, value| match value {
            FlatValue::Integer(value) => line(&key, &value),
            FlatValue::Real(value) => line(&key, &metrics::java_double(value)),
        });
    }
}
