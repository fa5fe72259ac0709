//! Translates the tags into nextest's filters and configuration.
//!
//! The configuration is committed, so that plain `cargo nextest` has the serial group and the timeouts too.

use std::collections::BTreeSet;
use std::fs;
use std::mem::discriminant;

use anyhow::{Context, Result};
use clap::ValueEnum;

use super::{Entry, SERIAL_WORDS, Scope, Suite, Tag, Tags};
use crate::steps::name_of;
use crate::workspace::Workspace;

pub(super) const PATH: &str = ".config/nextest.toml";
const GENERATED: &str =
    "# `cargo xtask test` generates the rest of this file from the tags of the tests. See CONTRIBUTING.md.\n";

/// Returns nextest's option that selects the tests of `suite`.
pub(crate) fn suite_option(suite: Suite) -> String {
    format!("--profile {}", name_of(&suite))
}

/// Rewrites the configuration if the tags have changed.
pub(crate) fn update_config(workspace: &Workspace, tags: &Tags) -> Result<()> {
    let path = workspace.root().join(PATH);
    let old = fs::read_to_string(&path).with_context(|| format!("cannot read {PATH}"))?;
    let new = config(&old, tags)?;
    if new != old {
        fs::write(&path, new).with_context(|| format!("cannot write {PATH}"))?;
        eprintln!("updated {PATH} from the tags of the tests; commit it");
    }
    Ok(())
}

/// Returns the configuration `old` with a new generated part.
pub(super) fn config(old: &str, tags: &Tags) -> Result<String> {
    let (head, _) = old
        .split_once(GENERATED)
        .with_context(|| format!("{PATH} lacks the comment above its generated part; restore it from Git"))?;
    let mut text = format!("{head}{GENERATED}");
    let mut add_override = |tag, settings: &str| {
        text += &format!(
            "\n[[profile.default.overrides]]\nfilter = '''\n{}\n'''\n{settings}\n",
            filter(tags, tag)
        );
    };
    // No later test starts while an exclusive one waits for its turn, and the serial group takes longest. So both start early.
    add_override(Tag::Exclusive, "threads-required = \"num-test-threads\"\npriority = 2");
    add_override(Tag::Serial, "test-group = \"serial\"\npriority = 1");
    for tag in BTreeSet::from_iter(tags.0.iter().map(|entry| entry.tag)) {
        if let Tag::Timeout { minutes } = tag {
            add_override(tag, &format!("slow-timeout = {{ period = \"60s\", terminate-after = {minutes} }}"));
        }
    }
    for &suite in Suite::value_variants() {
        let tests = if suite == Suite::External {
            let others = Suite::value_variants().iter().filter(|other| !other.is_external());
            format!("not (\n{}\n)", union(others.map(|other| filter(tags, Tag::Suite(*other)))))
        } else {
            filter(tags, Tag::Suite(suite))
        };
        text += &format!("\n[profile.{}]\ndefault-filter = '''\n{tests}\n'''\n", name_of(&suite));
    }
    Ok(text)
}

/// Returns the filter for the tests that have `tag`. Of two timeouts or suites, the one nearer to the test applies.
pub(crate) fn filter(tags: &Tags, tag: Tag) -> String {
    let is_other_value = |entry: &&Entry| entry.tag != tag && discriminant(&entry.tag) == discriminant(&tag);
    let tagged = tags.0.iter().filter(|entry| entry.tag == tag).map(|Entry { scope, .. }| {
        let inner = tags.0.iter().filter(is_other_value).filter(|other| scope.encloses(&other.scope));
        let exceptions: String = inner.map(|other| format!("\n    & !{}", names(&other.scope))).collect();
        let kind = if scope.is_integration() { "kind(test)" } else { "!kind(test)" };
        format!("package({}) & {kind} & {}{exceptions}", scope.package, names(scope))
    });
    let implied = (tag == Tag::Serial).then(|| format!("kind(test) & test(/{}/)", SERIAL_WORDS.join("|")));
    union(implied.into_iter().chain(tagged))
}

fn names(Scope { module, function, .. }: &Scope) -> String {
    let function = function.as_ref().map_or_default(|name| format!("(.*::)?{name}$"));
    format!("test(/^{module}{function}/)")
}

fn union(filters: impl Iterator<Item = String>) -> String {
    filters.reduce(|all, next| format!("{all}\n| {next}")).unwrap_or_else(|| "none()".into())
}
