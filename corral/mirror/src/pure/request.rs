//! Requests to change a setting, and their results.
//!
//! The mirror creates an empty znode below [`REQUESTS`] for each mirrored setting, and a writer sets its
//! data. Writers cannot create znodes, so a secret setting cannot be written at all. The znode of the same
//! name below [`RESULTS`] has the outcome, and the version of the request that the outcome belongs to.

use serde::{Deserialize, Serialize};

use super::api::{self, Api, Fault};
use super::kind::Kind;
use super::rules::Rules;
use super::secret::is_secret_value;
use super::tree::{Tree, Write};

pub(crate) const REQUESTS: &str = "/requests";
pub(crate) const RESULTS: &str = "/results";

/// CloudStack's limit for the value of a setting, in characters.
const VALUE_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub(crate) enum Outcome {
    /// Recorded before the request is sent, so that no mirror sends the request a second time. A repetition
    /// could undo a later change that was made in CloudStack.
    Applying,
    Applied,
    Refused {
        error: String,
    },
    Unknown {
        error: String,
    },
}

#[derive(Serialize, Deserialize)]
struct Record {
    version: i32,
    #[serde(flatten)]
    outcome: Outcome,
}

fn record(tree: &Tree, name: &str) -> Option<Record> {
    serde_json::from_slice(tree.0.get(&format!("{RESULTS}/{name}"))?).ok()
}

/// Returns whether this version of a setting's request znode still has to be applied.
pub(crate) fn is_pending(tree: &Tree, name: &str, version: i32) -> bool {
    version > 0
        && version > record(tree, name).map_or(0, |record| record.version)
        && tree.contains(&Kind::Setting.path(name))
}

/// Returns the write that reports the outcome of a request.
pub(crate) fn report(tree: &Tree, name: &str, version: i32, outcome: Outcome) -> Vec<Write> {
    let data = serde_json::to_vec(&Record { version, outcome }).expect("a result should serialize to JSON");
    Vec::from_iter(tree.put(&format!("{RESULTS}/{name}"), &data))
}

/// Returns the writes that close the requests that were interrupted while they were being applied.
pub(crate) fn plan_interrupted(tree: &Tree) -> Vec<Write> {
    let records = tree.children(RESULTS).filter_map(|(name, _)| Some((name, record(tree, name)?)));
    let interrupted = records.filter(|(_, record)| record.outcome == Outcome::Applying);
    let unknown =
        || Outcome::Unknown { error: "the mirror was interrupted while it applied the value".into() };
    interrupted.flat_map(|(name, record)| report(tree, name, record.version, unknown())).collect()
}

/// Returns the writes that give each mirrored setting a request znode, and remove all other requests.
pub(crate) fn plan_znodes(tree: &Tree, rules: &Rules) -> Vec<Write> {
    let is_wanted = |name: &str| {
        rules.applies_settings && !rules.excludes_setting(name) && tree.contains(&Kind::Setting.path(name))
    };
    let request = |name: &str| format!("{REQUESTS}/{name}");
    // The order matters if the writes are interrupted. A request without its result would be applied again,
    // and a new request znode with an old result would not be applied at all.
    let mut writes = Vec::new();
    for (name, _) in tree.children(REQUESTS).filter(|(name, _)| !is_wanted(name)) {
        writes.extend(tree.remove(&request(name)));
    }
    for (name, _) in
        tree.children(RESULTS).filter(|(name, _)| !is_wanted(name) || !tree.contains(&request(name)))
    {
        writes.extend(tree.remove(&format!("{RESULTS}/{name}")));
    }
    for (name, _) in tree.children(Kind::Setting.directory()) {
        if is_wanted(name) && !tree.contains(&request(name)) {
            writes.push(Write::Create(request(name), Vec::new()));
        }
    }
    writes
}

/// Asks CloudStack to give a setting the value in a request znode.
pub(crate) fn apply(api: &dyn Api, name: &str, data: &[u8]) -> Outcome {
    let refused = |error: &str| Outcome::Refused { error: error.into() };
    let Ok(value) = str::from_utf8(data) else { return refused("the value is not UTF-8") };
    if value.chars().count() > VALUE_MAX {
        return refused(&format!("the value is longer than {VALUE_MAX} characters"));
    }
    if is_secret_value(value) {
        return refused("the value appears to contain a secret; set it through CloudStack's API instead");
    }
    match api::call(api, "updateConfiguration", &[("name", name), ("value", value)]) {
        Ok(_) => Outcome::Applied,
        Err(error) => match &error.fault {
            Fault::Refused { code: 400..500 | 531, text } if !is_secret_value(text) => refused(text),
            Fault::Refused { code: 400..500 | 531, .. } => refused(&error.summary()),
            // An internal error can occur after CloudStack has stored the value.
            _ => Outcome::Unknown { error: error.summary() },
        },
    }
}
