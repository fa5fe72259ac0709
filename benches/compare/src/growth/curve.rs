//! Measurements at increasing sizes, and detection of the size at which cost becomes superlinear.

use serde_json::{Value, json};

/// The tolerance of the linear scaling check. A benchmark counts as linear while its cost per unit stays
/// within this multiple of the lowest cost measured at any smaller size. The margin allows for noise and
/// cache misses.
const LINEAR_FACTOR: f64 = 1.5;

/// The kind of a benchmark metric, which determines how it is checked for linear scaling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricKind {
    /// The metric is displayed but not checked for linear scaling.
    Shown,
    /// A cost per unit, such as CPU time per operation. It stays constant as the size grows if scaling is
    /// linear.
    Cost,
    /// A throughput, whose reciprocal is the cost per unit.
    Rate,
}

/// A metric that a scaling benchmark reports, shown as one column of its results table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Column {
    /// The metric's name, including its unit.
    pub(crate) name: &'static str,
    /// The number of decimal places.
    pub(crate) digits: usize,
    pub(crate) kind: MetricKind,
}

impl Column {
    pub(crate) const fn shown(name: &'static str, digits: usize) -> Self {
        Self { name, digits, kind: MetricKind::Shown }
    }

    pub(crate) const fn cost(name: &'static str, digits: usize) -> Self {
        Self { name, digits, kind: MetricKind::Cost }
    }

    pub(crate) const fn rate(name: &'static str, digits: usize) -> Self {
        Self { name, digits, kind: MetricKind::Rate }
    }
}

/// The benchmark results for one value of the scaled quantity, such as 1,000 connections.
#[derive(Clone, Debug)]
pub(crate) struct Point {
    pub(crate) size: u64,
    /// The measured value of each metric, or `None` where the metric is not available at this size.
    pub(crate) figures: Vec<Option<f64>>,
    /// The highest CPU use by unrelated programs during any repetition of the measurement, in CPUs.
    pub(crate) foreign_cpus: f64,
    /// The error, if the measurement failed.
    pub(crate) failure: Option<String>,
}

/// The results of one scaling benchmark on one server, ordered by increasing size.
#[derive(Clone, Debug)]
pub(crate) struct Curve {
    pub(crate) columns: &'static [Column],
    pub(crate) points: Vec<Point>,
}

/// The result of checking a metric for linear scaling, with the size at which it stops being linear, if any.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bend {
    /// Scaling cannot be assessed, because fewer than two sizes were measured.
    Unknown,
    /// The cost scales linearly at all sizes. `most` is the largest ratio between the cost per unit at one
    /// size and the lowest cost per unit at any smaller size.
    Nowhere { most: f64 },
    /// The cost stops scaling linearly at `size`, where the cost per unit is `factor` times that at size
    /// `best_at`.
    At { size: u64, factor: f64, best_at: u64 },
}

impl Curve {
    /// Returns each measured size with its cost per unit for the metric at index `column`. Sizes without a
    /// value are skipped.
    fn costs(&self, column: usize) -> impl Iterator<Item = (u64, f64)> {
        let kind = self.columns[column].kind;
        self.points.iter().filter_map(move |point| {
            let figure = point.figures.get(column).copied().flatten().filter(|figure| *figure > 0.0)?;
            Some((point.size, if kind == MetricKind::Rate { 1.0 / figure } else { figure }))
        })
    }

    /// Returns the unit cost at `size` as a multiple of the unit cost at the smallest size.
    pub(crate) fn relative(&self, column: usize, size: u64) -> Option<f64> {
        let (_, smallest) = self.costs(column).next()?;
        let (_, cost) = self.costs(column).find(|(at, _)| *at == size)?;
        (self.columns[column].kind != MetricKind::Shown).then_some(cost / smallest)
    }

    /// Finds the size at which a metric stops scaling linearly.
    pub(crate) fn bend(&self, column: usize) -> Bend {
        let mut costs = self.costs(column);
        let Some(mut best) = costs.next() else { return Bend::Unknown };
        let mut most = None;
        for (size, cost) in costs {
            let factor = cost / best.1;
            if factor > LINEAR_FACTOR {
                return Bend::At { size, factor, best_at: best.0 };
            }
            most = Some(f64::max(factor, most.unwrap_or(0.0)));
            if cost < best.1 {
                best = (size, cost);
            }
        }
        most.map_or(Bend::Unknown, |most| Bend::Nowhere { most })
    }

    /// Returns the measurements at all sizes, and the results of the linear scaling checks, as JSON.
    pub(crate) fn json(&self) -> Value {
        let points = self.points.iter().map(|point| {
            let figures = self.columns.iter().enumerate().map(|(at, column)| {
                let relative = self.relative(at, point.size);
                (
                    column.name.to_owned(),
                    json!({ "value": point.figures.get(at), "cost_relative_to_smallest": relative }),
                )
            });
            json!({
                "size": point.size,
                "figures": serde_json::Map::from_iter(figures),
                "foreign_cpus": point.foreign_cpus,
                "failure": point.failure,
            })
        });
        let checked = self.columns.iter().enumerate().filter(|(_, column)| column.kind != MetricKind::Shown);
        let bends = checked.map(|(at, column)| {
            let bend = match self.bend(at) {
                Bend::Unknown => Value::Null,
                Bend::Nowhere { most } => json!({ "linear": true, "most": most }),
                Bend::At { size, factor, best_at } => {
                    json!({ "linear": false, "from": size, "factor": factor, "best_at": best_at })
                }
            };
            (column.name.to_owned(), bend)
        });
        json!({ "points": points.collect::<Vec<_>>(), "linear": serde_json::Map::from_iter(bends) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn curve(kind: MetricKind, figures: &[(u64, Option<f64>)]) -> Curve {
        let columns: &'static [Column] = match kind {
            MetricKind::Cost => const { &[Column::cost("us", 1)] },
            MetricKind::Rate => const { &[Column::rate("ops/s", 0)] },
            MetricKind::Shown => const { &[Column::shown("MiB", 0)] },
        };
        let point = |&(size, figure)| Point { size, figures: vec![figure], foreign_cpus: 0.0, failure: None };
        Curve { columns, points: figures.iter().map(point).collect() }
    }

    #[test]
    fn growth_curve_detects_first_size_at_which_cost_grows_superlinearly() {
        let at = |size, factor, best_at| Bend::At { size, factor, best_at };
        for (kind, figures, bend) in [
            (MetricKind::Cost, &[][..], Bend::Unknown),
            (MetricKind::Cost, &[(1, Some(2.0))], Bend::Unknown),
            (MetricKind::Cost, &[(1, Some(2.0)), (10, None)], Bend::Unknown),
            (MetricKind::Cost, &[(1, Some(2.0)), (10, Some(3.0))], Bend::Nowhere { most: 1.5 }),
            (MetricKind::Cost, &[(1, Some(8.0)), (10, Some(2.0)), (100, Some(4.0))], at(100, 2.0, 10)),
            // Each cost is compared with the lowest earlier cost rather than the previous one, and the first
            // superlinear size is reported rather than the worst.
            (
                MetricKind::Cost,
                &[(1, Some(2.0)), (2, Some(2.5)), (3, Some(3.5)), (4, Some(9.0))],
                at(3, 1.75, 1),
            ),
            // Missing values are skipped.
            (MetricKind::Cost, &[(1, None), (2, Some(1.0)), (3, None), (4, Some(2.0))], at(4, 2.0, 2)),
            (
                MetricKind::Cost,
                &[(1, Some(4.0)), (2, Some(2.0)), (3, Some(1.0))],
                Bend::Nowhere { most: 0.5 },
            ),
            (MetricKind::Rate, &[(1, Some(100.0)), (10, Some(400.0)), (100, Some(200.0))], at(100, 2.0, 10)),
            (MetricKind::Rate, &[(1, Some(100.0)), (10, Some(0.0))], Bend::Unknown),
        ] {
            assert_eq!(curve(kind, figures).bend(0), bend, "{kind:?} {figures:?}");
        }
    }

    #[test]
    fn benchmark_costs_are_reported_relative_to_the_cost_at_the_smallest_size() {
        let costs = curve(MetricKind::Cost, &[(1, None), (10, Some(2.0)), (100, Some(5.0))]);
        assert_eq!([1, 10, 100].map(|size| costs.relative(0, size)), [None, Some(1.0), Some(2.5)]);
        let rates = curve(MetricKind::Rate, &[(1, Some(10.0)), (10, Some(40.0))]);
        assert_eq!(rates.relative(0, 10), Some(0.25));
        assert_eq!(curve(MetricKind::Shown, &[(1, Some(10.0)), (10, Some(40.0))]).relative(0, 10), None);
    }

    #[test]
    fn growth_curve_json_contains_relative_costs_and_the_size_at_which_growth_stops_being_linear() {
        let json = curve(MetricKind::Cost, &[(1, Some(2.0)), (10, Some(8.0))]).json();
        assert_eq!(json["points"][1]["figures"]["us"]["cost_relative_to_smallest"], 4.0);
        assert_eq!(json["linear"]["us"]["from"], 10);
    }
}
