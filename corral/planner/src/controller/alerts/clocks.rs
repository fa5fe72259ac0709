//! Detects the hosts whose clocks disagree with the others.

use super::kinds::CLOCK_WRONG;
use super::scan::Scan;
use crate::clocks::{problem, suspects};

const ADVICE: &str = "Set the clock, and run an NTP client on each host. While such a host is the controller, nothing expires: \
    replaced disks, scheduled snapshots and backups, events and finished jobs all stay.";

pub(super) fn hosts(scan: &mut Scan<'_>) {
    let world = scan.world;
    for host in suspects(world) {
        if let Some(summary) = problem(world, host) {
            scan.found(&CLOCK_WRONG, host, summary, ADVICE);
        }
    }
}
