//! Session settings.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The tick time and session timeout bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sessions {
    /// The base unit of time (`tickTime`); never zero.
    pub tick_time: Duration,
    /// The minimum session timeout (`minSessionTimeout`).
    pub timeout_min: Duration,
    /// The maximum session timeout (`maxSessionTimeout`). Never less than `timeout_min`.
    pub timeout_max: Duration,
    /// Whether new sessions are local, which means that only one server knows them (`localSessionsEnabled`).
    pub local_enabled: bool,
    /// Whether a local session is upgraded to a global one when it creates an ephemeral znode
    /// (`localSessionsUpgradingEnabled`).
    pub local_upgrading: bool,
    /// Prevents clients with a certificate from resuming other clients' sessions. This has no configuration key,
    /// because ZooKeeper servers in the same ensemble would reject the passwords.
    pub password_mask: Option<Arc<PasswordMask>>,
}

/// Makes the session passwords of TLS clients unpredictable. ZooKeeper's passwords follow from the session id.
#[derive(PartialEq, Eq)]
pub struct PasswordMask {
    /// A secret that all servers of the ensemble share.
    pub secret: [u8; 32],
    /// The subject of the certificate whose clients keep ZooKeeper's passwords, as plaintext clients do.
    pub trusted_subject: String,
}

impl fmt::Debug for PasswordMask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordMask").field("trusted_subject", &self.trusted_subject).finish_non_exhaustive()
    }
}

impl Sessions {
    /// The default for `timeout_min`, in ticks.
    pub const TIMEOUT_MIN_TICKS: u32 = 2;
    /// The default for `timeout_max`, in ticks.
    pub const TIMEOUT_MAX_TICKS: u32 = 20;
}

impl Default for Sessions {
    fn default() -> Self {
        let tick_time = Duration::from_secs(3);
        Self {
            tick_time,
            timeout_min: tick_time * Self::TIMEOUT_MIN_TICKS,
            timeout_max: tick_time * Self::TIMEOUT_MAX_TICKS,
            local_enabled: false,
            local_upgrading: false,
            password_mask: None,
        }
    }
}
