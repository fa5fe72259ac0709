//! The Prometheus metrics endpoint, on the admin port and optionally on its own port (`PrometheusMetricsProvider`).
//!
//! The text format is written by hand. Dashboards for ZooKeeper up to 3.9 expect counters under their bare
//! names, those for later versions expect a `_total` suffix, and Prometheus libraries allow only the latter.

use std::collections::HashMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use zabra_admin_api::Namespace;
use zabra_net::Peer;
use zabra_net::budget::{RenderError, Renderer};
use zabra_system::{Clock, process, version};

use super::observe::metrics::{self, Metric, Value};
use super::observe::{self, catalog};
use crate::state::Core;
use crate::state::storage::Storage;
use crate::stats::{DistributionReading, Percentiles, Span};

/// The path of the metrics on every port that serves them.
pub(crate) const PATH: &str = "/metrics";

/// The content type of the Prometheus text format.
const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Names and types of the metrics that have a `key` label.
const LABELED_METRICS: [(&str, &str); 10] = [
    ("quota_count_limit_per_namespace", "gauge"),
    ("quota_bytes_limit_per_namespace", "gauge"),
    ("quota_count_usage_per_namespace", "gauge"),
    ("quota_bytes_usage_per_namespace", "gauge"),
    ("quota_exceeded_error_per_namespace", "counter"),
    ("write_per_namespace", "summary"),
    ("read_per_namespace", "summary"),
    ("learner_handler_qp_size", "summary"),
    ("learner_handler_qp_time_ms", "summary"),
    ("ack_latency", "summary"),
];

/// Returns the router that serves `/metrics`.
pub(crate) fn router(core: Arc<Core>) -> Router {
    Router::new().fallback(handle).with_state((core, Arc::new(Renderer::new(2))))
}

async fn handle(
    State((core, renderer)): State<(Arc<Core>, Arc<Renderer>)>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
) -> Response {
    let _working = peer.working();
    match request.method().clone() {
        Method::TRACE => StatusCode::FORBIDDEN.into_response(),
        _ if request.uri().path() != PATH => StatusCode::NOT_FOUND.into_response(),
        method => respond(core, metrics::read, &renderer, method).await,
    }
}

/// Answers a request for [`PATH`] with the metrics that `read` selects.
pub(crate) async fn respond(
    core: Arc<Core>,
    read: impl FnOnce(&Core, Span) -> Vec<Metric> + Send + 'static,
    renderer: &Renderer,
    method: Method,
) -> Response {
    match method {
        Method::GET | Method::HEAD | Method::POST => match renderer.render(move || render(&core, read)).await
        {
            Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
            Err(RenderError::Exhausted(why)) => {
                (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response()
            }
            Err(RenderError::Panicked(_)) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        },
        _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
    }
}

/// Renders all metrics in the Prometheus text format.
fn render(core: &Core, read: impl FnOnce(&Core, Span) -> Vec<Metric>) -> String {
    let settings = &core.config.metrics;
    let span = Span::Recent { now: Instant::now(), window: settings.summary_window };
    let mut page = MetricsPage::default();
    for metric in &read(core, span) {
        page.metric(metric);
    }
    page.declare_empty_labeled_metrics();
    page.zabra_metrics(core);
    if settings.export_process {
        page.process();
    }
    page.finish()
}

/// A builder for the metrics response.
#[derive(Debug, Default)]
struct MetricsPage {
    /// The text of each metric. The format allows one group of lines for each, in whatever order its samples come.
    families: Vec<String>,
    /// The index of each metric's name in `families`.
    indexes: HashMap<String, usize>,
    /// The index of the metric that is being written.
    current: usize,
}

impl MetricsPage {
    fn finish(self) -> String {
        self.families.concat()
    }

    fn metric(&mut self, metric: &Metric) {
        let key = metric.key.as_deref();
        match metric.value {
            Value::Integer(value) => self.gauge(metric.name, key, value as f64),
            Value::Real(value) => self.gauge(metric.name, key, value),
            Value::Counter(value) => {
                self.begin(metric.name, "counter");
                self.sample(metric.name, key, None, value as f64);
                // The sum of the operation counts already has the suffix.
                if metric.name == "op_count_total" {
                    return;
                }
                let total = format!("{}_total", metric.name);
                self.begin(&total, "counter");
                self.sample(&total, key, None, value as f64);
            }
            Value::Basic(reading) => self.summary(metric.name, key, reading, false),
            Value::Advanced(reading) => self.summary(metric.name, key, reading, true),
        }
    }

    fn gauge(&mut self, name: &str, key: Option<&str>, value: f64) {
        self.begin(name, "gauge");
        self.sample(name, key, None, value);
    }

    fn summary(&mut self, name: &str, key: Option<&str>, reading: DistributionReading, advanced: bool) {
        self.begin(name, "summary");
        let all = |get: fn(&Percentiles) -> u64| {
            reading.percentiles.as_ref().map_or(f64::NAN, |all| get(all) as f64)
        };
        self.sample(name, key, Some("0.5"), all(|percentiles| percentiles.p50));
        if advanced {
            self.sample(name, key, Some("0.9"), all(|percentiles| percentiles.p90));
            self.sample(name, key, Some("0.95"), all(|percentiles| percentiles.p95));
            self.sample(name, key, Some("0.99"), all(|percentiles| percentiles.p99));
        }
        self.sample(&format!("{name}_count"), key, None, reading.summary.count as f64);
        self.sample(&format!("{name}_sum"), key, None, reading.summary.sum as f64);
    }

    /// Writes the `HELP` and `TYPE` lines for each metric that uses a `key` label but has no samples yet.
    fn declare_empty_labeled_metrics(&mut self) {
        for (name, kind) in LABELED_METRICS {
            self.begin(name, kind);
        }
    }

    /// Writes the `zabra_*` metrics, which ZooKeeper does not have.
    fn zabra_metrics(&mut self, core: &Core) {
        self.begin(catalog::BUILD_INFO, "gauge");
        let version = escape(&version::full());
        let mode = observe::mode(core);
        self.line(format_args!("{}{{version=\"{version}\",mode=\"{mode}\"}} 1.0", catalog::BUILD_INFO));
        for (name, value) in [
            (catalog::MALFORMED_REQUESTS_TOTAL, core.stats.malformed_requests.get()),
            (catalog::FSYNC_THRESHOLD_EXCEED_TOTAL, core.stats.fsync_threshold_exceed_count.get()),
        ] {
            self.begin(name, "counter");
            self.sample(name, None, None, value as f64);
        }
        let flag = |is_set: bool| f64::from(u8::from(is_set));
        self.gauge(
            catalog::SERVING,
            None,
            flag(core.lifecycle.accepts_clients() && !core.lifecycle.is_read_only()),
        );
        if let Some(ensemble) = &core.ensemble {
            self.gauge(catalog::FAST_FAILOVER, None, flag(ensemble.has_fast_failover.load(Relaxed)));
            let is_enforced =
                core.security.ports.host_policy.as_ref().is_some_and(|policy| policy.is_enforced());
            let failing = ensemble.host_verification.lock().failing.len();
            self.gauge(catalog::HOST_VERIFICATION, None, flag(is_enforced));
            self.gauge(catalog::HOST_VERIFICATION_FAILING, None, failing as f64);
        }
        self.gauge(catalog::CONFIG_FILE_INVALID, None, flag(core.live.is_file_invalid.load(Relaxed)));
        self.gauge(catalog::CONFIG_RESTART_PENDING, None, core.live.restart_pending.load(Relaxed) as f64);
        self.disks(&core.storage);
        self.gauge(catalog::SNAPSHOT_FAILURES, None, core.storage.last_snapshot.failures() as f64);
        self.gauge(catalog::LOG_WRITE_AGE_SECONDS, None, observe::log_write_age(&core.storage).as_secs_f64());
        if let Some(time) = core.storage.last_backup.time() {
            let age_ms = Clock::wall().millis().saturating_sub(time.millis()).max(0);
            self.gauge(catalog::BACKUP_AGE_SECONDS, None, age_ms as f64 / 1000.0);
            self.gauge(catalog::BACKUP_TIMESTAMP_SECONDS, None, time.millis() as f64 / 1000.0);
        }
        if let Some(left) = core.db.sequence_numbers_left() {
            self.gauge(catalog::SEQUENCE_NUMBERS_LEFT, None, left.into());
        }
        self.namespaces(&observe::namespaces::usage(&core.db));
        for certificate in observe::certificates(&core.security) {
            let expiry = (certificate.expires / 1000) as f64;
            self.gauge(catalog::CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS, Some(&certificate.port), expiry);
        }
    }

    /// Writes the usage, limits and refusals of each namespace. The label is not called `namespace`, because Prometheus
    /// uses that name for a pod's namespace on Kubernetes.
    fn namespaces(&mut self, namespaces: &[Namespace]) {
        for namespace in namespaces {
            let key = escape(&namespace.name);
            for (name, value) in [
                (catalog::NAMESPACE_ZNODES, Some(namespace.znodes)),
                (catalog::NAMESPACE_ZNODES_MAX, namespace.znodes_max),
                (catalog::NAMESPACE_BYTES, Some(namespace.bytes)),
                (catalog::NAMESPACE_BYTES_MAX, namespace.bytes_max),
            ] {
                let Some(value) = value else { continue };
                self.begin(name, "gauge");
                self.line(format_args!("{name}{{key=\"{key}\"}} {value}.0"));
            }
            let name = catalog::NAMESPACE_REFUSALS_TOTAL;
            self.begin(name, "counter");
            for (reason, count) in [("access", namespace.refused_access), ("size", namespace.refused_size)] {
                self.line(format_args!("{name}{{key=\"{key}\",reason=\"{reason}\"}} {count}.0"));
            }
        }
    }

    /// Writes the free space and the size of the file systems that hold the snapshots and the logs.
    fn disks(&mut self, storage: &Storage) {
        let dirs = &storage.dirs;
        let disks = [("dataDir", &dirs.snapshots), ("dataLogDir", &dirs.logs)]
            .map(|(key, dir)| Some((key, zabra_storage::space(dir).ok()?)));
        for (key, space) in disks.iter().flatten() {
            self.gauge(catalog::DISK_FREE_BYTES, Some(key), space.free as f64);
        }
        for (key, space) in disks.iter().flatten() {
            self.gauge(catalog::DISK_SIZE_BYTES, Some(key), space.total as f64);
        }
    }

    /// Writes the standard `process_*` metrics.
    fn process(&mut self) {
        let (memory, descriptors, usage) = (process::memory(), process::file_descriptors(), process::usage());
        let whole = |value: Option<u64>| value.map(|value| value as f64);
        for (name, kind, value) in [
            ("process_cpu_seconds_total", "counter", usage.map(|usage| usage.cpu_seconds)),
            ("process_start_time_seconds", "gauge", usage.map(|usage| usage.start_seconds)),
            ("process_open_fds", "gauge", whole(descriptors.open)),
            ("process_max_fds", "gauge", whole(descriptors.max)),
            ("process_virtual_memory_bytes", "gauge", usage.map(|usage| usage.virtual_bytes)),
            ("process_resident_memory_bytes", "gauge", whole(memory.resident)),
        ] {
            if let Some(value) = value {
                self.begin(name, kind);
                self.sample(name, None, None, value);
            }
        }
    }

    /// Continues the metric `name`, or starts it with its `HELP` and `TYPE` lines.
    fn begin(&mut self, name: &str, kind: &str) {
        self.current = *self.indexes.entry(name.to_owned()).or_insert_with(|| {
            // ZooKeeper repeats the name as the help text.
            let help = catalog::help(name).unwrap_or(name);
            self.families.push(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
            self.families.len() - 1
        });
    }

    fn sample(&mut self, name: &str, key: Option<&str>, quantile: Option<&str>, value: f64) {
        let key = key.map(|key| format!("key=\"{}\"", escape(key)));
        let quantile = quantile.map(|quantile| format!("quantile=\"{quantile}\""));
        let labels = key.into_iter().chain(quantile).collect::<Vec<_>>().join(",");
        if labels.is_empty() {
            self.line(format_args!("{name} {value:?}"));
        } else {
            self.line(format_args!("{name}{{{labels}}} {value:?}"));
        }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        // Writing to a string does not fail.
        let _ = writeln!(self.families[self.current], "{line}");
    }
}

/// Escapes a label value for the text format.
fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::SummaryReading;

    #[test]
    fn metrics_render_in_prometheus_text_format() {
        let mut page = MetricsPage::default();
        let summary = SummaryReading { count: 2, sum: 9, min: 4, max: 5 };
        let percentiles = Some(Percentiles { p50: 4, p90: 5, p95: 5, p99: 5, p999: 5 });
        for (name, key, value) in [
            ("znode_count", None, Value::Integer(5)),
            ("commit_count", None, Value::Counter(3)),
            ("fsynctime", None, Value::Basic(DistributionReading::default())),
            ("readlatency", None, Value::Advanced(DistributionReading { summary, percentiles })),
            ("read_per_namespace", Some("a\"b"), Value::Basic(DistributionReading { summary, percentiles })),
            ("read_per_namespace", Some("c"), Value::Basic(DistributionReading { summary, percentiles })),
        ] {
            page.metric(&Metric { name, key: key.map(str::to_owned), value });
        }
        let expected = r#"# HELP znode_count znode_count
# TYPE znode_count gauge
znode_count 5.0
# HELP commit_count commit_count
# TYPE commit_count counter
commit_count 3.0
# HELP commit_count_total commit_count_total
# TYPE commit_count_total counter
commit_count_total 3.0
# HELP fsynctime fsynctime
# TYPE fsynctime summary
fsynctime{quantile="0.5"} NaN
fsynctime_count 0.0
fsynctime_sum 0.0
# HELP readlatency readlatency
# TYPE readlatency summary
readlatency{quantile="0.5"} 4.0
readlatency{quantile="0.9"} 5.0
readlatency{quantile="0.95"} 5.0
readlatency{quantile="0.99"} 5.0
readlatency_count 2.0
readlatency_sum 9.0
# HELP read_per_namespace read_per_namespace
# TYPE read_per_namespace summary
read_per_namespace{key="a\"b",quantile="0.5"} 4.0
read_per_namespace_count{key="a\"b"} 2.0
read_per_namespace_sum{key="a\"b"} 9.0
read_per_namespace{key="c",quantile="0.5"} 4.0
read_per_namespace_count{key="c"} 2.0
read_per_namespace_sum{key="c"} 9.0
"#;
        assert_eq!(page.finish(), expected);
    }
}
