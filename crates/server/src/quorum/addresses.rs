//! Carries the other members' learned addresses across a restart. In a rolling restart, the members that went
//! first have new addresses, which this server's resolver may not know yet.
//!
//! The file exists only between a clean stop and the next start, and expires quickly. A copy of the data
//! directory must not lead a server in another environment to the original ensemble.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::{fs, io};

use tracing::warn;
use zabra_config::Config;
use zabra_net::quorum::locate::Locator;
use zabra_system::Clock;
use zabra_types::ServerId;

use crate::state::ensemble::Ensemble;

const FILE_NAME: &str = "member-addresses.json";
/// Twice the time for which the DNS server of Kubernetes caches a record.
const VALID_MS: u64 = 60_000;

/// The file's content: the time of writing in milliseconds since the Unix epoch, and the addresses by server id.
type Saved = (i64, BTreeMap<i64, IpAddr>);

fn path(config: &Config) -> PathBuf {
    config.storage.data_dir.join(FILE_NAME)
}

/// Saves the learned addresses of a stopping member.
pub(crate) async fn save(config: &Config, ensemble: Option<&Ensemble>) {
    let Some(election) = ensemble.and_then(Ensemble::election) else { return };
    let learned = election.locator().learned();
    if learned.is_empty() {
        return;
    }
    let addresses = learned.into_iter().map(|(server, address)| (server.get(), address)).collect();
    let (path, saved): (_, Saved) = (path(config), (Clock::wall().millis(), addresses));
    let written = tokio::task::spawn_blocking(move || fs::write(path, serde_json::to_vec(&saved)?)).await;
    if let Err(error) = written.map_err(io::Error::other).and_then(|written| written) {
        warn!(%error, "cannot write {FILE_NAME} in dataDir; after a restart, this server finds the members only through DNS");
    }
}

/// Passes the saved addresses to `locator`, and removes the file.
pub(super) fn load(config: &Config, locator: &Locator) {
    let path = path(config);
    let Ok(bytes) = zabra_input::read(&path) else { return };
    if fs::remove_file(&path).is_ok() {
        for (server, address) in valid_addresses(&bytes, Clock::wall().millis()) {
            locator.learn(ServerId::new(server), address);
        }
    }
}

fn valid_addresses(bytes: &[u8], now_ms: i64) -> BTreeMap<i64, IpAddr> {
    let saved = serde_json::from_slice::<Saved>(bytes).ok();
    saved.filter(|(saved_ms, _)| saved_ms.abs_diff(now_ms) <= VALID_MS).unwrap_or_default().1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_or_damaged_file_gives_no_addresses() {
        let file = br#"[100000, {"2": "10.0.0.2"}]"#;
        assert_eq!(valid_addresses(file, 160_000), [(2, IpAddr::from([10, 0, 0, 2]))].into());
        for now_ms in [160_001, 0, i64::MIN] {
            assert!(valid_addresses(file, now_ms).is_empty());
        }
        for len in 0..file.len() {
            assert!(valid_addresses(&file[..len], 100_000).is_empty());
        }
    }
}
