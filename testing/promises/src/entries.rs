//! The description of a public interface: a sorted set of lines, each naming one element such as a command,
//! flag or field.

use std::collections::BTreeSet;
use std::fmt;

/// The description of a public interface, as a sorted set of lines. Each line names one element, such as the
/// flag `zabra status --json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entries(BTreeSet<String>);

impl Entries {
    /// Parses an interface description with one entry per line. A line that starts with `#` is a comment,
    /// unless it is a Rust attribute.
    pub(crate) fn parse(text: &str) -> Self {
        let is_entry = |line: &&str| !line.is_empty() && (!line.starts_with('#') || line.starts_with("#["));
        text.lines().map(str::trim).filter(is_entry).map(str::to_owned).collect()
    }

    pub(crate) fn add(&mut self, entry: impl Into<String>) {
        self.0.insert(entry.into());
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, entry: &str) -> bool {
        self.0.contains(entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Finds the lines that start with `prefix`, and returns the rest of each line.
    pub(crate) fn after<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.range(prefix.to_owned()..).map_while(move |entry| entry.strip_prefix(prefix))
    }
}

impl FromIterator<String> for Entries {
    fn from_iter<I: IntoIterator<Item = String>>(entries: I) -> Self {
        Self(entries.into_iter().collect())
    }
}

impl Extend<String> for Entries {
    fn extend<I: IntoIterator<Item = String>>(&mut self, entries: I) {
        self.0.extend(entries);
    }
}

impl fmt::Display for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|entry| writeln!(f, "{entry}"))
    }
}
