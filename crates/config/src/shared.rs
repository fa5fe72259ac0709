//! The settings that must be equal on all members, because they decide which transactions a leader creates or
//! how a member reads them.

use crate::Config;

/// The path at which a server answers `getData` with its [`Config::shared_settings`], one `key=value` on each line.
/// No znode exists there.
pub const SHARED_SETTINGS_PATH: &str = "/zookeeper/config/settings";

impl Config {
    /// Returns the keys and values of the settings that must be equal on all members. A key comes after the keys that
    /// its default depends on.
    pub fn shared_settings(&self) -> Vec<(&'static str, String)> {
        let never_used_max = self.tree.containers.never_used_max.unwrap_or_default();
        vec![
            ("extendedTypesEnabled", self.tree.extended_types.to_string()),
            ("emulate353TTLNodes", self.tree.emulate_353_ttl.to_string()),
            ("enforceQuota", self.tree.enforce_quota.to_string()),
            ("znode.container.maxNeverUsedIntervalMs", never_used_max.as_millis().to_string()),
            ("closeSessionTxn.enabled", self.storage.close_session_txn.to_string()),
            ("digest.enabled", self.storage.digest.to_string()),
            ("jute.maxbuffer", self.requests.packet_max.to_string()),
            ("jute.maxbuffer.extrasize", self.requests.extra_size.to_string()),
            ("multiAddress.enabled", self.quorum.multi_address.enabled.to_string()),
            ("DigestAuthenticationProvider.enabled", self.access.digest.enabled.to_string()),
            ("DigestAuthenticationProvider.digestAlg", self.access.digest.algorithm.name().to_owned()),
            ("skipACL", if self.access.skip_acl { "yes" } else { "no" }.to_owned()),
        ]
    }
}
