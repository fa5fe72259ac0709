//! Collects this server's value for each of ZooKeeper's metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

use zabra_admin_api::{ArchiveState, ArchiveStatus};
use zabra_config::MetricsProvider;
use zabra_system::{Clock, process};
use zabra_zab::{Agreement, Role};

use super::{catalog, ensemble};
use crate::operator::authority;
use crate::quorum;
use crate::state::Core;
use crate::state::admission::Limits;
use crate::state::database::Database;
use crate::stats::{
    DistributionReading, Meter, Namespace, Percentiles, ServerStats, Span, SummaryReading, millis,
};

/// A metric and its current value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Metric {
    /// The name, without the `zk_` prefix.
    pub(crate) name: &'static str,
    /// For a per-namespace metric, the namespace: the first component of a path.
    pub(crate) key: Option<String>,
    /// The current value.
    pub(crate) value: Value,
}

/// The value of a metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value {
    /// An integer gauge.
    Integer(i64),
    /// A floating-point gauge.
    Real(f64),
    /// A monotonically increasing counter.
    Counter(u64),
    /// A summary with count, sum, minimum and maximum.
    Basic(DistributionReading),
    /// A summary that also has percentiles.
    Advanced(DistributionReading),
}

/// The names of counters for ZooKeeper features that Zabra lacks. Zabra reports them as 0, because dashboards
/// expect them. ZooKeeper also reports 0 unless the feature is used.
const ABSENT_COUNTERS: &[&str] = &[
    // Counters for ZooKeeper's quorum oracle (for two-server ensembles) and for its option to bypass the
    // queue for learner requests.
    "quit_leading_due_to_disloyal_voter",
    "skip_learner_request_to_next_processor_count",
    "requests_not_forwarded_to_commit_processor",
    // ZooKeeper's dead watcher cleaner.
    "add_dead_watcher_stall_time",
    "dead_watchers_queued",
    "dead_watchers_cleared",
    // Queued requests whose connection has closed.
    "stale_requests",
    "stale_replies",
];

/// Summary metrics for ZooKeeper features that this server lacks. They are reported as 0 because dashboards
/// expect them.
const ABSENT_SUMMARIES: &[&str] = &["netty_queued_buffer_capacity"];

/// Percentile metrics for ZooKeeper features that this server lacks. They are reported as 0 because
/// dashboards expect them.
const ABSENT_DISTRIBUTIONS: &[&str] = &[
    "om_proposal_process_time_ms",
    "om_commit_process_time_ms",
    "dead_watchers_cleaner_latency",
    "jvm_pause_time_ms",
];

/// The names of counters that measure ZooKeeper internals which Zabra does not have. An ensemble member omits
/// these counters, because a value of 0 would look like a real measurement. A standalone server reports them
/// as 0, because most of them are also 0 on a standalone ZooKeeper server.
const ZOOKEEPER_INTERNAL_COUNTERS: &[&str] = &[
    // There is no response cache: encoding a response is as cheap as a lookup.
    "response_packet_cache_hits",
    "response_packet_cache_misses",
    "response_packet_get_children_cache_hits",
    "response_packet_get_children_cache_misses",
    // Changes that are prepared but not yet applied are not counted individually.
    "outstanding_changes_queued",
    "outstanding_changes_removed",
];

/// Summary metrics for ZooKeeper internals that have no equivalent here. An ensemble member omits them, and a
/// standalone server reports them as 0.
const ZOOKEEPER_INTERNAL_SUMMARIES: &[&str] = &[
    // Learner sync throttling, the learner request queue, and slow socket closes.
    "inflight_snap_count",
    "inflight_diff_count",
    "learner_request_processor_queue_size",
    "socket_closing_time",
    // ZooKeeper's `CommitProcessor`, which holds requests on an ensemble member until they are committed.
    "requests_in_session_queue",
    "pending_session_queue_size",
    "reads_after_write_in_session_queue",
    "reads_issued_from_session_queue",
    "session_queues_drained",
    "time_waiting_empty_pool_in_commit_processor_read_ms",
    "write_batch_time_in_commit_processor",
    "concurrent_request_processing_in_commit_processor",
    "read_commit_proc_req_queued",
    "write_commit_proc_req_queued",
    "commit_commit_proc_req_queued",
    "read_commit_proc_issued",
    "write_commit_proc_issued",
    "commit_process_time",
    // There is no prep queue: a request is prepared on the task that read it.
    "prep_processor_queue_size",
    // Not measured separately, because this server passes a transaction to the log as part of preparing it.
    "proposal_process_time",
];

/// Percentile metrics for ZooKeeper internals that have no equivalent here. An ensemble member omits them,
/// and a standalone server reports them as 0.
const ZOOKEEPER_INTERNAL_DISTRIBUTIONS: &[&str] = &[
    "read_commitproc_time_ms",
    "local_write_committed_time_ms",
    "server_write_committed_time_ms",
    "read_final_proc_time_ms",
    "write_final_proc_time_ms",
    "prep_processor_queue_time_ms",
];

/// Returns all metrics, with percentiles computed over `span`. Returns nothing if `NullMetricsProvider` is
/// configured.
pub(crate) fn read(core: &Core, span: Span) -> Vec<Metric> {
    if core.config.metrics.provider == MetricsProvider::Null {
        return Vec::new();
    }
    let mut metrics = gauges(core);
    metrics.extend(ensemble_gauges(core));
    metrics.extend(quotas(&core.db));
    metrics.extend(integrity(core));
    metrics.extend(histories(core));
    metrics.extend(limits(&core.limits));
    metrics.extend(memory_guard(core));
    let paced = core.fairness.paced_count.get();
    metrics.extend((paced > 0).then(|| plain(catalog::PACED_WRITES, Value::Counter(paced))));
    metrics.extend(core.feed.iter().flat_map(|feed| archive(&feed.status())));
    let mut own: Vec<Metric> =
        core.stats.metrics().map(|(name, meter)| plain(name, reading(meter, span))).collect();
    own.extend(core.stats.operations.read().map(|(name, count)| plain(name, Value::Counter(count))));
    let absent =
        |names: &'static [&'static str], value: Value| names.iter().map(move |&name| plain(name, value));
    own.extend(absent(ABSENT_COUNTERS, Value::Counter(0)));
    own.extend(absent(ABSENT_SUMMARIES, Value::Basic(DistributionReading::default())));
    own.extend(absent(ABSENT_DISTRIBUTIONS, Value::Advanced(DistributionReading::default())));
    if core.is_member() {
        let is_throttled = core.admission.has_throttler();
        own.retain(|metric| is_throttled || metric.name != "request_throttle_queue_time_ms");
    } else {
        own.extend(absent(ZOOKEEPER_INTERNAL_COUNTERS, Value::Counter(0)));
        own.extend(absent(ZOOKEEPER_INTERNAL_SUMMARIES, Value::Basic(DistributionReading::default())));
        own.extend(absent(ZOOKEEPER_INTERNAL_DISTRIBUTIONS, Value::Advanced(DistributionReading::default())));
    }
    // Counters first, then summaries, in the order that ZooKeeper lists them.
    own.sort_by_key(|metric| match metric.value {
        Value::Counter(_) => 0,
        Value::Basic(_) => 1,
        _ => 2,
    });
    metrics.extend(own);
    metrics.extend(namespaces(&core.stats, span));
    metrics
}

/// Like [`read`], for the admin port, which is open to every host by default. The metrics name top-level znodes only if
/// any client at `source` could list them.
pub(crate) fn read_public(core: &Core, span: Span, source: IpAddr) -> Vec<Metric> {
    let mut metrics = read(core, span);
    if !authority::is_root_readable(core, source) {
        metrics.retain(|metric| !metric.name.ends_with("_per_namespace"));
    }
    metrics
}

/// Returns the ensemble-only gauges that apply to this server's current role.
fn ensemble_gauges(core: &Core) -> Vec<Metric> {
    let Some(ensemble) = &core.ensemble else { return Vec::new() };
    let gauge = |name, value: i64| plain(name, Value::Integer(value));
    let count = |name, count: usize| gauge(name, i64::try_from(count).unwrap_or(i64::MAX));
    let mut gauges = vec![count("quorum_size", ensemble.members().voters().count())];
    let current = ensemble.role_since();
    let Some(learners) = ensemble::learners(core) else { return gauges };
    if !matches!(current.role, Role::Leading(_)) {
        gauges.push(count("synced_observers", learners.observers().count()));
        return gauges;
    }
    let proposals = core.stats.proposal_sizes.read();
    let uptime = millis(core.clock.now().since(current.since));
    gauges.extend([
        count("learners", learners.all.len()),
        count("synced_followers", learners.followers().count()),
        count(
            "synced_non_voting_followers",
            learners.followers().filter(|learner| !learner.is_voter).count(),
        ),
        count("synced_observers", learners.observers().count()),
        count("pending_syncs", learners.pending_syncs),
        gauge("leader_uptime", i64::try_from(uptime).unwrap_or(i64::MAX)),
        gauge("last_proposal_size", proposals.last),
        gauge("max_proposal_size", proposals.max),
        gauge("min_proposal_size", proposals.min),
    ]);
    gauges
}

/// Returns the metrics of limit rules and the disk reserve. They appear when either first takes effect, so that
/// other servers report exactly ZooKeeper's metrics.
fn limits(limits: &Limits) -> Vec<Metric> {
    if limits.generation() == 0 {
        return Vec::new();
    }
    let rules = i64::try_from(limits.limiter.lock().rules().len()).unwrap_or(i64::MAX);
    vec![
        plain(catalog::LIMIT_RULES, Value::Integer(rules)),
        plain(catalog::LIMIT_DELAYED_REQUESTS, Value::Counter(limits.delayed.get())),
        plain(catalog::LIMIT_DELAY_MS, Value::Counter(limits.delay_us.get() / 1000)),
        plain(catalog::LIMIT_REFUSED_REQUESTS, Value::Counter(limits.refused.get())),
        plain(catalog::DISK_RESERVE_REACHED, Value::Integer(limits.is_disk_low().into())),
        plain(catalog::DISK_RESERVE_REFUSED_REQUESTS, Value::Counter(limits.refused_for_disk.get())),
    ]
}

fn memory_guard(core: &Core) -> Vec<Metric> {
    let guard = &core.memory;
    let Some(data_max) = guard.data_max() else { return Vec::new() };
    let bytes = |bytes: u64| Value::Integer(i64::try_from(bytes).unwrap_or(i64::MAX));
    let (tree, client_max) = (core.db.tree.read(), guard.clients.maxima().map_or(0, |max| max.many_watches));
    vec![
        plain(catalog::MEMORY_LIMIT_BYTES, bytes(guard.limit().unwrap_or(0))),
        plain(catalog::MEMORY_DATA_BYTES, bytes(tree.memory_bytes())),
        plain(catalog::MEMORY_DATA_MAX_BYTES, bytes(data_max)),
        plain(catalog::MEMORY_CLIENT_BYTES, bytes(core.client_bytes(&tree))),
        plain(catalog::MEMORY_CLIENT_MAX_BYTES, bytes(client_max)),
        plain(catalog::MEMORY_LIMIT_REACHED, Value::Integer(guard.is_full().into())),
        plain(catalog::MEMORY_LIMIT_REFUSED_REQUESTS, Value::Counter(guard.refused.get())),
    ]
}

fn plain(name: &'static str, value: Value) -> Metric {
    Metric { name, key: None, value }
}

fn reading(meter: Meter<'_>, span: Span) -> Value {
    match meter {
        Meter::Counter(counter) => Value::Counter(counter.get()),
        Meter::Basic(distribution) => Value::Basic(distribution.read(span)),
        Meter::Advanced(distribution) => Value::Advanced(distribution.read(span)),
    }
}

/// Returns the per-namespace metrics. A namespace is the first component of a path.
fn namespaces(stats: &ServerStats, span: Span) -> Vec<Metric> {
    let all = stats.namespaces.all();
    let set = |name: &'static str, value: fn(&Namespace, Span) -> Option<Value>| {
        let metric = move |namespace: &&Namespace| {
            Some(Metric { name, key: Some(namespace.name.to_string()), value: value(namespace, span)? })
        };
        all.iter().filter_map(metric).collect::<Vec<_>>()
    };
    fn seen(reading: DistributionReading) -> Option<Value> {
        (reading.summary.count > 0).then_some(Value::Basic(reading))
    }
    [
        set("quota_exceeded_error_per_namespace", |namespace, _| {
            Some(namespace.quota_exceeded.get()).filter(|&count| count > 0).map(Value::Counter)
        }),
        set("write_per_namespace", |namespace, span| seen(namespace.writes.read(span))),
        set("read_per_namespace", |namespace, span| seen(namespace.reads.read(span))),
    ]
    .concat()
}

fn gauges(core: &Core) -> Vec<Metric> {
    let stats = &core.stats;
    let latency = stats.request_latency.read();
    let sizes = stats.reply_sizes.read();
    let descriptors = process::file_descriptors();
    let unsigned = |n: u64| Value::Integer(i64::try_from(n).unwrap_or(i64::MAX));
    let (nodes, ephemerals, data_size, sessions) = {
        let tree = core.db.tree.read();
        (tree.node_count(), tree.ephemeral_count(), tree.approximate_data_size(), tree.sessions().len())
    };
    let watches = core.db.watches.lock().watch_count();
    let local_sessions =
        if core.has_local_sessions() { core.serving_state.lock().serving.sessions().local_len() } else { 0 };
    [
        ("avg_latency", Value::Real(latency.average())),
        ("max_latency", unsigned(latency.max)),
        ("min_latency", unsigned(latency.min)),
        ("packets_received", unsigned(stats.packets_received.get())),
        ("packets_sent", unsigned(stats.packets_sent.get())),
        ("num_alive_connections", unsigned(core.conns.len() as u64)),
        ("outstanding_requests", Value::Integer(stats.outstanding.load(Relaxed))),
        ("uptime", unsigned(millis(core.clock.uptime()))),
        ("znode_count", unsigned(nodes)),
        ("watch_count", unsigned(watches as u64)),
        ("ephemerals_count", unsigned(ephemerals)),
        ("approximate_data_size", unsigned(data_size)),
        ("global_sessions", unsigned(sessions as u64)),
        ("local_sessions", unsigned(local_sessions as u64)),
        ("open_file_descriptor_count", descriptors.open.map_or(Value::Integer(-1), unsigned)),
        ("max_file_descriptor_count", descriptors.max.map_or(Value::Integer(-1), unsigned)),
        ("connection_drop_probability", Value::Real(core.admission.connection_drop_chance())),
        ("last_client_response_size", Value::Integer(sizes.last)),
        ("max_client_response_size", Value::Integer(sizes.max)),
        ("min_client_response_size", Value::Integer(sizes.min)),
        ("outstanding_tls_handshake", Value::Integer(stats.outstanding_handshakes.load(Relaxed))),
        ("auth_failed_count", unsigned(stats.auth_failed_count.get())),
        ("non_mtls_remote_conn_count", unsigned(stats.plain_remote_clients.get())),
        ("non_mtls_local_conn_count", unsigned(stats.plain_local_clients.get())),
    ]
    .map(|(name, value)| plain(name, value))
    .into()
}

/// Returns the metrics of continuous archiving, which ZooKeeper does not have.
fn archive(status: &ArchiveStatus) -> [Metric; 17] {
    let unsigned = |n: u64| Value::Integer(i64::try_from(n).unwrap_or(i64::MAX));
    let age = |time: Option<i64>| {
        Value::Integer(time.map_or(-1, |time| Clock::wall().millis().saturating_sub(time).max(0)))
    };
    [
        (catalog::ARCHIVE_LAG_MS, unsigned(status.lag_ms)),
        (catalog::ARCHIVE_ACTIVE, unsigned((status.state == ArchiveState::Archiving).into())),
        (catalog::ARCHIVE_FAILING, unsigned((status.state.is_failure() || status.error.is_some()).into())),
        (catalog::ARCHIVE_INTERVAL_MS, unsigned(status.interval_ms)),
        (catalog::ARCHIVE_BASE_AGE_MS, age(status.last_base)),
        (catalog::ARCHIVE_BASE_MISSING, unsigned(status.base_missing.into())),
        (catalog::ARCHIVE_BASE_FAILING, unsigned(status.base_error.is_some().into())),
        (catalog::ARCHIVE_CLEANUP_FAILING, unsigned(status.cleanup_error.is_some().into())),
        (catalog::ARCHIVE_VERIFY_FAILING, unsigned(status.verify_error.is_some().into())),
        (catalog::ARCHIVE_VERIFIED_AGE_MS, age(status.verified.as_ref().map(|verified| verified.time))),
        (catalog::ARCHIVE_DAMAGES, Value::Counter(status.damages)),
        (catalog::ARCHIVE_KEPT_LOG_BYTES, unsigned(status.kept_log_bytes)),
        (catalog::ARCHIVE_PIECES, Value::Counter(status.pieces)),
        (catalog::ARCHIVE_BASES, Value::Counter(status.bases)),
        (catalog::ARCHIVE_UPLOADED_BYTES, Value::Counter(status.bytes)),
        (catalog::ARCHIVE_GAPS, Value::Counter(status.gaps)),
        (catalog::ARCHIVE_ERRORS, Value::Counter(status.errors)),
    ]
    .map(|(name, value)| plain(name, value))
}

/// Returns a member's results of comparing data, and the scrub's counters once it has something to report.
fn integrity(core: &Core) -> Vec<Metric> {
    let mut values = Vec::new();
    if let Some(status) = core.integrity() {
        values.extend([
            (catalog::DATA_DIFFERS, Value::Integer((status.agreement == Agreement::Differs).into())),
            (catalog::DATA_UNDECIDED, Value::Integer((status.agreement == Agreement::Undecided).into())),
            (catalog::DATA_QUARANTINED, Value::Integer(status.is_quarantined.into())),
            (catalog::DATA_COMPARISONS, Value::Counter(status.comparisons)),
            (catalog::DATA_REPAIRS, Value::Counter(status.repairs)),
        ]);
    }
    let scrub = &core.storage.integrity;
    let counts = [
        (catalog::SCRUB_PASSES, &scrub.scrubs),
        (catalog::SCRUB_MEMORY_ERRORS, &scrub.memory_errors),
        (catalog::SCRUB_FILE_ERRORS, &scrub.file_errors),
    ]
    .map(|(name, count)| (name, count.load(Relaxed)));
    if counts.iter().any(|(_, count)| *count > 0) {
        values.extend(counts.map(|(name, count)| (name, Value::Counter(count))));
    }
    values.into_iter().map(|(name, value)| plain(name, value)).collect()
}

/// Returns gauges that name the members with another history, and the voters that the ensemble lacks.
fn histories(core: &Core) -> Vec<Metric> {
    let Some((ensemble, status)) = core.ensemble.as_ref().zip(quorum::history_status(core)) else {
        return Vec::new();
    };
    let members = ensemble.members();
    let mut metrics = vec![
        plain(catalog::ELECTION_BLOCKED, Value::Integer(status.waiting.is_some().into())),
        plain(catalog::TRANSACTIONS_MISSING, Value::Integer(status.loss.is_some().into())),
    ];
    for (name, affected) in [
        (catalog::VOTER_NEVER_JOINED, status.never_joined),
        (catalog::VOTER_AWAITED, status.waiting.map_or_default(|waiting| waiting.missing)),
        (catalog::HISTORY_CONFLICT, status.conflicts.iter().map(|conflict| conflict.server).collect()),
    ] {
        for id in members.servers.keys().chain(&affected).collect::<BTreeSet<_>>() {
            let value = Value::Integer(affected.contains(id).into());
            metrics.push(Metric { name, key: Some(id.to_string()), value });
        }
    }
    metrics
}

/// Returns quota limits and usage, summed per namespace (`QuotaMetricsUtils`). An unset limit counts as -1.
fn quotas(db: &Database) -> Vec<Metric> {
    let mut sums: BTreeMap<(&'static str, String), i64> = BTreeMap::new();
    for quota in db.tree.read().quotas() {
        let Some(namespace) = quota.path.strip_prefix('/').and_then(|rest| rest.split('/').next()) else {
            continue;
        };
        let hard_or_soft = |hard: i64, soft: i64| if hard > -1 { hard } else { soft };
        let limits = quota.limits;
        let usage = quota.usage;
        let figures = [
            ("quota_count_limit_per_namespace", Some(hard_or_soft(limits.count_hard, limits.count))),
            ("quota_bytes_limit_per_namespace", Some(hard_or_soft(limits.bytes_hard, limits.bytes))),
            ("quota_count_usage_per_namespace", usage.map(|usage| usage.count)),
            ("quota_bytes_usage_per_namespace", usage.map(|usage| usage.bytes)),
        ];
        for (name, figure) in figures {
            let Some(figure) = figure else { continue };
            let sum = sums.entry((name, namespace.to_owned())).or_default();
            *sum = sum.saturating_add(figure);
        }
    }
    let metric = |((name, key), sum)| Metric { name, key: Some(key), value: Value::Integer(sum) };
    sums.into_iter().map(metric).collect()
}

/// Formats a number as Java prints a `double`.
pub(crate) fn java_double(value: f64) -> String {
    format!("{value:?}")
}

/// Expands a metric into the key-value pairs shown by `mntr` and the admin command `monitor`. Keys have no
/// `zk_` prefix.
pub(crate) fn flatten(metric: &Metric, mut sink: impl FnMut(String, FlatValue)) {
    let name = match &metric.key {
        Some(key) => format!("{key}_{}", metric.name),
        None => metric.name.to_owned(),
    };
    let unsigned = |n: u64| FlatValue::Integer(i64::try_from(n).unwrap_or(i64::MAX));
    let summary = |summary: &SummaryReading, sink: &mut dyn FnMut(String, FlatValue)| {
        sink(format!("avg_{name}"), FlatValue::Real(summary.average()));
        for (statistic, value) in
            [("min", summary.min), ("max", summary.max), ("cnt", summary.count), ("sum", summary.sum)]
        {
            sink(format!("{statistic}_{name}"), unsigned(value));
        }
    };
    match &metric.value {
        Value::Integer(value) => sink(name, FlatValue::Integer(*value)),
        Value::Real(value) => sink(name, FlatValue::Real(*value)),
        Value::Counter(value) => sink(name, unsigned(*value)),
        Value::Basic(reading) => summary(&reading.summary, &mut sink),
        Value::Advanced(reading) => {
            summary(&reading.summary, &mut sink);
            let percentiles = reading.percentiles.unwrap_or_default();
            let Percentiles { p50, p90: _, p95, p99, p999 } = percentiles;
            for (percentile, value) in [("p50", p50), ("p95", p95), ("p99", p99), ("p999", p999)] {
                sink(format!("{percentile}_{name}"), unsigned(value));
            }
        }
    }
}

/// A single value produced by [`flatten`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FlatValue {
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Real(f64),
}
