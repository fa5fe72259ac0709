//! The owner of a resource.

use corral_model::{AccountId, World};
use corral_responses as responses;

use crate::output::fields::{domain_name, domain_path};

pub(crate) fn owner(world: &World, id: AccountId) -> Option<responses::Owner> {
    let account = world.accounts.get(&id)?;
    Some(responses::Owner {
        account: account.name.clone(),
        domainid: account.domain.to_string(),
        domain: domain_name(world, account.domain),
        domainpath: domain_path(world, account.domain),
    })
}
