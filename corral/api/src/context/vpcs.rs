//! Looks up VPCs, their tiers and their ACLs, and checks who may use them.

use corral_model::{
    AccountId, Acl, NetworkId, NetworkRole, NetworkSpec, Resource as _, RuleAction, RuleId, Transaction,
    World,
};

use super::networks::NetworkView;
use super::request::Request;
use crate::error::ApiError;

/// The ID, name and description of each built-in ACL.
pub(crate) const BUILT_IN_ACLS: [(RuleId, &str, &str); 2] = [
    (Acl::DEFAULT_ALLOW, "default_allow", "Allows all incoming and outgoing connections"),
    (Acl::DEFAULT_DENY, "default_deny", "Denies all incoming and outgoing connections"),
];

impl<'a> NetworkView<'a> {
    pub(crate) fn all_vpcs(world: &'a World) -> impl Iterator<Item = Self> {
        Self::all_owned(world).filter(Self::is_vpc)
    }

    /// Returns the VPC of a tier.
    pub(crate) fn parent(&self, world: &'a World) -> Option<Self> {
        Self::find_with_vpcs(world, self.spec()?.parent()?)
    }

    /// Returns the VPC of a tier, and otherwise the network itself.
    pub(crate) fn gateway_network(&self, world: &'a World) -> Self {
        self.parent(world).unwrap_or(*self)
    }

    /// Iterates over the tiers that a VPC's record lists, each with its ACL. Some of them may be deleted.
    fn listed_tiers(&self) -> impl Iterator<Item = (NetworkId, Option<RuleId>)> + use<'a> {
        let vpc = self.spec().and_then(|spec| spec.as_vpc());
        vpc.into_iter().flat_map(|vpc| &vpc.tiers).map(|(&tier, &acl)| (tier, acl))
    }

    /// Returns a VPC's tiers, oldest first.
    pub(crate) fn tiers(&self, world: &'a World) -> Vec<Self> {
        let mut tiers: Vec<_> = self.listed_tiers().filter_map(|(tier, _)| Self::find(world, tier)).collect();
        tiers.sort_by_key(|tier| (tier.spec().map(|spec| spec.created_ms), tier.id));
        tiers
    }

    /// Returns the records of a VPC's tiers, including those that are being deleted. The transaction fails if a tier has
    /// not reached this server's cache yet.
    pub(crate) fn stored_tiers(&self, world: &'a World) -> (Vec<(NetworkId, &'a NetworkSpec)>, Transaction) {
        let (mut tiers, mut complete) = (Vec::new(), Transaction::default());
        for (tier, _) in self.listed_tiers() {
            match world.nets.spec(tier) {
                Some(spec) => tiers.push((tier, &spec.record)),
                None => complete = complete.check_absent(NetworkSpec::path(self.zone, tier)),
            }
        }
        (tiers, complete)
    }

    /// Returns the ACL of one of a VPC's tiers.
    pub(crate) fn acl_of(&self, tier: NetworkId) -> Option<RuleId> {
        self.listed_tiers().find(|(listed, _)| *listed == tier)?.1
    }

    /// Returns the name of a built-in ACL, or of one of this VPC's.
    pub(crate) fn acl_name(&self, id: RuleId) -> Option<&'a str> {
        let built_in = BUILT_IN_ACLS.iter().find(|(known, ..)| *known == id).map(|(_, name, _)| *name);
        built_in.or_else(|| match &self.entry?.rules.get(&id)?.action {
            RuleAction::Acl(acl) => Some(&acl.name),
            _ => None,
        })
    }

    /// Extends `transaction` to list `tier` in this VPC, with the ACL `acl`.
    pub(crate) fn set_tier(
        &self,
        transaction: Transaction,
        tier: NetworkId,
        acl: Option<RuleId>,
    ) -> Result<Transaction, ApiError> {
        let known = self.spec().ok_or_else(|| ApiError::no_such("vpcid", self.id))?;
        if let Some(acl) = acl.filter(|&acl| Acl::built_in_rules(acl).is_none()) {
            self.acl_name(acl).ok_or_else(|| {
                ApiError::parameter(format_args!(
                    "the VPC {} has no ACL with the ID {acl}; list its ACLs with listNetworkACLLists vpcid={}",
                    self.name, self.id
                ))
            })?;
        }
        let mut vpc = known.as_vpc().cloned().unwrap_or_default();
        vpc.tiers.insert(tier, acl);
        let spec = NetworkSpec { role: NetworkRole::Vpc(vpc), ..known.record.clone() };
        Ok(transaction.set(NetworkSpec::path(self.zone, self.id), known, &spec))
    }
}

impl<'a> Request<'a> {
    /// Looks up the VPC whose ID is in parameter `name`, and checks that the caller may use it.
    pub(crate) fn vpc(&self, name: &str) -> Result<NetworkView<'a>, ApiError> {
        let id = self.parameters.required_id(name)?;
        let vpc = NetworkView::find_with_vpcs(self.world, id).filter(NetworkView::is_vpc);
        let (vpc, owner) =
            vpc.zip(vpc.and_then(|it| it.account)).ok_or_else(|| ApiError::no_such(name, id))?;
        self.check_access(owner)?;
        Ok(vpc)
    }

    /// Like [`vpc`](Self::vpc), for the optional parameter `vpcid`.
    pub(crate) fn optional_vpc(&self) -> Result<Option<NetworkView<'a>>, ApiError> {
        self.parameters.is_set("vpcid").then(|| self.vpc("vpcid")).transpose()
    }

    /// Returns the owner of a new resource in `network`, which is the owner of an isolated network or a VPC.
    pub(crate) fn owner_in(&self, network: Option<&NetworkView<'_>>) -> Result<AccountId, ApiError> {
        let account = match network.and_then(|network| network.account) {
            Some(owner) if !self.names_owner() => owner,
            Some(owner) => self.owner_or(owner)?,
            None => self.owner()?,
        };
        network.map_or(Ok(()), |network| network.check_usable_by(account)).map(|()| account)
    }

    /// Looks up the tier in the parameter `networkid`, and returns it with its VPC.
    pub(crate) fn tier(&self) -> Result<(NetworkView<'a>, NetworkView<'a>), ApiError> {
        let tier = self.network("networkid")?;
        let vpc = tier.parent(self.world).ok_or_else(|| {
            ApiError::parameter(format_args!(
                "the network {} is not a tier of a VPC, so it has no ACL; use firewall rules or security groups",
                tier.name
            ))
        })?;
        Ok((tier, vpc))
    }
}
