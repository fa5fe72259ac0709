//! Detects BMCs that do not work, and silent hosts that are not powered off.

use super::kinds::{BMC_FAILING, POWER_FENCING};
use super::scan::Scan;
use crate::controller::host;
use crate::power::{Guards, Hold};

pub(super) fn problems(scan: &mut Scan<'_>) {
    let world = scan.world;
    if world.power.is_empty() {
        return;
    }
    let guards = Guards::new(world, scan.round.now_ms);
    for (id, _) in world.power.specs() {
        if let Some((summary, advice)) = guards.fencing_problem(id) {
            // A host that may still return in time is left on by design.
            if host::is_lost(&scan.round, id) && guards.hold(id) != Some(Hold::Booting) {
                scan.found(&POWER_FENCING, id, summary, advice);
            } else if scan.round.awaited.contains(&id) {
                scan.cannot_tell(&POWER_FENCING, id);
            }
            scan.cannot_tell(&BMC_FAILING, id);
        } else if let Some((summary, advice)) = guards.bmc_problem(id) {
            scan.found(&BMC_FAILING, id, summary, advice);
        }
    }
}
