//! The responses that describe a setting and a change to it.

use corral_model::settings::{Definition, Kind};
use corral_model::{Scope, ScopeKind, SettingChange, World};
use serde::Serialize;
use uuid::Uuid;

use super::scope::cloudstack_name;
use crate::time::time;

/// CloudStack's group for settings that belong to no other.
pub(super) const GROUP: &str = "Miscellaneous";
pub(super) const SUBGROUP: &str = "Others";

#[derive(Serialize)]
pub(super) struct SettingAnswer {
    name: &'static str,
    /// Missing for a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    defaultvalue: &'static str,
    #[serde(rename = "type")]
    kind: &'static str,
    description: &'static str,
    category: &'static str,
    pub(super) scope: String,
    isdynamic: bool,
    displaytext: String,
    component: &'static str,
    group: &'static str,
    subgroup: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    options: Option<String>,
    /// The kind of scope that the value comes from, or `default`.
    corralsource: &'static str,
    /// The kinds of scope that can have a value.
    corralscopes: Vec<&'static str>,
    corralaccepts: String,
}

impl SettingAnswer {
    /// Describes a setting whose value for `scope` is `text`, and comes from the scope `source`.
    pub(super) fn new(setting: &Definition, scope: Scope, text: &str, source: Option<Scope>) -> Self {
        let words = setting.name.replace('.', " ");
        let (first, rest) = words.split_at(1);
        // Some values of the cloud are always stored, so a stored default does not show that anybody set it.
        let source = source.filter(|&source| source != Scope::Cloud || text != setting.default);
        let scopes = ScopeKind::ALL.into_iter().filter(|&kind| setting.allows(kind));
        Self {
            name: setting.name,
            value: (!setting.is_secret).then(|| text.into()),
            defaultvalue: setting.default,
            kind: match setting.kind {
                _ if setting.is_secret => "Password",
                Kind::Boolean => "Boolean",
                Kind::Integer(..) | Kind::Seconds(..) => "Number",
                Kind::Decimal(..) => "Decimal",
                Kind::Choice(_) | Kind::Text(..) | Kind::ReadOnly => "String",
            },
            description: setting.description(),
            category: setting.category,
            scope: cloudstack_name(scope.kind()).to_lowercase(),
            isdynamic: true,
            displaytext: first.to_uppercase() + rest,
            component: "Corral",
            group: GROUP,
            subgroup: SUBGROUP,
            options: if let Kind::Choice(words) = setting.kind { Some(words.join(",")) } else { None },
            corralsource: source.map_or("default", |source| source.kind().name()),
            corralscopes: scopes.map(ScopeKind::name).collect(),
            corralaccepts: setting.accepted_values(),
        }
    }
}

#[derive(Serialize)]
pub(super) struct ChangeAnswer<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    oldvalue: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    isreset: bool,
    scope: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    scopeid: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scopename: Option<&'a str>,
    username: &'a str,
    account: &'a str,
    created: String,
}

impl<'a> ChangeAnswer<'a> {
    pub(super) fn new(world: &'a World, scope: Scope, change: &'a SettingChange) -> Self {
        Self {
            name: &change.name,
            oldvalue: change.old.as_deref(),
            value: change.new.as_deref(),
            isreset: change.is_reset,
            scope: cloudstack_name(scope.kind()).to_lowercase(),
            scopeid: scope.resource(),
            scopename: scope.resource().and(world.scope_name(scope)),
            username: &change.user,
            account: &change.account,
            created: time(change.at_ms),
        }
    }
}
