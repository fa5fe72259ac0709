//! The effective settings shown by `conf` and the admin command `configuration`.

use std::collections::BTreeMap;

use zabra_config::properties::Properties;
use zabra_config::{Config, Mode, PeerAddress, PeerRole, is_secret, without_pasted_keys};

use crate::state::Core;
use crate::state::ensemble::Ensemble;
use crate::stats::millis;

/// The settings in the form that ZooKeeper reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConfigurationView {
    /// The client port, or -1 if there is none.
    pub(crate) client_port: i32,
    /// The TLS client port, or -1 if there is none.
    pub(crate) secure_client_port: i32,
    /// `tickTime`, in milliseconds.
    pub(crate) tick_ms: u64,
    /// Maximum number of connections per client address; 0 means unlimited.
    pub(crate) max_client_cnxns: u32,
    /// The minimum session timeout in milliseconds.
    pub(crate) min_session_timeout_ms: u64,
    /// The maximum session timeout in milliseconds.
    pub(crate) max_session_timeout_ms: u64,
    /// The listen backlog; -1 means the system default.
    pub(crate) listen_backlog: i64,
    /// This server's id, or 0 if it is standalone.
    pub(crate) server_id: i64,
}

/// Returns the effective settings.
pub(crate) fn read(core: &Core) -> ConfigurationView {
    let config = core.live.config();
    let (listen, sessions) = (&config.listen, &config.sessions);
    ConfigurationView {
        client_port: core.endpoints.client_address().map_or(-1, |address| address.port().into()),
        secure_client_port: core
            .endpoints
            .secure_client_address()
            .map_or(-1, |address| address.port().into()),
        tick_ms: millis(sessions.tick_time),
        max_client_cnxns: listen.connections_per_host_max.unwrap_or(0),
        min_session_timeout_ms: millis(sessions.timeout_min),
        max_session_timeout_ms: millis(sessions.timeout_max),
        listen_backlog: listen.backlog.map_or(-1, i64::from),
        server_id: core.ensemble.as_ref().map_or(0, |ensemble| ensemble.id().get()),
    }
}

/// The settings that only an ensemble member has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberView {
    /// The number of ticks that a learner may take to connect to and sync with the leader (`initLimit`).
    pub(crate) init_limit: u32,
    /// The number of ticks by which a learner may lag behind the leader (`syncLimit`).
    pub(crate) sync_limit: u32,
    /// This server's election ports, separated by `|`.
    pub(crate) election_ports: String,
    /// This server's quorum ports, separated by `|`.
    pub(crate) quorum_ports: String,
    /// Whether this server is an observer.
    pub(crate) is_observer: bool,
    /// The membership, in the text form that servers exchange.
    pub(crate) membership: String,
}

/// Returns the ensemble settings, or `None` if this server is standalone.
pub(crate) fn read_member(config: &Config, ensemble: Option<&Ensemble>) -> Option<MemberView> {
    let (Some(ensemble), Mode::Ensemble(settings)) = (ensemble, &config.mode) else { return None };
    let members = ensemble.members();
    let ports = |port: fn(&PeerAddress) -> u16| {
        let addresses = members.servers.get(&ensemble.id()).map_or(&[][..], |own| &own.addresses);
        addresses.iter().map(|address| port(address).to_string()).collect::<Vec<_>>().join("|")
    };
    Some(MemberView {
        init_limit: settings.init_limit_ticks,
        sync_limit: settings.sync_limit_ticks,
        election_ports: ports(|address| address.election_port),
        quorum_ports: ports(|address| address.quorum_port),
        is_observer: members.role(ensemble.id()) == Some(PeerRole::Observer),
        membership: members.to_string(),
    })
}

/// Returns the configuration file's text as read at startup, or an empty string if there is no file. Secrets
/// are redacted, because the admin server returns this text without authentication.
pub(crate) fn initial(config: &Config) -> String {
    config.source.text().map_or_else(String::new, |text| without_pasted_keys(&without_secrets(text)))
}

fn without_secrets(text: &str) -> String {
    let Ok(properties) = Properties::read(text.as_bytes()) else { return String::new() };
    let entries: BTreeMap<usize, &str> =
        properties.entries().iter().map(|entry| (entry.line, &*entry.key)).collect();
    let mut shown = String::new();
    // Whether a secret's value continues on the next line after a trailing backslash.
    let mut secret_continues = false;
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        let secret = entries.get(&number).filter(|key| is_secret(key));
        if let Some(key) = secret {
            let end = if line.ends_with('\n') { "\n" } else { "" };
            shown.extend([key, "=***", end]);
        } else if !secret_continues {
            shown.push_str(redact_commented_secret(line, entries.contains_key(&number)));
        }
        let text = line.trim_end_matches(['\n', '\r']);
        let backslashes = text.len() - text.trim_end_matches('\\').len();
        secret_continues = (secret.is_some() || secret_continues) && backslashes % 2 == 1;
    }
    shown
}

/// Hides the secret in a configuration file line that is commented out but still contains a secret setting.
fn redact_commented_secret(line: &str, is_entry: bool) -> &str {
    let begin = line.trim_start_matches([' ', '\t', '#', '!']);
    let key = begin.split(['=', ':', ' ', '\t', '\r', '\n']).next().unwrap_or_default();
    if is_entry || key.is_empty() || begin.len() == line.trim_start().len() || !is_secret(key) {
        return line;
    }
    if line.ends_with('\n') { "#***\n" } else { "#***" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_and_digests_are_redacted_from_configuration_text() {
        let text = "tickTime=\\\n2000\n ssl.keyStore.password = abc\nssl.keyStore.passwordPath=/p\n\
                    ssl.trustStore.password abc\nssl.quorum.keyStore.password=\\\n  a\\\n  bc\n# and more\n# ssl.keyStore.password=old\n\
                    ssl.keystore.pasword:abc\nDigestAuthenticationProvider.superDigest=super:x";
        let shown = "tickTime=\\\n2000\nssl.keyStore.password=***\nssl.keyStore.passwordPath=/p\n\
                     ssl.trustStore.password=***\nssl.quorum.keyStore.password=***\n# and more\n#***\n\
                     ssl.keystore.pasword=***\nDigestAuthenticationProvider.superDigest=***";
        assert_eq!(without_secrets(text), shown);
    }
}
