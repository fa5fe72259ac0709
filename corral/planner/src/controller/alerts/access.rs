//! Detects access that a restore of the cluster state has suspended.

use alloc::format;

use super::kinds::ACCESS_SUSPENDED;
use super::scan::Scan;

pub(super) fn suspended(scan: &mut Scan<'_>) {
    let count = scan.world.suspensions().count();
    if count > 0 {
        scan.found(
            &ACCESS_SUSPENDED,
            scan.round.zone,
            format!("A restore of the cluster state has suspended users or other access ({count} in all)."),
            "Run `corral findings` for the list, and `corral readmit --all` to let the users in again.",
        );
    }
}
