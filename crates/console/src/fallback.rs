//! Queries members that do not share their data, such as ZooKeeper servers, with four-letter words.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zabra_client::Tcp;
use zabra_probe::{self as probe, ProbeResult};
use zabra_server::inspect::KnownMember;

/// How often a member's fsync time is refreshed. `FSYNC_RETRY_INTERVAL` applies instead if the member did not
/// report one.
const FSYNC_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const FSYNC_RETRY_INTERVAL: Duration = Duration::from_secs(120);

/// A member's status, from four-letter words on its plaintext client port.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    pub(crate) srvr: ProbeResult,
    /// The average fsync time from `mntr`, which the default `4lw.commands.whitelist` does not allow.
    pub(crate) sync_ms: Option<f64>,
}

impl Probe {
    pub(crate) fn is_zookeeper(&self) -> bool {
        self.srvr.srvr_fields().is_some_and(|fields| is_zookeeper(&fields.version))
    }

    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.srvr, ProbeResult::Unreachable(..))
    }
}

/// Returns whether a version string is that of Apache ZooKeeper.
pub(crate) fn is_zookeeper(version: &str) -> bool {
    !version.contains("-zabra-")
}

/// Sends the four-letter words, and caches the fsync times.
#[derive(Debug, Default)]
pub(crate) struct Prober(Mutex<HashMap<i64, (Instant, Option<f64>)>>);

impl Prober {
    /// Sends `srvr`. Returns `None` if the member's client address is unknown.
    pub(crate) async fn probe(&self, member: &KnownMember) -> Option<Probe> {
        let address = member.clients.as_ref()?.to_string();
        Some(Probe { srvr: probe::query_srvr(&Tcp, &address).await, sync_ms: None })
    }

    /// Adds the fsync time to the probe of a member that is serving.
    pub(crate) async fn add_fsync_time(&self, member: &KnownMember, probe: &mut Probe) {
        let (Some(address), Some(_)) = (&member.clients, probe.srvr.srvr_fields()) else { return };
        let cached = self.0.lock().get(&member.id).copied().filter(|(at, sync_ms)| {
            at.elapsed() < if sync_ms.is_some() { FSYNC_REFRESH_INTERVAL } else { FSYNC_RETRY_INTERVAL }
        });
        if let Some((_, sync_ms)) = cached {
            probe.sync_ms = sync_ms;
            return;
        }
        let output = probe::send_four_letter_word(&Tcp, &address.to_string(), "mntr").await;
        probe.sync_ms = parse_average_fsync_ms(&output.unwrap_or_default());
        self.0.lock().insert(member.id, (Instant::now(), probe.sync_ms));
    }
}

fn parse_average_fsync_ms(monitor: &str) -> Option<f64> {
    let mut lines = monitor.lines().filter_map(|line| line.split_once('\t'));
    lines.find(|(key, _)| *key == "zk_avg_fsynctime").and_then(|(_, value)| value.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn average_fsync_time_is_parsed_from_mntr() {
        assert_eq!(
            parse_average_fsync_ms("zk_version\t3.9.5\nzk_avg_fsynctime\t1.25\nzk_max_fsynctime\t7\n"),
            Some(1.25)
        );
        assert_eq!(
            parse_average_fsync_ms("mntr is not executed because it is not in the whitelist.\n"),
            None
        );
    }
}
