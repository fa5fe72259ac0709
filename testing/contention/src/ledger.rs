//! The log of events that the competing test clients (contenders) report, and the checks that find violations
//! in it.
//!
//! A contender reports that it holds a resource only after acquiring it, and reports the release before
//! releasing it. If two holders overlap in this log, they therefore really overlapped.

use std::collections::{BTreeMap, BTreeSet};

/// All events reported during one scenario.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    resources: BTreeMap<String, Resource>,
    items: BTreeMap<String, Item>,
    counters: BTreeMap<String, Counter>,
    /// The number of times that test clients reported each named signal, such as arriving at a barrier or
    /// opening it.
    signals: BTreeMap<String, usize>,
    /// The names of the worker processes that are currently suspended with SIGSTOP. `ever_frozen` lists all
    /// processes that have been suspended at some point.
    frozen: BTreeSet<String>,
    ever_frozen: BTreeSet<String>,
    /// Violations found so far.
    violations: Vec<String>,
    /// The number of completed operations per test client: lock acquisitions, queue operations, increments
    /// and passed barriers.
    turns: BTreeMap<String, u64>,
    stale: u64,
}

/// A resource that contenders hold, such as a lock, a semaphore or leadership.
#[derive(Debug, Default)]
struct Resource {
    holders: Vec<Holder>,
    /// The highest fencing token of any holder so far.
    fence: Option<i64>,
}

#[derive(Debug)]
struct Holder {
    who: String,
    mode: Mode,
    /// Whether another client acquired the resource while the process of this client, the earlier holder, was
    /// suspended with SIGSTOP. If so, this client's session has expired.
    superseded: bool,
}

/// The ways in which a resource can be held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// No other holder is allowed.
    Exclusive,
    /// Other shared holders are allowed.
    Shared,
    /// At most this many holders are allowed, including this one.
    AtMost(usize),
}

#[derive(Debug, Default)]
struct Item {
    sure: u64,
    maybe: u64,
    taken: u64,
}

#[derive(Debug, Default)]
struct Counter {
    /// The counter's value after each confirmed increment.
    values: BTreeSet<i64>,
    maybe: u64,
}

/// An event that a competing test client (contender) reports to the witness server for checking.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ContenderEvent<'a> {
    /// The contender acquired a resource.
    Enter { place: &'a str, mode: Mode, fence: Option<i64> },
    /// The contender is releasing a resource.
    Leave(&'a str),
    /// The contender learned that it no longer holds a resource.
    Lost(&'a str),
    /// The test client performed a write to a resource, guarded by a fencing token.
    Write { place: &'a str, fence: Option<i64> },
    /// The contender enqueued an item. `sure` is false if the outcome is unknown.
    Put { item: &'a str, sure: bool },
    /// The contender dequeued an item.
    Take(&'a str),
    /// The contender incremented a counter to `value`, which is `None` if the outcome is unknown.
    Add { counter: &'a str, value: Option<i64> },
    /// The contender raised a named signal, such as its arrival at a barrier.
    Signal(&'a str),
    /// The test client passed a barrier. Passing is only valid if clients have already reported the signal
    /// `sign` (such as arriving at the barrier) at least `least` times.
    Passed { sign: &'a str, least: usize },
}

/// The queue and counter anomalies that the final check tolerates.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tolerance {
    /// The number of lost queue items or duplicated counter increments to tolerate from third-party libraries
    /// (Curator and kazoo). If their connection breaks during an operation, these libraries neither find out
    /// whether it succeeded nor report the outcome as unknown.
    pub(crate) unsure: u64,
}

impl Ledger {
    /// Records an event and returns the reply for the contender: "ok", or "stale" for an outdated fencing
    /// token.
    pub(crate) fn record(&mut self, who: &str, event: ContenderEvent<'_>) -> &'static str {
        match event {
            ContenderEvent::Enter { place, mode, fence } => return self.enter(who, place, mode, fence),
            ContenderEvent::Leave(place) => {
                if !self.remove(who, place) {
                    self.add_violation(format!("{who} left {place} without being inside"));
                }
            }
            ContenderEvent::Lost(place) => {
                self.remove(who, place);
            }
            ContenderEvent::Write { place, fence } => {
                let newest = self.resources.get(place).and_then(|place| place.fence);
                if fence < newest {
                    self.stale += 1;
                    if !self.may_be_stale(who) {
                        self.add_violation(format!(
                            "{who} wrote to {place} with fencing token {fence:?} after {newest:?}"
                        ));
                    }
                    return "stale";
                }
            }
            ContenderEvent::Put { item, sure } => {
                let item = self.items.entry(item.to_owned()).or_default();
                *(if sure { &mut item.sure } else { &mut item.maybe }) += 1;
                self.count_turn(who);
            }
            ContenderEvent::Take(item) => {
                self.items.entry(item.to_owned()).or_default().taken += 1;
                self.count_turn(who);
            }
            ContenderEvent::Add { counter, value } => {
                let book = self.counters.entry(counter.to_owned()).or_default();
                match value {
                    Some(value) if !book.values.insert(value) => {
                        self.add_violation(format!(
                            "{who} added to {counter} and got {value}, a duplicate value"
                        ));
                    }
                    Some(_) => self.count_turn(who),
                    None => book.maybe += 1,
                }
            }
            ContenderEvent::Signal(sign) => *self.signals.entry(sign.to_owned()).or_default() += 1,
            ContenderEvent::Passed { sign, least } => {
                let count = self.signals.get(sign).copied().unwrap_or(0);
                if count < least {
                    self.add_violation(format!(
                        "{who} passed {sign} after {count} of {least} required signals"
                    ));
                }
                self.count_turn(who);
            }
        }
        "ok"
    }

    fn enter(&mut self, who: &str, name: &str, mode: Mode, fence: Option<i64>) -> &'static str {
        let may_be_stale = self.may_be_stale(who);
        let place = self.resources.entry(name.to_owned()).or_default();
        if mode == Mode::Exclusive && fence.is_some() && fence <= place.fence {
            let newest = place.fence;
            if may_be_stale {
                self.stale += 1;
            } else {
                self.add_violation(format!(
                    "{who} entered {name} with fencing token {fence:?} after {newest:?}"
                ));
            }
            return "stale";
        }
        for visitor in &mut place.holders {
            if self.frozen.contains(process(&visitor.who)) && !mode.is_compatible_with(visitor.mode, 1) {
                visitor.superseded = true;
            }
        }
        let there = || place.holders.iter().filter(|visitor| !visitor.superseded);
        let count = there().count();
        let clash = there().find(|visitor| !mode.is_compatible_with(visitor.mode, count));
        let clash = clash.map(|other| format!("{who} entered {name} ({mode:?}) beside {}", other.who));
        place.fence = place.fence.max(fence);
        place.holders.push(Holder { who: who.to_owned(), mode, superseded: false });
        if let Some(clash) = clash {
            self.add_violation(clash);
        }
        self.count_turn(who);
        "ok"
    }

    fn remove(&mut self, who: &str, place: &str) -> bool {
        let Some(place) = self.resources.get_mut(place) else { return false };
        let at = place.holders.iter().position(|visitor| visitor.who == who);
        at.map(|at| place.holders.remove(at)).is_some()
    }

    /// Records that a worker process has been suspended with SIGSTOP for longer than its session timeout.
    pub(crate) fn freeze(&mut self, process: &str) {
        self.frozen.insert(process.to_owned());
        self.ever_frozen.insert(process.to_owned());
    }

    /// Records that a process is running again.
    pub(crate) fn thaw(&mut self, process: &str) {
        self.frozen.remove(process);
    }

    /// Returns whether any test client in the worker process named `wanted` currently holds a resource, such
    /// as a lock.
    pub(crate) fn has_holder(&self, wanted: &str) -> bool {
        self.resources
            .values()
            .flat_map(|place| &place.holders)
            .any(|visitor| process(&visitor.who) == wanted)
    }

    /// Returns whether the worker process of client `who` was ever suspended with SIGSTOP. If so, it is not a
    /// violation for that client to use an outdated fencing token.
    fn may_be_stale(&self, who: &str) -> bool {
        self.ever_frozen.contains(process(who))
    }

    /// Returns how many times test clients reported the signal named `sign`, such as an arrival at a barrier.
    pub(crate) fn signal_count(&self, sign: &str) -> usize {
        self.signals.get(sign).copied().unwrap_or(0)
    }

    /// Records a violation of a recipe's guarantees, described by `what`. Callers also use this for
    /// violations that they detect themselves.
    pub(crate) fn add_violation(&mut self, what: String) {
        self.violations.push(what);
    }

    fn count_turn(&mut self, who: &str) {
        *self.turns.entry(who.to_owned()).or_default() += 1;
    }

    /// Returns the number of completed operations per test client.
    pub(crate) fn turns(&self) -> &BTreeMap<String, u64> {
        &self.turns
    }

    /// Returns how often an outdated fencing token was rejected.
    pub(crate) fn stale(&self) -> u64 {
        self.stale
    }

    /// Runs the final checks after all test clients have finished, and returns every violation found.
    /// `values` holds the final values of the shared counters, and `excuses` limits how many lost or
    /// duplicated operations are tolerated.
    pub(crate) fn verdict(&self, values: &BTreeMap<String, i64>, excuses: Tolerance) -> Verdict {
        let mut wrong = self.violations.clone();
        for (name, place) in &self.resources {
            for visitor in &place.holders {
                wrong.push(format!("{} never left {name}", visitor.who));
            }
        }
        let mut unsure = 0;
        let mut lost = Vec::new();
        for (name, item) in &self.items {
            let &Item { sure, maybe, taken } = item;
            if taken < sure {
                lost.push(format!("{name} was put and never taken"));
            }
            if taken > sure + maybe {
                if sure + maybe > 0 && !is_ours(name) && unsure < excuses.unsure {
                    unsure += 1;
                } else {
                    wrong.push(format!("{name} was put {} times and taken {taken} times", sure + maybe));
                }
            }
        }
        for lost in lost {
            if unsure < excuses.unsure {
                unsure += 1;
            } else {
                wrong.push(lost);
            }
        }
        for (name, counter) in &self.counters {
            let sure = counter.values.len() as u64;
            let most = sure + counter.maybe + excuses.unsure;
            match values.get(name).map(|&value| u64::try_from(value).unwrap_or(0)) {
                None => wrong.push(format!("the final value of {name} is unknown")),
                Some(value) if value < sure || value > most => wrong.push(format!(
                    "{name} ended with {value} after {sure} confirmed and {} unconfirmed increments",
                    counter.maybe
                )),
                Some(value) => unsure += value.saturating_sub(sure + counter.maybe),
            }
        }
        Verdict { violations: wrong, excused: unsure }
    }
}

/// The result of checking the events recorded during a scenario.
#[derive(Debug)]
pub(crate) struct Verdict {
    /// Violations of the recipes' guarantees.
    pub(crate) violations: Vec<String>,
    /// Number of lost or duplicated operations that were tolerated.
    pub(crate) excused: u64,
}

impl Mode {
    fn is_compatible_with(self, other: Self, count: usize) -> bool {
        match (self, other) {
            (Self::Shared, Self::Shared) => true,
            (Self::AtMost(most), Self::AtMost(_)) => count < most,
            _ => false,
        }
    }
}

/// Returns the process part of a contender name of the form `process/number`.
fn process(who: &str) -> &str {
    who.split('/').next().unwrap_or(who)
}

/// Returns whether a queue item was created by `zabra-recipes`, judging by the library prefix in its name
/// (`library:...`).
fn is_ours(item: &str) -> bool {
    item.starts_with("rust:")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enter(mode: Mode, fence: i64) -> ContenderEvent<'static> {
        ContenderEvent::Enter { place: "p", mode, fence: (fence >= 0).then_some(fence) }
    }

    fn violations_of(words: &[(&str, ContenderEvent<'_>)]) -> Vec<String> {
        let mut book = Ledger::default();
        for &(who, word) in words {
            book.record(who, word);
        }
        book.verdict(&BTreeMap::from([("c".to_owned(), 2)]), Tolerance::default()).violations
    }

    const OUT: ContenderEvent<'_> = ContenderEvent::Leave("p");
    const PUT: ContenderEvent<'_> = ContenderEvent::Put { item: "rust:i", sure: true };
    const MAYBE: ContenderEvent<'_> = ContenderEvent::Put { item: "rust:i", sure: false };
    const TAKE: ContenderEvent<'_> = ContenderEvent::Take("rust:i");

    fn add(value: Option<i64>) -> ContenderEvent<'static> {
        ContenderEvent::Add { counter: "c", value }
    }

    #[test]
    fn valid_histories_have_no_violations() {
        use Mode::{AtMost, Exclusive, Shared};
        let right: &[&[(&str, ContenderEvent<'_>)]] = &[
            &[("a/0", enter(Exclusive, 1)), ("a/0", OUT), ("b/0", enter(Exclusive, 2)), ("b/0", OUT)],
            &[("a/0", enter(Shared, -1)), ("b/0", enter(Shared, -1)), ("a/0", OUT), ("b/0", OUT)],
            &[("a/0", enter(AtMost(2), -1)), ("b/0", enter(AtMost(2), -1)), ("a/0", OUT), ("b/0", OUT)],
            &[("a/0", PUT), ("b/0", TAKE)],
            &[("b/0", TAKE), ("a/0", PUT)],
            &[("a/0", MAYBE), ("b/0", TAKE)],
            &[("a/0", MAYBE)],
            &[("a/0", add(Some(1))), ("b/0", add(Some(2)))],
            &[("a/0", add(Some(2))), ("b/0", add(None))],
            &[("a/0", ContenderEvent::Signal("s")), ("a/0", ContenderEvent::Passed { sign: "s", least: 1 })],
        ];
        for words in right {
            assert_eq!(violations_of(words), Vec::<String>::new());
        }
    }

    #[test]
    fn checker_detects_each_kind_of_lock_queue_and_counter_violation() {
        use Mode::{AtMost, Exclusive, Shared};
        let wrong: &[(&str, &[(&str, ContenderEvent<'_>)])] = &[
            (
                "beside a/0",
                &[("a/0", enter(Exclusive, 1)), ("b/0", enter(Exclusive, 2)), ("a/0", OUT), ("b/0", OUT)],
            ),
            (
                "beside a/0",
                &[("a/0", enter(Shared, -1)), ("b/0", enter(Exclusive, -1)), ("a/0", OUT), ("b/0", OUT)],
            ),
            (
                "beside a/0",
                &[("a/0", enter(AtMost(1), -1)), ("b/0", enter(AtMost(1), -1)), ("a/0", OUT), ("b/0", OUT)],
            ),
            ("after Some(5)", &[("a/0", enter(Exclusive, 5)), ("a/0", OUT), ("b/0", enter(Exclusive, 5))]),
            ("without being inside", &[("a/0", OUT)]),
            ("never left", &[("a/0", enter(Exclusive, 1))]),
            (
                "wrote to p",
                &[
                    ("a/0", enter(Exclusive, 5)),
                    ("a/0", ContenderEvent::Write { place: "p", fence: Some(4) }),
                    ("a/0", OUT),
                ],
            ),
            ("never taken", &[("a/0", PUT)]),
            ("taken 2 times", &[("a/0", PUT), ("b/0", TAKE), ("b/0", TAKE)]),
            ("put 0 times", &[("b/0", TAKE)]),
            ("a duplicate value", &[("a/0", add(Some(1))), ("b/0", add(Some(1))), ("b/0", add(None))]),
            ("ended with 2", &[("a/0", add(Some(1)))]),
            ("after 0 of 1", &[("a/0", ContenderEvent::Passed { sign: "s", least: 1 })]),
        ];
        for (expected, words) in wrong {
            let found = violations_of(words);
            assert!(found.len() == 1 && found[0].contains(expected), "{expected}: {found:?}");
        }
    }

    #[test]
    fn lock_of_a_frozen_process_may_pass_only_to_a_holder_with_a_higher_fencing_token() {
        let mut book = Ledger::default();
        assert_eq!(book.record("a/0", enter(Mode::Exclusive, 5)), "ok");
        book.freeze("a");
        assert!(book.has_holder("a") && !book.has_holder("b"));
        assert_eq!(book.record("b/0", enter(Mode::Exclusive, 6)), "ok");
        book.thaw("a");
        assert_eq!(book.record("a/0", ContenderEvent::Write { place: "p", fence: Some(5) }), "stale");
        assert_eq!(book.record("a/0", OUT), "ok");
        assert_eq!(book.record("a/1", enter(Mode::Exclusive, 4)), "stale");
        assert_eq!(book.record("b/0", OUT), "ok");
        assert_eq!(book.stale(), 2);
        assert!(book.verdict(&BTreeMap::new(), Tolerance::default()).violations.is_empty());
        assert_eq!(book.record("a/0", enter(Mode::Exclusive, 7)), "ok");
        assert_eq!(book.record("c/0", enter(Mode::Exclusive, 8)), "ok");
        assert!(
            !book.verdict(&BTreeMap::new(), Tolerance::default()).violations.is_empty(),
            "process a is no longer frozen, so the overlap is a violation"
        );
    }

    #[test]
    fn checker_allows_a_queue_item_to_be_delivered_twice_only_if_it_came_from_a_third_party_library() {
        let mut book = Ledger::default();
        for item in ["kazoo:1", "rust:1"] {
            book.record("a/0", ContenderEvent::Put { item, sure: true });
            book.record("a/0", ContenderEvent::Take(item));
            book.record("a/0", ContenderEvent::Take(item));
        }
        let verdict = book.verdict(&BTreeMap::new(), Tolerance { unsure: 5 });
        assert_eq!(verdict.excused, 1);
        assert!(verdict.violations.len() == 1 && verdict.violations[0].contains("rust:1"), "{verdict:?}");
    }
}
