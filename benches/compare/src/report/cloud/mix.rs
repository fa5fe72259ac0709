//! Request mixes, and the requests that are drawn from them. Every contender gets the same requests.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const SESSIONS: usize = 1000;
/// The number of znodes for each size of data.
const ZNODES: usize = 1000;
/// The znode whose version a checked write depends on, like Kafka's controller epoch.
pub(super) const GUARD: &str = "/guard";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Op {
    #[default]
    Get,
    Exists,
    Children,
    Set,
    Create,
    Delete,
    /// Starts to watch a znode, and reads it after each change.
    Subscribe,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(super) struct Shape {
    pub(super) op: Op,
    /// The bytes of data, or the number of children.
    pub(super) size: usize,
    pub(super) watch: bool,
    /// Whether the write is in a multi with a version check.
    pub(super) checked: bool,
    /// Whether the znode is missing or, for a create, already exists.
    pub(super) fails: bool,
}

#[derive(Clone, Copy, Debug, Deserialize)]
struct Entry {
    count: u32,
    #[serde(flatten)]
    shape: Shape,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    /// The scheduled time, relative to the start of the round.
    pub(super) at: Duration,
    pub(super) session: usize,
    pub(super) shape: Shape,
    pub(super) path: String,
}

#[derive(Debug)]
pub(super) struct Mix {
    root: &'static str,
    entries: Vec<Entry>,
    /// The number of sessions that watch each written znode.
    pub(super) watchers: usize,
}

impl Shape {
    pub(super) fn of(op: Op, size: usize) -> Self {
        Self { op, size, ..Self::default() }
    }

    pub(super) const fn is_write(self) -> bool {
        matches!(self.op, Op::Set | Op::Create | Op::Delete)
    }
}

impl Call {
    pub(super) fn new(session: usize, op: Op, size: usize, path: impl Into<String>) -> Self {
        Self {
            at: Duration::ZERO,
            session: session % SESSIONS,
            shape: Shape::of(op, size),
            path: path.into(),
        }
    }
}

impl Mix {
    /// Nine reads for each write, two of which are by the sessions whose watches the write has fired.
    pub(super) fn cloud() -> Self {
        let entries =
            [(7, Op::Get), (1, Op::Set)].map(|(count, op)| Entry { count, shape: Shape::of(op, 100) });
        Self { root: "/cloud", entries: entries.into(), watchers: 2 }
    }

    /// The mix that `record-kafka` has recorded.
    pub(super) fn kafka() -> serde_json::Result<Self> {
        let entries = serde_json::from_str(include_str!("../../../kafka-mix.json"))?;
        Ok(Self { root: "/kafka", entries, watchers: 0 })
    }

    /// Returns the path for a request. `n` must be unique for a create or a delete.
    fn path(&self, shape: Shape, n: usize) -> String {
        let (root, size) = (self.root, shape.size);
        match shape.op {
            Op::Create if shape.fails => root.to_owned(),
            _ if shape.fails => format!("{root}/missing-{}", n % ZNODES),
            Op::Create | Op::Delete => format!("{root}/new-{n:x}"),
            Op::Children => format!("{root}/parent-{size}"),
            // A recorded mix already contains the reads that followed its events, so these watches must not fire.
            _ if shape.watch => format!("{root}/watched-{size}-{}", n % ZNODES),
            _ => format!("{root}/data-{size}-{}", n % ZNODES),
        }
    }

    /// Returns the requests that create the znodes and set the watches. Each stage depends on the one before.
    pub(super) fn setup(&self) -> [Vec<Call>; 4] {
        let (mut znodes, mut children) = (BTreeMap::new(), BTreeMap::new());
        let mut watches = Vec::new();
        for shape in self.entries.iter().map(|entry| entry.shape).filter(|shape| !shape.fails) {
            let path = |n| self.path(shape, n);
            match shape.op {
                Op::Create | Op::Delete => {}
                Op::Children => {
                    znodes.insert(path(0), 0);
                    children.extend((0..shape.size).map(|n| (format!("{}/child-{n}", path(0)), 0)));
                }
                _ => znodes.extend((0..ZNODES).map(|n| (path(n), shape.size))),
            }
            if shape.op == Op::Set {
                let subscribe = |n| Call::new(n, Op::Subscribe, 0, path(n / self.watchers));
                watches.extend((0..ZNODES * self.watchers).map(subscribe));
            }
        }
        let creates = |all: BTreeMap<String, usize>| {
            all.into_iter()
                .enumerate()
                .map(|(n, (path, size))| Call::new(n, Op::Create, size, path))
                .collect()
        };
        [vec![Call::new(0, Op::Create, 0, self.root)], creates(znodes), creates(children), watches]
    }

    /// Draws requests with independent arrival times. `rate` includes the reads that follow watch events.
    pub(super) fn draw(&self, seed: u64, rate: f64) -> impl Iterator<Item = Call> {
        let shapes: Vec<_> =
            self.entries.iter().flat_map(|it| std::iter::repeat_n(it.shape, it.count as usize)).collect();
        let events = shapes.iter().filter(|shape| shape.op == Op::Set).count() * self.watchers;
        let interval = (1.0 + events as f64 / shapes.len() as f64) / rate;
        let (mut rng, mut at) = (fastrand::Rng::with_seed(seed), Duration::ZERO);
        std::iter::repeat_with(move || {
            at += Duration::from_secs_f64((1.0 - rng.f64()).ln().abs() * interval);
            let shape = shapes[rng.usize(..shapes.len())];
            Call { at, session: rng.usize(..SESSIONS), shape, path: self.path(shape, rng.usize(..)) }
        })
    }
}

/// Returns the requests that create the znodes which `calls` delete.
pub(super) fn prerequisites(calls: &[Call]) -> Vec<Call> {
    let deletes = calls.iter().filter(|call| call.shape.op == Op::Delete && !call.shape.fails);
    deletes.map(|call| Call::new(call.session, Op::Create, 0, &call.path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn cloud_mix_has_nine_reads_for_each_write_at_the_given_rate() {
        let mix = Mix::cloud();
        let [.., watches] = mix.setup();
        let calls: Vec<_> = mix.draw(1, 1000.0).take_while(|call| call.at.as_secs() < 10).collect();
        let writes = || calls.iter().filter(|call| call.shape.is_write());
        let events =
            writes().flat_map(|write| watches.iter().filter(|watch| watch.path == write.path)).count();
        assert!((900..1100).contains(&writes().count()));
        assert!((9600..10_400).contains(&(calls.len() + events)));
    }

    #[test]
    fn recorded_requests_fail_only_where_the_recording_did() {
        let mix = Mix::kafka().unwrap();
        let calls: Vec<_> = mix.draw(1, 1000.0).take(5000).collect();
        let created = mix.setup().into_iter().flatten().chain(prerequisites(&calls));
        let znodes: BTreeSet<_> = created.map(|call| call.path).collect();
        for call in calls {
            assert_eq!(
                znodes.contains(&call.path) == (call.shape.op == Op::Create),
                call.shape.fails,
                "{call:?}"
            );
        }
    }
}
