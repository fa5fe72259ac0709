//! Decides whether an unknown parameter may be a misspelt one whose omission widens the change. Real clients send
//! parameters that CloudStack does not define, so a request is refused only if a restriction would be lost.
//!
//! An unknown parameter may stand for an omitted one that [narrows](Parameter::narrows) in two cases:
//!
//! - Their names are similar (`spelling`).
//! - The omitted one could restrict this request (`conditions`), and the value would suit it (`values`).

mod conditions;
mod spelling;
mod values;

use corral_model::World;

use self::conditions::could_restrict;
use self::spelling::resembles;
use self::values::may_be_value;
use super::declaration::Command;
use super::parameter::{Kind, Parameter};
use super::restriction::Restriction;
use crate::auth::caller::Caller;
use crate::parameters::Parameters;

/// A request, with the facts that decide which parameters could restrict it.
#[derive(Clone, Copy)]
pub(super) struct Circumstances<'a> {
    pub(super) command: &'a Command,
    pub(super) parameters: &'a Parameters,
    pub(super) world: &'a World,
    pub(super) caller: Caller,
}

impl Circumstances<'_> {
    /// Returns whether the unknown parameter `name` may stand for an omitted one that would restrict the request.
    pub(super) fn may_be_restriction(self, name: &str, value: &str) -> bool {
        let mut narrowing = self.command.all_parameters().filter(|parameter| parameter.is_narrowing);
        self.may_be_refused(name, value)
            || narrowing.any(|parameter| self.may_stand_for(parameter, name, value))
    }

    /// Returns whether the request might be refused if `name` were spelt correctly.
    fn may_be_refused(self, name: &str, value: &str) -> bool {
        let refused = self.command.restrictions.iter().filter(|it| !matches!(it, Restriction::Ignored(_)));
        let may_be =
            |known: &str| resembles(name, known) || known.ends_with("cidrlist") && value.contains('/');
        !value.is_empty() && refused.flat_map(Restriction::names).copied().any(may_be)
    }

    fn may_stand_for(self, parameter: &Parameter, name: &str, value: &str) -> bool {
        if self.parameters.is_set(parameter.name) {
            // A map can lose one of its fields.
            return parameter.kind == Kind::Map && resembles(name, parameter.name);
        }
        resembles(name, parameter.name)
            || could_restrict(self, parameter.name) && may_be_value(self, parameter, value.trim())
    }
}
