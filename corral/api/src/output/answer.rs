//! The response to an API command, before it is encoded as JSON or XML.
//!
//! `corral-responses` declares the responses as structs whose fields have CloudStack's names. Clients see the
//! fields in declaration order. Unknown values are omitted, because clients would treat a `null` as a real
//! value.

use corral_model::JobId;
use corral_responses::{QueuedJob, Success};
use serde::Serialize;
use serde_json::{Map, Value};

/// The serialized fields of a response. The default is the empty response.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(crate) struct Answer(Map<String, Value>);

impl Answer {
    /// Serializes a response struct. If `#[serde(flatten)]` produces the same field name twice, the field
    /// appears once, in the position of the first occurrence and with the value of the last.
    pub(crate) fn new(fields: &impl Serialize) -> Self {
        match serialize(fields) {
            Value::Object(fields) => Self(fields),
            other => unreachable!("a response should serialize to a JSON object, not {other}"),
        }
    }

    /// Creates a response with one field, such as `{"user": {...}}`.
    pub(crate) fn named(name: &str, value: &impl Serialize) -> Self {
        Self(Map::from_iter([(name.into(), serialize(value))]))
    }

    pub(crate) fn success() -> Self {
        Self::new(&Success { success: true })
    }

    /// Creates the response of an asynchronous command.
    pub(crate) fn job(id: JobId) -> Self {
        Self::new(&QueuedJob { jobid: id.to_string(), id: None })
    }

    /// Creates the response of a change that CloudStack answers with a list of one row. Lists use `list::List`.
    pub(crate) fn single_row(name: &str, row: &impl Serialize) -> Self {
        Self(Map::from_iter([("count".into(), 1.into()), (name.into(), vec![serialize(row)].into())]))
    }

    /// Removes the rows from a list response, leaving only `count`.
    pub(crate) fn keep_only_count(&mut self) {
        self.0.retain(|name, _| name == "count");
    }

    /// Removes a field, and moves the last field into its position.
    pub(crate) fn swap_remove(&mut self, name: &str) {
        self.0.swap_remove(name);
    }

    /// The value of a field, or `null` if there is no such field.
    pub(crate) fn field(&self, name: &str) -> &Value {
        self.0.get(name).unwrap_or(&Value::Null)
    }

    /// Sets a field. A new field comes last.
    pub(crate) fn insert(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.into(), value.into());
    }

    pub(crate) fn fields(&self) -> &Map<String, Value> {
        &self.0
    }

    pub(crate) const fn fields_mut(&mut self) -> &mut Map<String, Value> {
        &mut self.0
    }

    pub(crate) fn into_fields(self) -> Map<String, Value> {
        self.0
    }
}

pub(crate) fn serialize(value: &impl Serialize) -> Value {
    serde_json::to_value(value).expect("a response should have only string keys")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flattened_json_field_overwrites_an_earlier_field_with_the_same_name_and_keeps_its_position() {
        #[derive(Serialize)]
        struct Example {
            bits: u8,
            name: &'static str,
            #[serde(flatten)]
            settings: Map<String, Value>,
        }
        let settings = [("added".into(), true.into()), ("bits".into(), 32.into())].into_iter().collect();
        let answer = Answer::new(&Example { bits: 64, name: "a", settings });
        assert_eq!(serde_json::to_string(&answer).unwrap(), r#"{"bits":32,"name":"a","added":true}"#);
    }
}
