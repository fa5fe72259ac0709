//! The meaning of a parameter's empty value. Such a value usually comes from an unset variable or a failed lookup in a
//! script, so it is refused unless the parameter is declared with an exception.

use super::declaration::Command;
use super::parameter::{Empty, Kind, Parameter};

/// The filters that clients fill from a name or an address which need not be set.
const OPTIONAL_FILTERS: [&str; 8] =
    ["ipaddress", "key", "keypair", "name", "resourceid", "securitygroupname", "username", "value"];

/// The parameters of changes that select nothing and protect nothing.
const DESCRIPTIVE: [&str; 7] =
    ["customer", "description", "displayname", "displaytext", "networkdomain", "reason", "timezone"];

/// The parameters that are compared with stored text, which may consist of blanks.
const LOOKUPS: [&str; 5] = ["account", "currentpassword", "name", "securitygroupname", "username"];

impl Command {
    /// Returns the treatment of an empty value: the one that `parameter` is marked with, or else the one for its name.
    pub(crate) fn if_empty(&self, parameter: &Parameter) -> Empty {
        match (parameter.empty, parameter.name) {
            _ if parameter.is_required => Empty::Refused,
            (Some(marked), _) => marked,
            (None, "zoneid") if !parameter.is_narrowing => Empty::Omitted("A cloud has only one zone"),
            (None, "keyword") if self.is_list() => Empty::Omitted("Clients send an empty search field"),
            (None, name)
                if self.is_list() && parameter.kind == Kind::Text && OPTIONAL_FILTERS.contains(&name) =>
            {
                Empty::MatchesNothing(
                    "Ansible and Cluster API look up resources whose address or ID is not set",
                )
            }
            (None, name) if !self.is_reading && DESCRIPTIVE.contains(&name) => {
                Empty::Omitted("Terraform and Ansible send text attributes that are not set")
            }
            (None, _) => Empty::Refused,
        }
    }

    /// Returns whether `value` is empty in effect: it has only blanks and commas, or is a list with an empty item. No
    /// client means that, so it is refused even if the parameter has an exception. Text that has an exception, or that
    /// is looked up, is taken literally instead.
    pub(super) fn is_blank(&self, parameter: &Parameter, value: &str) -> bool {
        let is_lookup = || LOOKUPS.contains(&parameter.name) && !self.takes_new_name(parameter);
        let mut blank_items = value.split(',').map(|item| item.trim().is_empty());
        match parameter.kind {
            Kind::List => blank_items.any(|is_blank| is_blank),
            Kind::Text if is_lookup() || self.if_empty(parameter) != Empty::Refused => false,
            _ => blank_items.all(|is_blank| is_blank),
        }
    }
}
