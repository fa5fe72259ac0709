//! Compares the clocks of the hosts.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{CLOCK_TOLERANCE_MS, ControllerStatus, HostId, World, WrongClock, counted};

const MINUTE_MS: i64 = 60_000;

/// Returns the clocks that disagree with the majority, or all of them if there is no majority. `leads_ms` says how far each
/// clock is ahead of any one reference.
pub fn compare(leads_ms: &BTreeMap<HostId, i64>) -> BTreeMap<HostId, WrongClock> {
    let mut sorted: Vec<_> = leads_ms.values().copied().collect();
    sorted.sort_unstable();
    let Some(&median_ms) = sorted.get(sorted.len() / 2) else { return BTreeMap::new() };
    let agrees = |lead_ms: i64| lead_ms.abs_diff(median_ms) <= CLOCK_TOLERANCE_MS.unsigned_abs();
    let has_majority = 2 * sorted.iter().filter(|&&lead_ms| agrees(lead_ms)).count() > sorted.len();
    let wrong = leads_ms.iter().filter(|&(_, &lead_ms)| !has_majority || !agrees(lead_ms));
    let describe = |(&host, &lead_ms): (&HostId, &i64)| {
        let lead_ms = lead_ms.saturating_sub(median_ms);
        let minutes = lead_ms.saturating_add(MINUTE_MS / 2).div_euclid(MINUTE_MS);
        (host, WrongClock { lead_minutes: has_majority.then_some(minutes) })
    };
    wrong.map(describe).collect()
}

fn status(world: &World) -> Option<&ControllerStatus> {
    Some(&world.controllers.get(&world.cloud.as_ref()?.zone)?.record)
}

/// Returns the verdict on the clock of a connected host, if it is wrong.
fn wrong_clock(world: &World, host: HostId) -> Option<WrongClock> {
    let status = status(world)?;
    let clock = *status.wrong_clocks.get(&host)?;
    // A controller of release 0.1.5 leaves the verdicts of its predecessor in place.
    let is_current = world.members.values().any(|it| it.alive && it.session == status.session);
    (is_current && world.members.get(&host)?.alive).then_some(clock)
}

/// Returns whether the controller runs on a host whose clock disagrees with the others.
pub(crate) fn is_controller_wrong(world: &World) -> bool {
    status(world).is_some_and(|status| {
        let mut wrong = status.wrong_clocks.keys().filter_map(|host| world.members.get(host));
        wrong.any(|it| it.alive && it.session == status.session)
    })
}

/// Returns how far the clock of a host is known to be behind the majority, in milliseconds.
pub fn lag_ms(world: &World, host: HostId) -> i64 {
    let minutes = wrong_clock(world, host).and_then(|clock| clock.lead_minutes);
    minutes.map_or(0, |minutes| minutes.saturating_mul(-MINUTE_MS).max(0))
}

/// Iterates over the hosts whose clocks were wrong at the last comparison.
pub(crate) fn suspects(world: &World) -> impl Iterator<Item = HostId> {
    status(world).into_iter().flat_map(|status| status.wrong_clocks.keys().copied())
}

/// Explains in a full sentence what is wrong with the clock of a connected host.
pub(crate) fn problem(world: &World, host: HostId) -> Option<String> {
    let (clock, name) = (wrong_clock(world, host)?, &world.members.spec(host)?.name);
    let Some(minutes) = clock.lead_minutes else {
        return Some(format!(
            "The clock of host {name} disagrees with another host's, and no majority agrees."
        ));
    };
    let amount = match minutes.unsigned_abs() as usize {
        minutes @ ..120 => counted(minutes, "minute"),
        minutes @ ..2880 => counted((minutes + 30) / 60, "hour"),
        minutes => counted((minutes + 720) / 1440, "day"),
    };
    let direction = if minutes > 0 { "ahead of" } else { "behind" };
    Some(format!("The clock of host {name} is {amount} {direction} the clocks of most hosts."))
}
