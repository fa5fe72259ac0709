//! Settings for metrics, auditing and sampling.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Endpoint, StoreOptions};

/// Metrics export settings (`metricsProvider.*`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metrics {
    /// The metrics provider (`metricsProvider.className`).
    pub provider: MetricsProvider,
    /// The Prometheus provider's plaintext HTTP endpoint (`httpHost`, `httpPort`). `None` for other
    /// providers.
    pub http: Option<Endpoint>,
    /// The Prometheus provider's TLS endpoint (`httpHost`, `httpsPort`).
    pub https: Option<Endpoint>,
    /// Whether process metrics are exported (`exportJvmInfo`).
    pub export_process: bool,
    /// The time window for quantiles (`prometheusMetricsSummaryRotateIntervalSeconds`).
    pub summary_window: Duration,
    /// The key store for the TLS port.
    pub key_store: StoreOptions,
    /// The trust store for the TLS port.
    pub trust_store: StoreOptions,
    /// Whether the TLS port requires a client certificate (`ssl.need.client.auth`).
    pub need_client_auth: bool,
    /// Whether the TLS port requests a client certificate (`ssl.want.client.auth`).
    pub want_client_auth: bool,
    /// The enabled TLS versions (`ssl.enabledProtocols`). Empty means all supported versions.
    pub enabled_protocols: Vec<String>,
    /// The enabled cipher suites (`ssl.ciphersuites`). Empty means all supported suites.
    pub cipher_suites: Vec<String>,
    /// The `metricsProvider.*` keys that none of ZooKeeper's built-in providers uses.
    pub properties: BTreeMap<String, String>,
}

impl Metrics {
    /// Returns whether one port serves both HTTP and HTTPS.
    pub fn is_unified(&self) -> bool {
        self.http.as_ref().is_some_and(|http| http.port != 0) && self.http == self.https
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            provider: MetricsProvider::Default,
            http: None,
            https: None,
            export_process: true,
            summary_window: Duration::from_secs(60),
            key_store: StoreOptions::default(),
            trust_store: StoreOptions::default(),
            need_client_auth: true,
            want_client_auth: true,
            enabled_protocols: Vec::new(),
            cipher_suites: Vec::new(),
            properties: BTreeMap::new(),
        }
    }
}

/// The metrics providers that come with ZooKeeper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetricsProvider {
    /// No metrics at all.
    Null,
    /// Metrics in `mntr` and on the admin server only.
    #[default]
    Default,
    /// Metrics are also served on a dedicated HTTP port.
    Prometheus,
}

/// The level of the server log (`log.level`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Errors only.
    Error,
    /// Errors and warnings.
    Warn,
    /// Also normal events, such as elections and snapshots.
    Info,
    /// Also single connections and refused requests.
    Debug,
    /// Everything.
    Trace,
}

/// The audit log (`audit.*`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// Whether the audit log is enabled (`audit.enable`).
    pub enabled: bool,
}

/// Sampling of requests by path (`pathStats.*`). Mirrors `RequestPathMetricsCollector`.
#[derive(Clone, Debug, PartialEq)]
pub struct PathStats {
    /// Whether requests are sampled.
    pub enabled: bool,
    /// The number of time intervals (slots) for which samples are kept.
    pub slot_capacity: u32,
    /// The duration of one sampling interval (slot).
    pub slot_duration: Duration,
    /// The maximum path depth that is recorded.
    pub depth_max: u32,
    /// The maximum number of most-requested paths listed in each path statistics report
    /// (`pathStats.topPathMax`).
    pub top_paths: u32,
    /// The fraction of requests that is sampled.
    pub sample_rate: f32,
    /// The delay before the first report.
    pub initial_delay: Duration,
    /// The interval between reports.
    pub delay: Duration,
}

impl Default for PathStats {
    fn default() -> Self {
        Self {
            enabled: false,
            slot_capacity: 60,
            slot_duration: Duration::from_secs(15),
            depth_max: 6,
            top_paths: 20,
            sample_rate: 0.1,
            initial_delay: Duration::from_secs(5 * 60),
            delay: Duration::from_secs(5 * 60),
        }
    }
}

/// Tracking of each learner's most recent packets, for logging (`messageTracker.*`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageTracker {
    /// Whether each learner's most recent packets are kept for logging (`messageTracker.Enabled`).
    pub enabled: bool,
    /// The number of packets to keep.
    pub buffer_size: u32,
}

impl Default for MessageTracker {
    fn default() -> Self {
        Self { enabled: false, buffer_size: 10 }
    }
}
