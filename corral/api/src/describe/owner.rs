//! The owner of a resource.

use corral_model::{AccountId, World};
use corral_responses as responses;

use crate::output::fields::{domain_name, domain_path};

pub(crate) fn owner(world: &World, id: AccountId) -> Option<responses::Owner> {
    let account = world.accounts.get(&id)?;
    let is_project = account.project.is_some();
    Some(responses::Owner {
        account: if is_project { String::new() } else { account.name.clone() },
        projectid: is_project.then(|| id.to_string()),
        project: is_project.then(|| account.name.clone()),
        domainid: account.domain.to_string(),
        domain: domain_name(world, account.domain),
        domainpath: domain_path(world, account.domain),
    })
}
