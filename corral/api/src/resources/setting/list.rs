//! Lists settings and their history.

use std::cmp::Reverse;

use corral_model::settings::{self, Definition, NETWORK_ENCRYPTION, NETWORK_ENCRYPTION_STATUS};
use corral_model::{Scope, SettingHistory, World};
use corral_planner::encryption;
use corral_planner::expiry::Expiry;
use corral_responses as responses;

use super::answer::{describe_change, describe_setting};
use super::scope;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::Page;
use crate::time::now_ms;

pub(super) fn settings(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (scope, parameters) = (scope::requested(request)?.unwrap_or(Scope::Cloud), request.parameters);
    let [name, keyword] = [parameters.text("name")?, parameters.text("keyword")?]
        .map(|it| it.unwrap_or_default().to_lowercase());
    let has_keyword = |setting: &Definition| {
        let value = if setting.is_secret { "".into() } else { request.world.setting_text(setting, scope).0 };
        let texts = [setting.name, setting.description(), setting.category, &value];
        texts.iter().any(|text| text.to_lowercase().contains(&keyword))
    };
    let matches = |setting: &&Definition| {
        setting.allows(scope.kind())
            && parameters.allows("category", setting.category)
            && setting.name.to_lowercase().contains(&name)
            && has_keyword(setting)
    };
    let mut found: Vec<_> = settings::ALL.iter().filter(matches).collect();
    found.sort_by_key(|setting| setting.name);
    let page = Page::from_parameters(parameters)?;
    Ok(page.render("configuration", found, |setting| describe(request.world, setting, scope)))
}

fn describe(world: &World, setting: &Definition, scope: Scope) -> responses::Setting {
    if setting.name == NETWORK_ENCRYPTION_STATUS.definition.name && world.setting(&NETWORK_ENCRYPTION, scope)
    {
        return describe_setting(world, setting, scope, &encryption::status(world), Some(scope));
    }
    let (text, source) = world.setting_text(setting, scope);
    describe_setting(world, setting, scope, &text, source)
}

/// Lists the changes for one scope, or for all of them.
pub(super) fn history(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, only) = (request.world, scope::requested(request)?);
    let (name, keyword) = (request.parameters.text("name")?, request.parameters.text("keyword")?);
    let expiry = Expiry::new(world, now_ms());
    let histories = world.setting_history.values().filter(|it| only.is_none_or(|only| only == it.scope));
    let mut found: Vec<_> = histories
        .flat_map(|history| history.changes.iter().rev().map(|change| (history.scope, change)))
        .filter(|(_, change)| {
            !expiry.has_passed(change.at_ms, SettingHistory::KEPT_MS)
                && name.is_none_or(|name| change.name == name)
                && keyword.is_none_or(|keyword| change.name.contains(keyword))
        })
        .collect();
    found.sort_by_key(|(_, change)| Reverse(change.at_ms));
    let page = Page::from_parameters(request.parameters)?;
    Ok(page.render("configurationchange", found, |(scope, change)| describe_change(world, scope, change)))
}
