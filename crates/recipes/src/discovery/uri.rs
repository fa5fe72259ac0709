//! URI templates for service instances.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::ServiceInstance;

/// A URI template with fields in braces, such as `{scheme}://{address}:{port}/`. Mirrors Curator's `UriSpec`.
///
/// The built-in fields are `scheme` (`https` if the instance has a TLS port, otherwise `http`), `name`, `id`,
/// `address`, `port`, `ssl-port`, `registration-time-utc` and `service-type`. `{[}` and `{]}` produce literal
/// braces. The caller of [`build`](Self::build) can supply other fields. An unknown field expands to an empty
/// string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UriSpec {
    #[serde(default)]
    parts: Vec<UriPart>,
}

/// A part of a [`UriSpec`]: either literal text or the name of a field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UriPart {
    /// The literal text or the field name.
    #[serde(default)]
    pub value: String,
    /// Whether `value` is a field name.
    #[serde(default)]
    pub variable: bool,
}

/// An error from parsing a URI template.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UriSpecError {
    /// A `{` appears inside a field.
    #[error("'{{' at byte {at} opens a URI template field inside another field")]
    Nested {
        /// The byte offset of the brace.
        at: usize,
    },
    /// A `}` has no matching `{`.
    #[error("'}}' at byte {at} has no matching opening brace")]
    NotOpen {
        /// The byte offset of the brace.
        at: usize,
    },
    /// The last field is not closed.
    #[error("the URI template field that opens at byte {at} is not closed")]
    NotClosed {
        /// The byte offset of the opening brace.
        at: usize,
    },
}

impl UriSpec {
    /// Parses a template.
    ///
    /// # Errors
    ///
    /// Fails if the braces are unbalanced or nested.
    pub fn parse(text: &str) -> Result<Self, UriSpecError> {
        let mut parts = Vec::new();
        let mut opened = None;
        let mut start = 0;
        for (at, brace) in text.match_indices(['{', '}']) {
            let piece = &text[start..at];
            let part = |value: &str, variable| UriPart { value: value.to_owned(), variable };
            match (brace, opened) {
                ("{", Some(_)) => return Err(UriSpecError::Nested { at }),
                ("{", None) => {
                    if !piece.is_empty() {
                        parts.push(part(piece, false));
                    }
                    opened = Some(at);
                }
                (_, None) => return Err(UriSpecError::NotOpen { at }),
                (_, Some(_)) => {
                    if !piece.is_empty() {
                        parts.push(part(piece.trim(), true));
                    }
                    opened = None;
                }
            }
            start = at + brace.len();
        }
        if let Some(at) = opened {
            return Err(UriSpecError::NotClosed { at });
        }
        if start < text.len() {
            parts.push(UriPart { value: text[start..].to_owned(), variable: false });
        }
        Ok(Self { parts })
    }

    /// Returns the parts of the template, in order.
    pub fn parts(&self) -> &[UriPart] {
        &self.parts
    }

    /// Builds a service instance's URI by filling in the template's fields. `variables` supplies values for
    /// additional fields, and can override the built-in ones.
    pub fn build(&self, instance: &ServiceInstance, variables: &BTreeMap<String, String>) -> String {
        let mut uri = String::new();
        for part in &self.parts {
            if !part.variable {
                uri.push_str(&part.value);
            } else if let Some(value) = variables.get(&part.value) {
                uri.push_str(value);
            } else {
                push_field(&mut uri, &part.value, instance);
            }
        }
        uri
    }
}

fn push_field(uri: &mut String, field: &str, instance: &ServiceInstance) {
    let mut number = |value: Option<i64>| {
        if let Some(value) = value {
            // Writing to a String does not fail.
            let _ = write!(uri, "{value}");
        }
    };
    match field {
        "port" => number(instance.port.map(i64::from)),
        "ssl-port" => number(instance.ssl_port.map(i64::from)),
        "registration-time-utc" => number(Some(instance.registration_time_utc)),
        "scheme" => uri.push_str(if instance.ssl_port.is_some() { "https" } else { "http" }),
        "name" => uri.push_str(&instance.name),
        "id" => uri.push_str(&instance.id),
        "address" => uri.push_str(instance.address.as_deref().unwrap_or_default()),
        "service-type" => uri.push_str(instance.service_type.uri_name()),
        "[" => uri.push('{'),
        "]" => uri.push('}'),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uri_template_with_unbalanced_or_nested_braces_is_rejected() {
        for (text, expected) in [
            ("a{b{c}}", UriSpecError::Nested { at: 3 }),
            ("a}b", UriSpecError::NotOpen { at: 1 }),
            ("a{b}{c", UriSpecError::NotClosed { at: 4 }),
        ] {
            assert_eq!(UriSpec::parse(text), Err(expected), "{text}");
        }
    }

    #[test]
    fn uri_template_prefers_variables_to_instance_fields_and_expands_unknown_names_to_nothing() {
        let spec = UriSpec::parse("{scheme}://{address}:{port}/{zone}{nobody-knows}{[}x{]}").unwrap();
        let instance = ServiceInstance::new("web").address("10.0.0.1").port(80);
        let variables =
            BTreeMap::from([("port".to_owned(), "81".to_owned()), ("zone".to_owned(), "eu".to_owned())]);
        assert_eq!(spec.build(&instance, &variables), "http://10.0.0.1:81/eu{x}");
        assert_eq!(spec.build(&instance.ssl_port(443), &BTreeMap::new()), "https://10.0.0.1:80/{x}");
    }
}
