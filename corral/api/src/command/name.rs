//! The check of the names that requests give to resources.

use corral_model::World;

use super::declaration::Command;
use super::parameter::Parameter;
use crate::change::audit;
use crate::error::ApiError;
use crate::parameters::Parameters;

/// The parameters that hold a new name in a change, unless they are declared otherwise.
const NEW_NAMES: [&str; 4] = ["clustername", "corralname", "name", "username"];

impl Command {
    pub(crate) fn takes_new_name(&self, parameter: &Parameter) -> bool {
        !self.is_reading && parameter.is_new_name.unwrap_or_else(|| NEW_NAMES.contains(&parameter.name))
    }
}

/// Refuses a new name with a blank at either end, which a user could neither see nor type. Trimming it would make
/// Terraform and Ansible miss the resource, and create it again.
pub(super) fn check(command: &Command, sent: &Parameters, world: &World) -> Result<(), ApiError> {
    let is_invisible = |it: char| it.is_whitespace() || ['\u{200b}', '\u{2060}', '\u{feff}'].contains(&it);
    // Ansible repeats the stored name in every update.
    let stored = || audit::name_of(world, sent.id("id").ok()??);
    for parameter in command.all_parameters().filter(|it| command.takes_new_name(it)) {
        if let Some(name) = sent.long_text(parameter.name, usize::MAX)?
            && name.trim_matches(is_invisible) != name
            && stored() != Some(name)
        {
            return Err(invalid!(parameter.name, "begins or ends with a space; remove the space"));
        }
    }
    Ok(())
}
