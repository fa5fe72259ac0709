//! A benchmark metric and its performance target, shown as one line of the results table.

/// A metric that is compared between the servers.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// The number of the benchmark table row that this metric belongs to.
    pub(crate) row: u8,
    /// A description of the workload, such as `set 100 B 64x1`.
    pub(crate) name: String,
    /// The unit of the values, such as `op/s` or `ms`.
    pub(crate) unit: &'static str,
    /// Whether higher or lower values are better.
    pub(crate) better: Better,
    /// The target that Zabra should meet.
    pub(crate) target: Target,
}

/// The direction in which a metric improves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Better {
    /// Higher is better, as for throughput.
    More,
    /// Lower is better, as for time and memory.
    Less,
}

/// A performance target for Zabra.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Target {
    /// At least this many times better than ZooKeeper.
    Times(f64),
    /// At most this value, in the metric's unit.
    AtMost(f64),
    /// No target. The value is only displayed.
    Shown,
}

impl Case {
    /// Creates a metric for which higher values are better.
    pub(crate) fn more(row: u8, name: impl Into<String>, unit: &'static str, target: Target) -> Self {
        Self { row, name: name.into(), unit, better: Better::More, target }
    }

    /// Creates a metric for which lower values are better.
    pub(crate) fn less(row: u8, name: impl Into<String>, unit: &'static str, target: Target) -> Self {
        Self { row, name: name.into(), unit, better: Better::Less, target }
    }

    /// Returns how many times better Zabra's result is than ZooKeeper's. A ratio below 1 means that Zabra is
    /// worse. Returns `None` if either result is missing or zero.
    pub(crate) fn ratio(&self, zookeeper: Option<f64>, ours: Option<f64>) -> Option<f64> {
        let (zookeeper, ours) = (zookeeper?, ours?);
        let ratio = match self.better {
            Better::More => ours / zookeeper,
            Better::Less => zookeeper / ours,
        };
        (ratio.is_finite() && ratio > 0.0).then_some(ratio)
    }

    /// Returns whether Zabra's result meets the performance target, or `None` if there is no target or a
    /// required result is missing.
    pub(crate) fn reached(&self, zookeeper: Option<f64>, ours: Option<f64>) -> Option<bool> {
        match self.target {
            Target::Times(times) => Some(self.ratio(zookeeper, ours)? >= times),
            Target::AtMost(limit) => Some(ours? <= limit),
            Target::Shown => None,
        }
    }
}

impl Target {
    /// Formats the target for the table.
    pub(crate) fn text(self) -> String {
        match self {
            Self::Times(times) => format!("{times}x"),
            Self::AtMost(limit) => format!("<= {limit}"),
            Self::Shown => "shown".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_ratio_above_one_means_that_zabra_performed_better() {
        let more = Case::more(1, "get", "op/s", Target::Times(2.5));
        let less = Case::less(3, "p99", "us", Target::Times(5.0));
        assert_eq!(more.ratio(Some(10.0), Some(25.0)), Some(2.5));
        assert_eq!(less.ratio(Some(10.0), Some(2.5)), Some(4.0));
        assert_eq!(more.ratio(None, Some(25.0)), None);
        assert_eq!(more.ratio(Some(0.0), Some(25.0)), None);
        assert_eq!(less.ratio(Some(1.0), Some(f64::NAN)), None);
    }

    #[test]
    fn benchmark_target_is_reported_as_met_missed_or_unknown() {
        let times = Case::more(1, "get", "op/s", Target::Times(2.5));
        assert_eq!(times.reached(Some(10.0), Some(25.0)), Some(true));
        assert_eq!(times.reached(Some(10.0), Some(24.9)), Some(false));
        assert_eq!(times.reached(None, Some(24.9)), None);
        let limit = Case::less(9, "memory", "B", Target::AtMost(220.0));
        assert_eq!(limit.reached(None, Some(220.0)), Some(true));
        assert_eq!(limit.reached(Some(1000.0), Some(221.0)), Some(false));
        let shown = Case::less(14, "sync off", "us", Target::Shown);
        assert_eq!(shown.reached(Some(1.0), Some(1.0)), None);
    }

    #[test]
    fn benchmark_targets_are_formatted_as_text_for_the_results_table() {
        let texts = [Target::Times(2.5), Target::Times(20.0), Target::AtMost(0.5), Target::Shown];
        assert_eq!(texts.map(Target::text), ["2.5x", "20x", "<= 0.5", "shown"]);
    }
}
