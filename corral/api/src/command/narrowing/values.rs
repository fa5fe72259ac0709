//! Compares the value of an unknown parameter with the values that a known one takes.

use corral_model::MacAddress;
use uuid::Uuid;

use super::Circumstances;
use crate::command::parameter::{Kind, Parameter};

/// Returns whether `value` could be meant for `parameter`, even if that parameter would refuse its form.
pub(super) fn may_be_value(request: Circumstances<'_>, parameter: &Parameter, value: &str) -> bool {
    let is_reference = ["account", "iptonetworklist", "securitygroupnames"].contains(&parameter.name)
        || parameter.name.ends_with("ids");
    !value.is_empty()
        && match parameter.kind {
            Kind::Flag => ["true", "false", "yes", "no", "on", "off", "1", "0"]
                .iter()
                .any(|word| word.eq_ignore_ascii_case(value)),
            Kind::Short | Kind::Integer | Kind::Long => value.starts_with(|it: char| it.is_ascii_digit()),
            _ if parameter.name.ends_with("cidrlist") => value.contains(['.', ':']),
            _ if parameter.name == "macaddress" => value.parse::<MacAddress>().is_ok(),
            kind if kind == Kind::Id || is_reference => {
                value.split(',').take(100).any(|it| may_refer(request, it.trim()))
            }
            _ => true,
        }
}

/// Returns whether `text` is an ID, or the name of an owner, a network or a security group that the caller may use.
fn may_refer(Circumstances { world, caller, .. }: Circumstances<'_>, text: &str) -> bool {
    let is_usable = |name: &str, owner| name.eq_ignore_ascii_case(text) && caller.may_use(world, owner);
    Uuid::try_parse(text).is_ok()
        || world.accounts.specs().any(|(id, account)| is_usable(&account.name, id))
        || world.nets.specs().any(|(_, it)| is_usable(&it.name, it.account.unwrap_or(caller.account)))
        || world.nets.values().flat_map(|it| it.groups.values()).any(|it| is_usable(&it.name, it.account))
}
