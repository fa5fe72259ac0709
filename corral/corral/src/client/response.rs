//! Reads API responses into the types of `corral-responses`.

use std::ops::Deref;

use corral_daemon::Failure;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

/// A resource with the JSON that it was read from. A row serializes to that JSON, so `--json` also prints the fields
/// that this release does not know, and omits those that an older server does not send.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row<T> {
    resource: T,
    json: Value,
}

impl<T> Row<T> {
    pub(super) const fn json(&self) -> &Value {
        &self.json
    }

    /// Appends a field to the row's JSON.
    pub(crate) fn add_field(&mut self, name: &str, value: impl Serialize) {
        self.json[name] = json!(value);
    }
}

impl<T> Deref for Row<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.resource
    }
}

impl<T> Serialize for Row<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Row<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::Object(Deserialize::deserialize(deserializer)?);
        Ok(Self { resource: T::deserialize(&json).map_err(D::Error::custom)?, json })
    }
}

pub(super) fn parse<T: DeserializeOwned>(json: &Value) -> Result<T, Failure> {
    T::deserialize(json).map_err(|error| {
        Failure::Refused(format!(
            "cannot read the API's response: {error}; use the server's release of corral"
        ))
    })
}

/// Returns the only object or array in a response. Its key differs between commands, even for one kind of resource.
fn content(response: &Value) -> Option<&Value> {
    response.as_object()?.values().find(|member| member.is_object() || member.is_array())
}

/// Reads the resource that a command or its job returns. `registerTemplate` wraps it in an array.
pub(super) fn resource<T: DeserializeOwned>(response: &Value) -> Result<T, Failure> {
    let content = content(response).unwrap_or(response);
    parse(content.get(0).unwrap_or(content))
}

/// Reads the rows of a list. The response for an empty list has no array.
pub(super) fn rows<T: DeserializeOwned>(response: &Value) -> Result<Vec<Row<T>>, Failure> {
    content(response).map_or(Ok(Vec::new()), parse)
}

#[cfg(test)]
mod tests {
    use corral_responses::Template;

    use super::*;

    #[test]
    fn row_prints_the_json_of_the_server_and_not_that_of_its_type() {
        let sent = json!([{ "size": 1, "future": true, "name": "a" }]);
        let listed = rows::<Template>(&json!({ "count": 1, "template": sent })).unwrap();
        assert_eq!((&*listed[0].name, json!(listed).to_string()), ("a", sent.to_string()));
        assert!(rows::<Template>(&json!({})).unwrap().is_empty());
    }

    #[test]
    fn resource_is_read_from_an_object_or_an_array_and_a_wrong_type_is_an_error() {
        for content in [json!({ "name": "a" }), json!([{ "name": "a" }])] {
            assert_eq!(resource::<Template>(&json!({ "template": content })).unwrap().name, "a");
        }
        let error = resource::<Template>(&json!({ "template": { "size": "big" } })).unwrap_err();
        assert!(error.to_string().starts_with("cannot read the API's response"));
    }
}
