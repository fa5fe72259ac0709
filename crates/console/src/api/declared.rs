//! Refuses names that a route's OpenAPI description lacks. Otherwise a misspelt condition or ACL, or a `dryRun` that the
//! route does not have, would be ignored while the change is made.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use axum::http::Method;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::response::{ApiError, shorten};

/// The OpenAPI document, which a test keeps up to date.
pub(super) static OPENAPI: &[u8] = include_bytes!("../../openapi.json");

static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_slice(OPENAPI).expect("the OpenAPI document should be JSON"));

/// A route's entry in the OpenAPI document.
#[derive(Clone, Copy, Debug)]
pub(super) struct Operation {
    pub(super) method: &'static Method,
    pub(super) path: &'static str,
}

impl Operation {
    fn entry(self) -> &'static Value {
        &DOCUMENT["paths"][self.path][self.method.as_str().to_ascii_lowercase()]
    }

    /// Reads are exempt, because they do no harm, and callers add parameters to bypass caches.
    pub(super) fn check_parameters(self, parameters: &[(String, String)]) -> Result<(), ApiError> {
        if self.method == Method::GET {
            return Ok(());
        }
        let declared = self.entry()["parameters"].as_array().into_iter().flatten();
        let declared = declared.filter_map(|parameter| parameter["name"].as_str());
        check("parameter", parameters.iter().map(|(name, _)| name), &declared.collect())
    }

    pub(super) fn check_fields(self, body: &BTreeMap<String, IgnoredAny>) -> Result<(), ApiError> {
        let reference = &self.entry()["requestBody"]["content"]["application/json"]["schema"]["$ref"];
        let schema = reference.as_str().and_then(|it| DOCUMENT.pointer(it.trim_start_matches('#')));
        // Callers import a page of an export as they have received it.
        let export = (self.path == "/api/v1/import").then(|| &DOCUMENT["components"]["schemas"]["Export"]);
        let schemas = schema.into_iter().chain(export);
        let declared = schemas.filter_map(|schema| schema["properties"].as_object()).flatten();
        check("field", body.keys(), &declared.map(|(name, _)| name.as_str()).collect())
    }
}

fn check<'a>(
    kind: &str,
    mut names: impl Iterator<Item = &'a String>,
    declared: &BTreeSet<&str>,
) -> Result<(), ApiError> {
    let Some(unknown) = names.find(|name| !declared.contains(name.as_str())) else { return Ok(()) };
    let advice = match &Vec::from_iter(declared.iter().copied())[..] {
        [] => format!("This route takes no {kind}s"),
        names => format!("The {kind}s of this route are {}", names.join(", ")),
    };
    let unknown = shorten(unknown.clone());
    Err(ApiError::bad_request(format!("Unknown {kind} {unknown:?}; nothing was changed. {advice}.")))
}
