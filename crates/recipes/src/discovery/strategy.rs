//! Strategies for choosing among the available instances of a service.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::ServiceInstance;

/// An instance that a provider may choose.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The instance.
    pub instance: Arc<ServiceInstance>,
    /// The number of callers currently using this service instance, which is the number of live
    /// [`Chosen`](super::Chosen) handles that the provider has returned for it.
    pub in_use: usize,
}

/// A strategy for choosing one of several instances. Mirrors Curator's `ProviderStrategy`.
///
/// Implemented for any closure `Fn(&[Candidate]) -> Option<usize>`.
pub trait Strategy: Send + Sync {
    /// Returns the index of the chosen candidate, or `None` to choose none.
    ///
    /// The candidates are ordered by znode name. The list may be empty.
    fn choose(&self, candidates: &[Candidate]) -> Option<usize>;
}

impl<F: Fn(&[Candidate]) -> Option<usize> + Send + Sync> Strategy for F {
    fn choose(&self, candidates: &[Candidate]) -> Option<usize> {
        self(candidates)
    }
}

/// A strategy that chooses the instances in turn.
#[derive(Debug, Default)]
pub struct RoundRobin {
    next: AtomicUsize,
}

impl RoundRobin {
    /// Creates a strategy that starts with the first instance.
    pub fn new() -> Self {
        Self::default()
    }
}

impl Strategy for RoundRobin {
    fn choose(&self, candidates: &[Candidate]) -> Option<usize> {
        if candidates.is_empty() {
            return None;
        }
        Some(self.next.fetch_add(1, Ordering::Relaxed) % candidates.len())
    }
}

/// A strategy that chooses an instance uniformly at random.
#[derive(Clone, Copy, Debug, Default)]
pub struct Random;

impl Strategy for Random {
    fn choose(&self, candidates: &[Candidate]) -> Option<usize> {
        (!candidates.is_empty()).then(|| fastrand::usize(..candidates.len()))
    }
}

/// A strategy that keeps choosing the same instance while it is available, and then picks another with the
/// inner strategy.
#[derive(Debug)]
pub struct Sticky<S> {
    first: S,
    chosen: Mutex<StickyState>,
}

#[derive(Debug, Default)]
struct StickyState {
    id: Option<String>,
    changes: u64,
}

impl<S: Strategy> Sticky<S> {
    /// Creates a strategy that keeps choosing the same service instance. The inner strategy `first` picks the
    /// initial instance, and picks a replacement whenever the current one becomes unavailable.
    pub fn new(first: S) -> Self {
        Self { first, chosen: Mutex::default() }
    }

    /// Returns the number of times a new instance has been chosen.
    pub fn changes(&self) -> u64 {
        self.chosen.lock().unwrap_or_else(PoisonError::into_inner).changes
    }
}

impl<S: Strategy> Strategy for Sticky<S> {
    fn choose(&self, candidates: &[Candidate]) -> Option<usize> {
        let mut state = self.chosen.lock().unwrap_or_else(PoisonError::into_inner);
        let present =
            candidates.iter().position(|candidate| Some(&candidate.instance.id) == state.id.as_ref());
        if present.is_some() {
            return present;
        }
        let index = self.first.choose(candidates)?;
        if let Some(candidate) = candidates.get(index) {
            state.id = Some(candidate.instance.id.clone());
            state.changes += 1;
        }
        Some(index)
    }
}

type Load = dyn Fn(&ServiceInstance) -> f64 + Send + Sync;

/// A strategy that chooses the least loaded instance. Ties are broken at random.
///
/// The load is either the number of current uses through this provider, or a value that the instance reports
/// about itself. See [`reported`](Self::reported).
#[derive(Default)]
pub struct LeastLoaded {
    reported: Option<Box<Load>>,
}

impl LeastLoaded {
    /// Creates a strategy that measures an instance's load as the number of this provider's callers that are
    /// currently using it.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a strategy that chooses the instance for which `load` returns the lowest value. Typically,
    /// `load` reads a value that each instance publishes in its payload. Ties go to the instance with the
    /// fewest current users. An instance whose load is NaN is chosen last.
    pub fn reported(load: impl Fn(&ServiceInstance) -> f64 + Send + Sync + 'static) -> Self {
        Self { reported: Some(Box::new(load)) }
    }
}

impl std::fmt::Debug for LeastLoaded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeastLoaded").field("reported", &self.reported.is_some()).finish()
    }
}

impl Strategy for LeastLoaded {
    fn choose(&self, candidates: &[Candidate]) -> Option<usize> {
        let load = |candidate: &Candidate| match &self.reported {
            // `total_cmp` would sort a negative NaN before all numbers, so map every NaN to infinity.
            Some(load) => {
                Some(load(&candidate.instance)).filter(|load| !load.is_nan()).unwrap_or(f64::INFINITY)
            }
            None => 0.0,
        };
        let mut best: Option<(f64, usize)> = None;
        let mut equals = Vec::new();
        for (index, candidate) in candidates.iter().enumerate() {
            let this = (load(candidate), candidate.in_use);
            let order = best.map_or(std::cmp::Ordering::Less, |best| {
                this.0.total_cmp(&best.0).then_with(|| this.1.cmp(&best.1))
            });
            if order.is_lt() {
                best = Some(this);
                equals.clear();
            }
            if order.is_le() {
                equals.push(index);
            }
        }
        (!equals.is_empty()).then(|| equals[fastrand::usize(..equals.len())])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(in_use: &[(&str, usize)]) -> Vec<Candidate> {
        let candidate = |&(id, in_use): &(&str, usize)| Candidate {
            instance: Arc::new(ServiceInstance::new("web").id(id).payload(serde_json::json!(id.len()))),
            in_use,
        };
        in_use.iter().map(candidate).collect()
    }

    #[test]
    fn selection_strategy_returns_none_if_there_are_no_service_instances() {
        let strategies: [&dyn Strategy; 4] =
            [&RoundRobin::new(), &Random, &Sticky::new(Random), &LeastLoaded::new()];
        for strategy in strategies {
            assert_eq!(strategy.choose(&[]), None);
        }
    }

    #[test]
    fn round_robin_cycles_through_instances() {
        let strategy = RoundRobin::new();
        let three = candidates(&[("a", 0), ("b", 0), ("c", 0)]);
        let chosen: Vec<_> = (0..7).filter_map(|_| strategy.choose(&three)).collect();
        assert_eq!(chosen, [0, 1, 2, 0, 1, 2, 0]);
    }

    #[test]
    fn random_strategy_eventually_chooses_every_instance() {
        let three = candidates(&[("a", 0), ("b", 0), ("c", 0)]);
        let mut seen = [false; 3];
        for _ in 0..1_000 {
            seen[Random.choose(&three).unwrap()] = true;
        }
        assert_eq!(seen, [true; 3]);
    }

    #[test]
    fn sticky_strategy_chooses_the_same_instance_as_long_as_it_is_available() {
        let strategy = Sticky::new(RoundRobin::new());
        let three = candidates(&[("a", 0), ("b", 0), ("c", 0)]);
        assert_eq!((strategy.choose(&three), strategy.choose(&three)), (Some(0), Some(0)));
        // "a" is gone, so the round-robin strategy makes its second choice: index 1, which is "c".
        assert_eq!(strategy.choose(&three[1..]), Some(1));
        // "a" is back, but the strategy stays with "c".
        assert_eq!(strategy.choose(&three), Some(2));
        assert_eq!(strategy.changes(), 2);
    }

    #[test]
    fn least_loaded_strategy_chooses_instance_with_fewest_active_users() {
        let strategy = LeastLoaded::new();
        for _ in 0..50 {
            assert_eq!(strategy.choose(&candidates(&[("a", 3), ("b", 1), ("c", 2)])), Some(1));
            assert_ne!(strategy.choose(&candidates(&[("a", 1), ("b", 2), ("c", 1)])), Some(1));
        }
    }

    #[test]
    fn least_loaded_strategy_chooses_the_instance_by_reported_load_before_comparing_use_counts() {
        let load = |instance: &ServiceInstance| match instance.id.as_str() {
            "not-a-number" => -f64::NAN,
            _ => instance.payload.as_ref().and_then(|payload| payload.get().ok()).unwrap_or(f64::NAN),
        };
        let strategy = LeastLoaded::reported(load);
        assert_eq!(strategy.choose(&candidates(&[("aaa", 0), ("b", 9), ("cc", 0)])), Some(1));
        assert_eq!(strategy.choose(&candidates(&[("a", 5), ("b", 4)])), Some(1));
        assert_eq!(strategy.choose(&candidates(&[("not-a-number", 0), ("b", 4)])), Some(1));
    }
}
