//! The settings that can change while the server runs.
//!
//! A reload replaces [`Settings`] as a whole. Reading it takes a lock, so the request path does not: it uses
//! copies that a reload updates, such as [`Live::audits`] and the limits in `AdmissionControl`, and values that a
//! connection captured when it was opened.

use std::fmt;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;
use zabra_auth::Providers;
use zabra_config::{Config, Loaded};
use zabra_types::Identity;

use crate::options;

/// Parses and validates the contents of the configuration file in the same way as at startup. The error is a
/// message for the operator.
pub type ConfigLoader = Box<dyn Fn(&[u8]) -> Result<Loaded, String> + Send + Sync>;

/// One version of the configuration, and the values derived from it.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) config: Arc<Config>,
    /// The providers that verify logins, with this version's super users.
    pub(crate) providers: Providers,
}

impl Settings {
    pub(crate) fn new(config: Config) -> Arc<Self> {
        Arc::new(Self { providers: options::providers(&config.access), config: Arc::new(config) })
    }

    /// Returns whether a login with this identity makes a client the super user.
    pub(crate) fn is_super_user(&self, identity: &Identity) -> bool {
        let access = &self.config.access;
        match identity.scheme.as_str() {
            "digest" => access.digest.super_digest.as_ref().is_some_and(|list| {
                let list = list.expose();
                list == identity.id || list.split(',').any(|listed| listed.trim() == identity.id)
            }),
            "sasl" => access.super_users.sasl.contains(&identity.id),
            "x509" => access.super_users.x509.as_ref() == Some(&identity.id),
            _ => false,
        }
    }
}

/// The current settings, and the state of reloading.
pub(crate) struct Live {
    current: watch::Sender<Arc<Settings>>,
    version: AtomicU64,
    audits: AtomicBool,
    paces_writes: AtomicBool,
    /// Unset in an embedded server, which cannot reload.
    pub(crate) loader: OnceLock<ConfigLoader>,
    /// Held for the whole of a reload, so that an older file cannot replace a newer one.
    pub(crate) reloading: Mutex<()>,
    /// The number of successful reloads that an operator asked for.
    pub(crate) reloads: AtomicU64,
    /// Whether the file was rejected when it was last read.
    pub(crate) is_file_invalid: AtomicBool,
    /// The number of changed keys that wait for a restart.
    pub(crate) restart_pending: AtomicU64,
}

impl Live {
    pub(in crate::state) fn new(config: &Config) -> Self {
        Self {
            current: watch::Sender::new(Settings::new(config.clone())),
            version: AtomicU64::new(0),
            audits: AtomicBool::new(config.audit.enabled),
            paces_writes: AtomicBool::new(config.requests.pace_greedy_writes),
            loader: OnceLock::new(),
            reloading: Mutex::new(()),
            reloads: AtomicU64::new(0),
            is_file_invalid: AtomicBool::new(false),
            restart_pending: AtomicU64::new(0),
        }
    }

    /// Returns the current settings. Do not call this for every request.
    pub(crate) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.current.borrow())
    }

    /// Returns the current configuration. Do not call this for every request.
    pub(crate) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.current.borrow().config)
    }

    /// Returns the number of reloads that changed a setting. A thread can compare it to find out cheaply
    /// whether its copy of a setting is outdated.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Acquire)
    }

    /// Returns whether the audit log is enabled.
    #[inline]
    pub(crate) fn audits(&self) -> bool {
        self.audits.load(Relaxed)
    }

    /// Returns the value of `paceGreedyWrites`.
    pub(crate) fn paces_writes(&self) -> bool {
        self.paces_writes.load(Relaxed)
    }

    /// Returns a receiver that is notified of each new version.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Settings>> {
        self.current.subscribe()
    }

    /// Makes `settings` current.
    pub(crate) fn publish(&self, settings: Arc<Settings>) {
        self.audits.store(settings.config.audit.enabled, Relaxed);
        self.paces_writes.store(settings.config.requests.pace_greedy_writes, Relaxed);
        self.current.send_replace(settings);
        self.version.fetch_add(1, Release);
    }
}

impl fmt::Debug for Live {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live").field("version", &self.version).finish_non_exhaustive()
    }
}
