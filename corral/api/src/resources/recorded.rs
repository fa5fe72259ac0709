//! Resource settings that have no effect, but that the API stores and returns because clients such as Ansible
//! compare them with the values they requested.

use corral_model::Notes;
use serde_json::Value;

use crate::command::{Kind, Parameter};
use crate::error::ApiError;
use crate::parameters::Parameters;

/// The stored settings that accept only a fixed set of values, as pairs of parameter name and allowed values.
const CHOICES: [(&str, &[&str]); 4] = [
    ("bits", &["32", "64"]),
    ("cachemode", &["none", "writeback", "writethrough", "hypervisor_default"]),
    ("provisioningtype", &["thin", "sparse", "fat"]),
    ("storagetype", &["local", "shared"]),
];

/// Stores each of `settings` that is present in the request. An empty value removes the setting.
pub(super) fn store(
    notes: &mut Notes,
    settings: &[Parameter],
    parameters: &Parameters,
) -> Result<(), ApiError> {
    // The commands for ISOs declare only some of the settings of templates.
    let is_sent = |setting: &&Parameter| parameters.declares(setting.name) && parameters.has(setting.name);
    for &Parameter { name, kind, .. } in settings.iter().filter(is_sent) {
        let field = if name == "cachemode" { "cacheMode" } else { name };
        let Some(text) = parameters.text(name)? else {
            notes.settings.remove(field);
            continue;
        };
        if let Some((_, choices)) = CHOICES.iter().find(|(known, _)| *known == name)
            && !choices.iter().any(|choice| choice.eq_ignore_ascii_case(text))
        {
            return Err(invalid!(name = text, "must be one of {}", choices.join(", ")));
        }
        let value = match kind {
            Kind::Flag => Value::from(parameters.flag(name, false)),
            Kind::Integer => Value::from(parameters.read::<i32>(name)?),
            _ => Value::from(text),
        };
        notes.settings.insert(field.into(), value);
    }
    Ok(())
}
