//! The limit rules in force, and whether the disk is too full for the tree to grow.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::warn;
use zabra_node::{LimitedClient, Limiter};
use zabra_types::{LimitRule, Now, SessionId};

use crate::state::conns::{Conn, Connections};
use crate::stats::Counter;

/// The shortest time between two log messages about refused requests.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A rule that an operator has set on the running server.
#[derive(Clone, Debug)]
pub(crate) struct TemporaryRule {
    pub(crate) rule: LimitRule,
    pub(crate) expires: Now,
}

/// The settings from which the limits in force are derived.
#[derive(Debug, Default)]
pub(crate) struct LimitSettings {
    pub(crate) configured: zabra_config::Limits,
    /// Each of these hides a configured rule of the same name.
    pub(crate) temporary: BTreeMap<String, TemporaryRule>,
    pub(crate) is_disk_low: bool,
}

impl LimitSettings {
    fn rules(&self) -> Vec<(String, LimitRule)> {
        let mut rules = self.configured.rules.clone();
        rules.extend(self.temporary.iter().map(|(name, temporary)| (name.clone(), temporary.rule.clone())));
        rules.into_iter().collect()
    }
}

/// The limits on clients' requests. Lock `settings` before `limiter`, and `limiter` before the connection table.
#[derive(Debug, Default)]
pub(crate) struct Limits {
    /// Whether there is a rule or the disk is low. Nothing else is read while this is false.
    is_active: AtomicBool,
    is_disk_low: AtomicBool,
    /// Counts the changes of the limits.
    generation: AtomicU64,
    pub(crate) settings: Mutex<LimitSettings>,
    pub(crate) limiter: Mutex<Limiter>,
    /// Requests that a rule delayed.
    pub(crate) delayed: Counter,
    /// The sum of those delays in microseconds.
    pub(crate) delay_us: Counter,
    /// Requests that a rule refused.
    pub(crate) refused: Counter,
    /// The time before which no further refusal is logged.
    next_refusal_log: Mutex<Option<Now>>,
    /// Requests that were refused because the disk was low.
    pub(crate) refused_for_disk: Counter,
}

impl Limits {
    pub(in crate::state) fn new(configured: &zabra_config::Limits) -> Self {
        let limits = Self::default();
        limits.change(&Connections::default(), |settings| settings.configured = configured.clone());
        limits
    }

    /// Returns whether requests have to be checked against any limit.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.is_disk_low.load(Relaxed)
    }

    /// Returns a number that changes with the limits, and is 0 if there has never been any.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Counts a request that a rule refused, and now and then logs the client and its rules.
    pub(crate) fn note_refusal(&self, conn: &Conn, now: Now) {
        self.refused.increment();
        let mut next = self.next_refusal_log.lock();
        if next.is_none_or(|next| now >= next) {
            *next = Some(now + REFUSAL_LOG_INTERVAL);
            let rules = self.limiter.lock().rule_names(conn.id()).join(",");
            warn!(
                client = %conn.remote(),
                session = %conn.session(),
                rules,
                "a limit rule refused a request with QuotaExceeded; `zabra limit list` shows the rules"
            );
        }
    }

    /// Edits the settings, and applies the result to the open connections.
    pub(crate) fn change<R>(&self, conns: &Connections, edit: impl FnOnce(&mut LimitSettings) -> R) -> R {
        let mut settings = self.settings.lock();
        let before = (settings.rules(), settings.is_disk_low);
        let result = edit(&mut settings);
        let rules = settings.rules();
        if (&rules, settings.is_disk_low) != (&before.0, before.1) {
            let mut limiter = self.limiter.lock();
            self.is_active.store(!rules.is_empty() || settings.is_disk_low, Relaxed);
            self.is_disk_low.store(settings.is_disk_low, Relaxed);
            let open = conns.all().into_iter().filter(|conn| conn.session() != SessionId::NONE);
            limiter.replace(rules, open.map(|conn| limited_client(&conn)).collect());
            self.generation.fetch_add(1, Relaxed);
        }
        result
    }
}

/// Describes a connection for the limiter.
pub(crate) fn limited_client(conn: &Conn) -> LimitedClient {
    LimitedClient {
        conn: conn.id(),
        session: conn.session(),
        address: conn.remote().ip(),
        identities: conn.identities(),
        timeout: Duration::from_millis(u64::try_from(conn.timeout_ms()).unwrap_or(0)),
    }
}
