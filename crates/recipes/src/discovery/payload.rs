//! The application-defined payload of a service instance, in Jackson's format.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

/// The key in which Jackson stores an object's class name.
const CLASS_KEY: &str = "@class";
/// The Java class name that Curator expects when a service instance's payload is a plain JSON list.
const LIST_CLASS: &str = "java.util.ArrayList";

/// The payload of a [`ServiceInstance`](super::ServiceInstance): any JSON value, with an optional Java class
/// name.
///
/// Curator writes payloads with Jackson's type information. An object has its class in an `@class` field.
/// Lists, and numbers other than `int` and `double`, are wrapped as in `["java.lang.Long", 42]`. Strings,
/// booleans, `int` and `double` are not wrapped.
///
/// A payload read from a Java program keeps its class when it is written back. A payload created in Rust has
/// no class unless you set one with [`with_class`](Self::with_class), and Curator reads such an object as a
/// `LinkedHashMap`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    class: Option<String>,
    value: Value,
}

impl Payload {
    /// Creates a payload from any serializable value.
    ///
    /// # Errors
    ///
    /// Fails if serialization fails or a map has non-string keys.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, serde_json::Error> {
        serde_json::to_value(value).map(Self::from)
    }

    /// Sets the payload's Java class name.
    #[must_use]
    pub fn with_class(mut self, class: impl Into<String>) -> Self {
        self.class = Some(class.into());
        self
    }

    /// Returns the Java class name, if the payload has one.
    pub fn class(&self) -> Option<&str> {
        self.class.as_deref()
    }

    /// Returns the JSON value without the class information.
    pub const fn value(&self) -> &Value {
        &self.value
    }

    /// Returns the value if it is a string.
    pub fn text(&self) -> Option<&str> {
        self.value.as_str()
    }

    /// Deserializes the value as `T`.
    ///
    /// # Errors
    ///
    /// Fails if the value does not match `T`.
    pub fn get<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        T::deserialize(&self.value)
    }

    fn from_jackson(value: Value) -> Self {
        match value {
            Value::Object(mut fields) => {
                let class = match fields.get(CLASS_KEY) {
                    Some(Value::String(class)) => Some(class.clone()),
                    _ => None,
                };
                if class.is_some() {
                    fields.shift_remove(CLASS_KEY);
                }
                Self { class, value: Value::Object(fields) }
            }
            Value::Array(mut items) => match &items[..] {
                [Value::String(class), _] => {
                    let class = Some(class.clone());
                    Self { class, value: items.pop().unwrap_or(Value::Null) }
                }
                // Jackson always wraps a list with its class name, so this array has no type information.
                // Keep it unchanged.
                _ => Self { class: None, value: Value::Array(items) },
            },
            value => Self { class: None, value },
        }
    }

    fn to_jackson(&self) -> Value {
        match (&self.class, &self.value) {
            (Some(class), Value::Object(fields)) => {
                let mut with_class = Map::with_capacity(fields.len() + 1);
                with_class.insert(CLASS_KEY.to_owned(), Value::String(class.clone()));
                with_class.extend(fields.iter().map(|(key, value)| (key.clone(), value.clone())));
                Value::Object(with_class)
            }
            (Some(class), value) => Value::Array(vec![Value::String(class.clone()), value.clone()]),
            (None, Value::Array(_)) => Value::Array(vec![LIST_CLASS.into(), self.value.clone()]),
            (None, value) => value.clone(),
        }
    }
}

impl From<Value> for Payload {
    fn from(value: Value) -> Self {
        Self { class: None, value }
    }
}

impl From<&str> for Payload {
    fn from(text: &str) -> Self {
        Self::from(Value::from(text))
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_jackson().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self::from_jackson)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn service_payload_is_serialized_in_the_json_format_of_the_jackson_library() {
        for (payload, written) in [
            (Payload::from("text"), json!("text")),
            (Payload::from(json!(42)), json!(42)),
            (Payload::from(json!({"zone": "eu"})), json!({"zone": "eu"})),
            (Payload::from(json!(["a", "b"])), json!(["java.util.ArrayList", ["a", "b"]])),
            (
                Payload::from(json!({"n": 1})).with_class("com.example.Node"),
                json!({"@class": "com.example.Node", "n": 1}),
            ),
            (Payload::from(json!(7)).with_class("java.lang.Long"), json!(["java.lang.Long", 7])),
        ] {
            assert_eq!(serde_json::to_value(&payload).unwrap(), written);
            let back: Payload = serde_json::from_value(written).unwrap();
            assert_eq!(back.value(), payload.value());
        }
    }

    #[test]
    fn service_instance_payload_can_be_deserialized_into_a_custom_type() {
        let payload = Payload::of(&[1_u8, 2, 3]).unwrap();
        assert_eq!(payload.get::<Vec<u8>>().unwrap(), [1, 2, 3]);
        assert!(payload.get::<String>().is_err());
        assert_eq!(Payload::from("x").text(), Some("x"));
    }
}
