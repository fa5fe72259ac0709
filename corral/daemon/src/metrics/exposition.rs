//! Writes Prometheus's text format.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

/// The declaration of a metric.
#[derive(Debug)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub(super) kind: &'static str,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

/// A response under construction. Samples may be added in any order.
#[derive(Default)]
pub(super) struct Exposition(BTreeMap<&'static str, String>);

impl Exposition {
    /// Adds a sample. `labels` has a value for each label of the metric.
    pub(super) fn add(&mut self, metric: &Metric, labels: &[&str], value: impl Display) {
        assert_eq!(labels.len(), metric.labels.len(), "wrong number of labels for {}", metric.name);
        self.line(metric, "", metric.labels.iter().copied().zip(labels.iter().copied()), value);
    }

    /// Adds a histogram without labels. `buckets` has upper bounds with cumulative counts.
    pub(super) fn histogram(&mut self, metric: &Metric, buckets: &[(f64, u64)], count: u64, sum: f64) {
        let bounds = buckets.iter().map(|(bound, count)| (bound.to_string(), *count));
        for (bound, count) in bounds.chain([("+Inf".into(), count)]) {
            self.line(metric, "_bucket", [("le", &*bound)], count);
        }
        self.line(metric, "_sum", [], sum);
        self.line(metric, "_count", [], count);
    }

    fn line<'a>(
        &mut self,
        Metric { name, kind, help, .. }: &Metric,
        suffix: &str,
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
        value: impl Display,
    ) {
        let text = self
            .0
            .entry(name)
            .or_insert_with(|| format!("# HELP {name} {}\n# TYPE {name} {kind}\n", help.trim()));
        text.extend([*name, suffix]);
        let mut is_first = true;
        for (label, value) in labels {
            text.extend([if std::mem::take(&mut is_first) { "{" } else { "," }, label, "=\""]);
            push_escaped(text, value);
            text.push('"');
        }
        writeln!(text, "{} {value}", if is_first { "" } else { "}" })
            .expect("writing to a String should not fail");
    }

    pub(super) fn finish(self) -> String {
        self.0.into_values().collect()
    }
}

fn push_escaped(text: &mut String, value: &str) {
    // Most values are ids, and the controller writes tens of thousands while it holds its state cache.
    if value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'\\' && byte != b'"') {
        return text.push_str(value);
    }
    for character in value.chars() {
        match character {
            '\\' | '"' => text.extend(['\\', character]),
            '\n' => text.push_str("\\n"),
            _ if character.is_control() => text.push(char::REPLACEMENT_CHARACTER),
            _ => text.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_by_metric_and_names_stay_inside_their_label() {
        let [a, b] =
            ["a", "b"].map(|name| Metric { name, kind: "gauge", labels: &["x", "y"], help: " Help." });
        let mut exposition = Exposition::default();
        exposition.add(&a, &["\"} 1\nb{", "é\\\r"], 1);
        exposition.add(&b, &["", ""], 0.5);
        exposition.add(&a, &["1", "2"], u64::MAX);
        let expected = r#"# HELP a Help.
# TYPE a gauge
a{x="\"} 1\nb{",y="é\\?"} 1
a{x="1",y="2"} 18446744073709551615
# HELP b Help.
# TYPE b gauge
b{x="",y=""} 0.5
"#;
        assert_eq!(exposition.finish(), expected.replace('?', "\u{fffd}"));
    }
}
