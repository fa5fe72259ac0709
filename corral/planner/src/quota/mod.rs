//! Quotas: the usage of accounts and domains, their limits, and the admission of changes that add to the usage.
//!
//! Usage is computed from the records, so no counter can drift. [`claim`] returns writes that make concurrent additions
//! under one limit conflict, and that let the next caller see whether its cache holds the earlier additions.

mod cluster_state;
mod destroyed;
mod kinds;
mod usage;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    AccountId, DomainId, Quota, QuotaId, QuotaTurn, Resource as _, Scope, TemplateId, TemplateState,
    Transaction, World, Write, ZoneId, derive_id,
};
use uuid::Uuid;

pub use self::cluster_state::admit_growth;
pub use self::kinds::{Amounts, ResourceType};
pub use self::usage::{Usage, affected, new_tenants};

/// The maximum number of public IP addresses of an account without a quota on them. It does not apply to root
/// administrators. The value is CloudStack's default.
pub const ACCOUNT_ADDRESSES_MAX: usize = 20;

/// An account or domain that has a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// An account or a project.
    Account(AccountId),
    /// A domain, with all its accounts and subdomains.
    Domain(DomainId),
}

impl Holder {
    /// Returns the id of the holder's quota record.
    pub fn id(self) -> QuotaId {
        match self {
            Self::Account(id) => Uuid::from(id).into(),
            Self::Domain(id) => Uuid::from(id).into(),
        }
    }

    /// Returns the holder's limit in the API's unit, or `None` if it is unlimited.
    ///
    /// As in CloudStack, root administrators and the root domain have no limits, and a domain without a limit of its own
    /// has that of its nearest ancestor.
    pub fn limit(self, world: &World, kind: ResourceType) -> Option<u64> {
        match self.own_limit(world, kind) {
            Some(limit) => limit.try_into().ok(),
            None => self.default_limit(world, kind),
        }
    }

    /// Returns the limit that applies although [`limit`](Self::limit) is `None`.
    pub fn implicit_limit(self, world: &World, kind: ResourceType) -> Option<u64> {
        let is_capped = matches!(self, Self::Account(id) if !world.is_root_admin(id));
        (is_capped && kind == ResourceType::PublicIp && self.limit(world, kind).is_none())
            .then_some(ACCOUNT_ADDRESSES_MAX as u64)
    }

    /// Returns the limit that the holder has without one of its own.
    pub fn default_limit(self, world: &World, kind: ResourceType) -> Option<u64> {
        let scope = match self {
            Self::Account(id) => Scope::Account(id),
            Self::Domain(id) => Scope::Domain(id),
        };
        let default = |index: usize| Some(world.setting(kind.defaults()[index]?, scope));
        let limit = match self {
            Self::Account(id) if world.is_root_admin(id) => None,
            Self::Domain(DomainId::ROOT) => None,
            Self::Account(id) if world.is_project(id) => default(2),
            Self::Account(_) => default(0),
            Self::Domain(id) => {
                let mut ancestors = domain_and_ancestors(world, id).skip(1);
                ancestors.find_map(|id| Self::Domain(id).own_limit(world, kind)).or_else(|| default(1))
            }
        };
        limit?.try_into().ok()
    }

    fn own_limit(self, world: &World, kind: ResourceType) -> Option<i64> {
        world.quotas.get(&self.id())?.limits.get(kind.name()).copied()
    }

    /// Returns a phrase such as "the account ada".
    pub fn describe(self, world: &World) -> String {
        match self {
            Self::Account(id) => {
                let kind = if world.is_project(id) { "project" } else { "account" };
                format!("the {kind} {}", world.accounts.get(&id).map_or("", |it| &it.name))
            }
            Self::Domain(id) => format!("the domain {}", world.domains.get(&id).map_or("", |it| &it.name)),
        }
    }
}

/// The reason why a change is not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The change would exceed a limit. The text says which.
    Exceeded(String),
    /// The cache lacks an earlier change under the same limit. Ask again when the cache has changed.
    Stale,
}

/// Iterates over a domain and its ancestors.
fn domain_and_ancestors(world: &World, domain: DomainId) -> impl Iterator<Item = DomainId> {
    let parent = |domain: &DomainId| world.domains.get(domain)?.parent;
    // The bound ends the loop even if damaged records form a cycle.
    core::iter::successors(Some(domain), parent).take(world.domains.len())
}

/// Returns the holders that limit any of `kinds` for an account.
pub fn limiting(world: &World, account: AccountId, kinds: &[ResourceType]) -> Vec<Holder> {
    let Some(record) = world.accounts.get(&account).filter(|_| !world.is_root_admin(account)) else {
        return Vec::new();
    };
    let all = [Holder::Account(account)]
        .into_iter()
        .chain(domain_and_ancestors(world, record.domain).map(Holder::Domain));
    all.filter(|holder| kinds.iter().any(|&kind| holder.limit(world, kind).is_some())).collect()
}

/// Returns whether the API caps one of `kinds` for an account even without a quota. The API checks that cap against its
/// cache, so the change must claim the account's quota.
fn is_capped(world: &World, account: AccountId, kinds: &[ResourceType]) -> bool {
    kinds.contains(&ResourceType::PublicIp) && !world.is_root_admin(account)
}

/// Checks that `holders` have room for `growth`. A resource that does not grow may be over its limit. The error
/// may name resources of `owner`, the account that grows, but never those of a domain's other accounts.
///
/// # Errors
/// A limit would be exceeded, or the cache is stale.
pub fn check(
    world: &World,
    usage: &Usage,
    holders: &[Holder],
    owner: Option<AccountId>,
    growth: Amounts,
) -> Result<(), Refusal> {
    let mut turns = holders.iter().filter_map(|holder| world.quotas.get(&holder.id())?.turn);
    if turns.any(|turn| !world.quota_turns.contains_key(&turn)) {
        return Err(Refusal::Stale);
    }
    for &holder in holders {
        for kind in growth.kinds() {
            let Some(limit) = holder.limit(world, kind) else { continue };
            let (limit, used) = (limit.saturating_mul(kind.scale()), usage.of(holder)[kind]);
            if used.saturating_add(growth[kind]) > limit {
                let advice = owner.and_then(|owner| destroyed::advice(world, owner, kind));
                return Err(Refusal::Exceeded(format!(
                    "{} would exceed its quota of {}: the limit is {}, the usage is {}, and this needs {} more; \
                     {}, or ask an administrator to raise the quota",
                    holder.describe(world),
                    kind.title(),
                    kind.show(limit),
                    kind.show(used),
                    kind.show(growth[kind]),
                    advice.as_deref().unwrap_or("remove unused resources"),
                )));
            }
        }
    }
    Ok(())
}

/// Returns a copy of a quota's record, or an empty record if there is none yet.
pub fn record(world: &World, id: QuotaId) -> Quota {
    let empty = || Quota { is_of_project: world.is_project(Uuid::from(id).into()), ..Quota::default() };
    world.quotas.get(&id).map_or_else(empty, |known| known.record.clone())
}

/// Returns a transaction that fails unless the cache holds all resources that were added with a [`claim`] on a quota.
pub fn check_unclaimed(world: &World, zone: ZoneId, id: QuotaId) -> Transaction {
    let quota = record(world, id);
    let unchanged = Transaction::default().check_same(quota.znode(zone, id), world.quotas.get(&id));
    let missing = quota.turn.into_iter().filter(|turn| !world.quota_turns.contains_key(turn));
    missing.fold(unchanged, |all, turn| all.check_absent(QuotaTurn::path(zone, turn)))
}

/// Returns the writes that take the turn of a quota. They must follow the writes that add to the usage. `change` may
/// modify the quota's record.
pub fn claim(world: &World, zone: ZoneId, id: QuotaId, change: impl FnOnce(&mut Quota)) -> Transaction {
    let (known, mut quota) = (world.quotas.get(&id), record(world, id));
    change(&mut quota);
    let previous = quota.turn;
    let turn = derive_id(previous.map_or(Uuid::from(id), Uuid::from), 0);
    quota.turn = Some(turn);
    let claimed = Transaction::default().put(quota.znode(zone, id), known, &quota);
    let claimed = previous.into_iter().fold(claimed, |all, old| all.delete(QuotaTurn::path(zone, old)));
    claimed.create(QuotaTurn::path(zone, turn), &QuotaTurn {})
}

/// Returns a cluster state that holds only the records that `transaction` creates or changes.
pub fn written_by(transaction: &Transaction) -> World {
    let mut written = World::default();
    for write in &transaction.writes {
        if let Write::Create { path, data } | Write::Set { path, data, .. } = write {
            // Only the empty znodes with which a transaction checks for absence cannot be decoded.
            let _ = written.apply_znode(path, Some((data, 0)));
        }
    }
    written
}

/// Admits a change that writes the records in `written`. Returns the writes to append to its transaction, which are
/// empty if the change adds nothing that has a limit.
///
/// # Errors
/// A limit would be exceeded, or the cache is stale.
pub fn admit(world: &World, written: &World, now_ms: i64) -> Result<Transaction, Refusal> {
    let mut claims = Transaction::default();
    let Some((zone, _)) = world.zone() else { return Ok(claims) };
    let mut affected = affected(world, written);
    affected.retain(|&account, kinds| {
        is_capped(world, account, kinds) || !limiting(world, account, kinds).is_empty()
    });
    let mut homes = Vec::new();
    for (home, kind) in new_tenants(world, written) {
        homes.extend(
            domain_and_ancestors(world, home)
                .map(Holder::Domain)
                .filter(|it| it.limit(world, kind).is_some()),
        );
    }
    if affected.is_empty() && homes.is_empty() {
        return Ok(claims);
    }
    let stored = ResourceType::SecondaryStorage;
    if affected.keys().any(|&account| !limiting(world, account, &[stored]).is_empty())
        && usage::copies_upload(world, written, now_ms)
    {
        return Err(Refusal::Exceeded(format!(
            "the copy cannot be checked against the quota of {}, because a volume has no size until it is uploaded; \
             wait for the upload to finish",
            stored.title()
        )));
    }
    let (before, after) =
        (Usage::with(world, &World::default(), now_ms), Usage::with(world, written, now_ms));
    let mut claimed = Vec::new();
    for (&account, kinds) in &affected {
        let mut holders = limiting(world, account, kinds);
        for &holder in &holders {
            check(world, &before, &[holder], Some(account), after.of(holder).beyond(before.of(holder)))?;
        }
        let is_download = |id: &TemplateId| {
            let template = &written.templates[id];
            template.account == account
                && template.state == TemplateState::Fetching
                && !world.templates.contains_key(id)
        };
        let downloads: Vec<_> = written.templates.keys().copied().filter(is_download).collect();
        let own = Holder::Account(account);
        if (!downloads.is_empty() || is_capped(world, account, kinds)) && !holders.contains(&own) {
            check(world, &before, &[own], None, Amounts::default())?;
            holders.push(own);
        }
        for holder in holders {
            if !claimed.contains(&holder) {
                claimed.push(holder);
                let note =
                    |quota: &mut Quota| quota.unmeasured.extend(downloads.iter().filter(|_| holder == own));
                claims.writes.extend(claim(world, zone, holder.id(), note).writes);
            }
        }
    }
    for holder in homes {
        check(world, &before, &[holder], None, after.of(holder).beyond(before.of(holder)))?;
        if !claimed.contains(&holder) {
            claimed.push(holder);
            claims.writes.extend(claim(world, zone, holder.id(), |_| {}).writes);
        }
    }
    Ok(claims)
}

/// Checks that the owners of the new jobs in `written` have fewer pending jobs than their limit.
///
/// The check claims no quota, because that would make an account's commands wait for each other. Concurrent requests can
/// therefore exceed the limit, and so can one command that queues several jobs.
///
/// # Errors
/// An owner has reached the limit. The text says which.
pub fn admit_jobs(world: &World, written: &World) -> Result<(), String> {
    let new = written.jobs.specs().filter(|(id, _)| !world.jobs.contains_key(id));
    for account in new.map(|(_, job)| job.account).collect::<BTreeSet<_>>() {
        let holder = Holder::Account(account);
        let Some(limit) = holder.limit(world, ResourceType::PendingJob) else { continue };
        let pending = world.unfinished_jobs().filter(|job| job.account == account).count();
        if pending as u64 >= limit {
            return Err(format!(
                "{} would exceed its quota of pending jobs: the limit is {limit}; wait for a job to finish",
                holder.describe(world)
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
