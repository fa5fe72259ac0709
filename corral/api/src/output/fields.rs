//! Groups of fields shared by the responses of several resources.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{AccountId, DomainId, World};
use serde::Serialize;

/// The type of a response field that is a list in CloudStack but is always empty in Corral. It serializes as
/// an empty array.
pub(crate) type EmptyList = [(); 0];

/// Extra API response fields that are stored with a resource, keyed by field name. They are appended to the
/// resource's standard response fields, and override any field of the same name.
pub(crate) type Settings = BTreeMap<String, serde_json::Value>;

/// The account that owns a resource.
#[derive(Serialize)]
pub(crate) struct Owner {
    account: String,
    domainid: DomainId,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain: Option<String>,
    domainpath: String,
}

impl Owner {
    pub(crate) fn new(world: &World, id: AccountId) -> Option<Self> {
        let account = world.accounts.get(&id)?;
        Some(Self {
            account: account.name.clone(),
            domainid: account.domain,
            domain: domain_name(world, account.domain),
            domainpath: domain_path(world, account.domain),
        })
    }
}

pub(crate) fn domain_name(world: &World, id: DomainId) -> Option<String> {
    Some(world.domains.get(&id)?.name.clone())
}

/// Parses a comma-separated list of labels.
pub(crate) fn labels(text: Option<&str>) -> BTreeSet<String> {
    let labels = text.unwrap_or_default().split(',').map(str::trim).filter(|label| !label.is_empty());
    labels.map(str::to_owned).collect()
}

/// Joins labels with commas. Returns `None` if there are none.
pub(crate) fn comma_list(labels: &BTreeSet<String>) -> Option<String> {
    (!labels.is_empty()).then(|| labels.iter().cloned().collect::<Vec<_>>().join(","))
}

/// Returns the full path of a domain, such as `ROOT/a/b`.
pub fn domain_path(world: &World, id: DomainId) -> String {
    let mut names = Vec::new();
    let mut next = Some(id);
    // The length check ends the loop even if damaged records form a cycle.
    while let Some(domain) =
        next.and_then(|id| world.domains.get(&id)).filter(|_| names.len() < world.domains.len())
    {
        names.push(domain.name.as_str());
        next = domain.parent;
    }
    names.reverse();
    names.join("/")
}
