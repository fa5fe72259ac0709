//! The search for the highest rate that a deployment sustains.

use crate::Failure;

const RATE_MIN: f64 = 50.0;
const RATE_MAX: f64 = 1_000_000.0;
/// The factor between the rates that are tried until one has passed and one has failed.
const STEP: f64 = 4.0;
/// The search ends when the lowest rate that failed is within this factor of the highest that passed.
const RESOLUTION: f64 = 1.1;

/// Returns the highest rate at which most of `trials` trials pass, with the result of the last one. A trial
/// returns `None` if it fails.
pub(super) fn highest_rate<T>(
    first: f64,
    trials: usize,
    mut trial: impl FnMut(f64) -> Result<Option<T>, Failure>,
) -> Result<Option<(f64, T)>, Failure> {
    let (mut rate, mut best, mut failed) = (first, None, None);
    while (RATE_MIN..=RATE_MAX).contains(&rate) {
        match majority(trials, || trial(rate))? {
            Some(result) => best = Some((rate, result)),
            None => failed = Some(rate),
        }
        rate = match (&best, failed) {
            (Some((low, _)), Some(high)) if high / low <= RESOLUTION => break,
            (Some((low, _)), Some(high)) => (low * high).sqrt(),
            (Some(_), None) => rate * STEP,
            (None, _) => rate / STEP,
        };
    }
    Ok(best)
}

fn majority<T>(
    trials: usize,
    mut trial: impl FnMut() -> Result<Option<T>, Failure>,
) -> Result<Option<T>, Failure> {
    let (mut passed, mut failed) = (Vec::new(), 0);
    while passed.len() * 2 <= trials {
        match trial()? {
            Some(result) => passed.push(result),
            None => failed += 1,
        }
        if failed * 2 >= trials {
            return Ok(None);
        }
    }
    Ok(passed.pop())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_just_below_the_capacity_although_every_third_trial_is_wrong() {
        for capacity in [300.0, 1000.0, 7000.0, 90_000.0] {
            let mut is_wrong = [true, false, false].into_iter().cycle();
            let trial = |rate| Ok(((rate <= capacity) != is_wrong.next().unwrap()).then_some(()));
            let (rate, ()) = highest_rate(1000.0, 3, trial).unwrap().unwrap();
            assert!((capacity / RESOLUTION..=capacity).contains(&rate), "{rate} for {capacity}");
        }
    }

    #[test]
    fn search_finds_nothing_if_every_rate_fails() {
        assert_eq!(highest_rate(1000.0, 1, |_| Ok(None::<()>)).unwrap(), None);
    }
}
