//! A service instance and its JSON representation.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;
use zabra_client::{Client, CreateMode};

use super::{Payload, UriSpec};
use crate::common::local_address;

/// The type of a registration, which determines the lifetime of the instance's znode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ServiceType {
    /// The instance's znode is ephemeral, so it is deleted when the session of the registering process ends.
    #[default]
    Dynamic,
    /// The instance's znode is persistent and remains until the instance is unregistered. Unlike `Permanent`
    /// instances, these can be expired by Curator's REST server.
    Static,
    /// The znode is persistent until it is unregistered.
    Permanent,
    /// The instance's znode is ephemeral and sequential. Its name is the instance id followed by a sequence
    /// number.
    DynamicSequential,
}

impl ServiceType {
    /// Returns `true` if the znode is ephemeral.
    pub const fn is_dynamic(self) -> bool {
        matches!(self, Self::Dynamic | Self::DynamicSequential)
    }

    pub(super) const fn create_mode(self) -> CreateMode {
        match self {
            Self::Dynamic => CreateMode::Ephemeral,
            Self::DynamicSequential => CreateMode::EphemeralSequential,
            Self::Static | Self::Permanent => CreateMode::Persistent,
        }
    }

    pub(super) const fn uri_name(self) -> &'static str {
        match self {
            Self::Dynamic => "dynamic",
            Self::Static => "static",
            Self::Permanent => "permanent",
            Self::DynamicSequential => "dynamic_sequential",
        }
    }
}

/// One instance of a service. Mirrors Curator's `ServiceInstance` and has the same JSON format.
///
/// ```
/// use zabra_recipes::discovery::ServiceInstance;
///
/// let instance = ServiceInstance::new("web").address("10.0.0.7").port(8080);
/// assert_eq!(instance.name, "web");
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ServiceInstance {
    /// The name of the service. Must be a single path component.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The instance id, unique within the service. Must be a single path component. Defaults to a random
    /// UUID.
    #[serde(default, deserialize_with = "or_default")]
    pub id: String,
    /// The host name or IP address.
    #[serde(default)]
    pub address: Option<String>,
    /// The plaintext port.
    #[serde(default)]
    pub port: Option<i32>,
    /// The TLS port.
    #[serde(default)]
    pub ssl_port: Option<i32>,
    /// Application-defined data about the instance.
    #[serde(default)]
    pub payload: Option<Payload>,
    /// The registration time, in milliseconds since the Unix epoch.
    #[serde(rename = "registrationTimeUTC", default, deserialize_with = "or_default")]
    pub registration_time_utc: i64,
    /// The type of the registration.
    #[serde(default, deserialize_with = "or_default")]
    pub service_type: ServiceType,
    /// A template for the instance's URI.
    #[serde(default)]
    pub uri_spec: Option<UriSpec>,
    /// Whether a `ServiceProvider` may select this instance. The field is written to the JSON only when it is
    /// `false`, because Curator clients older than 2.12 reject unknown fields. Curator itself writes it only
    /// when configured to (CURATOR-275).
    #[serde(default = "default_true", skip_serializing_if = "is_true")]
    pub enabled: bool,
}

impl ServiceInstance {
    /// Creates an instance with a random id and the current time as its registration time.
    pub fn new(name: impl Into<String>) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            name: name.into(),
            id: Uuid::new_v4().to_string(),
            address: None,
            port: None,
            ssl_port: None,
            payload: None,
            registration_time_utc: i64::try_from(now.as_millis()).unwrap_or(i64::MAX),
            service_type: ServiceType::Dynamic,
            uri_spec: None,
            enabled: true,
        }
    }

    /// Sets the id.
    #[must_use]
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = id.into();
        self
    }

    /// Sets the host name or address.
    #[must_use]
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
        self
    }

    /// Sets the instance's address to the local IP address through which this host reaches the ZooKeeper
    /// servers. Does nothing if the client is not connected. (Curator's builder instead defaults to an
    /// arbitrary local address.)
    #[must_use]
    pub fn address_of_this_host(mut self, client: &Client) -> Self {
        let address = local_address(client);
        if !address.is_empty() {
            self.address = Some(String::from_utf8_lossy(&address).into_owned());
        }
        self
    }

    /// Sets the plaintext port.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port.into());
        self
    }

    /// Sets the TLS port.
    #[must_use]
    pub fn ssl_port(mut self, port: u16) -> Self {
        self.ssl_port = Some(port.into());
        self
    }

    /// Sets the payload.
    #[must_use]
    pub fn payload(mut self, payload: impl Into<Payload>) -> Self {
        self.payload = Some(payload.into());
        self
    }

    /// Sets the type of the registration.
    #[must_use]
    pub fn service_type(mut self, service_type: ServiceType) -> Self {
        self.service_type = service_type;
        self
    }

    /// Sets the URI template.
    #[must_use]
    pub fn uri_spec(mut self, uri_spec: UriSpec) -> Self {
        self.uri_spec = Some(uri_spec);
        self
    }

    /// Sets whether a provider may choose this instance.
    #[must_use]
    pub fn enabled(mut self, enabled: bool) -> Self {
        self.enabled = enabled;
        self
    }

    /// Builds the instance's URI from its template. Returns an empty string if there is no template.
    pub fn uri(&self) -> String {
        self.uri_with(&BTreeMap::new())
    }

    /// Like [`uri`](Self::uri), with additional variables that override the instance's own.
    pub fn uri_with(&self, variables: &BTreeMap<String, String>) -> String {
        self.uri_spec.as_ref().map_or_default(|spec| spec.build(self, variables))
    }

    /// Serializes the instance in the format of Curator's `JsonInstanceSerializer`.
    pub fn to_json(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("a service instance should always serialize to JSON");
        Bytes::from(json)
    }

    /// Deserializes an instance from znode data. Missing fields get Curator's defaults, and unknown fields
    /// are ignored.
    ///
    /// # Errors
    ///
    /// Fails if the data is not a JSON object or a field has the wrong type.
    pub fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        // Parse as a map first, because serde would also accept an array of the fields in order.
        let fields: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(json)?;
        Self::deserialize(serde_json::Value::Object(fields))
    }
}

/// Deserializes `null` as the default value, because Jackson treats `null` like a missing field.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

const fn default_true() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_true(value: &bool) -> bool {
    *value
}

impl UriSpec {
    /// Builds a service instance's URI by filling in the template's fields. `variables` supplies values for
    /// additional fields, and can override the built-in ones.
    pub fn build(&self, instance: &ServiceInstance, variables: &BTreeMap<String, String>) -> String {
        let mut uri = String::new();
        for part in self.parts() {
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
    use serde_json::json;

    use super::*;

    const TEMPLATE: &str = "{scheme}://{address}:{port}/{name}/{ id }?t={registration-time-utc}&s={service-type}\
                            &x={nothing}&{[}{]}{ssl-port}";

    /// Returns JSON documents recorded from Curator 5.9, each paired with the `ServiceInstance` that it
    /// represents. `tests/golden/instances/README.md` explains how to record them.
    fn recorded() -> Vec<(&'static str, &'static str, ServiceInstance)> {
        macro_rules! golden {
            ($name:literal, $instance:expr) => {
                ($name, include_str!(concat!("../../tests/golden/instances/", $name, ".json")), $instance)
            };
        }
        let at =
            |instance: ServiceInstance, time| ServiceInstance { registration_time_utc: time, ..instance };
        let small = || at(ServiceInstance::new("w").id("i").address("a").port(80), 5);
        let template = || UriSpec::parse(TEMPLATE).unwrap();
        let classed = |value: serde_json::Value, class: &str| Payload::from(value).with_class(class);
        vec![
            golden!("minimal", at(ServiceInstance::new("web").id("id-1"), 0)),
            golden!(
                "full-string",
                at(
                    ServiceInstance::new("web")
                        .id("id-2")
                        .address("10.1.2.3")
                        .port(8080)
                        .ssl_port(8443)
                        .payload("a \"payload\" \u{fc}/\u{2028}\u{7}")
                        .service_type(ServiceType::Static)
                        .uri_spec(template()),
                    1_700_000_000_123
                )
            ),
            golden!(
                "full-disabled",
                at(
                    ServiceInstance::new("web")
                        .id("id-3")
                        .address("h\u{f6}st")
                        .port(1)
                        .ssl_port(2)
                        .payload("p")
                        .service_type(ServiceType::Permanent)
                        .uri_spec(template())
                        .enabled(false),
                    1
                )
            ),
            golden!("integer", small().payload(json!(42)).service_type(ServiceType::DynamicSequential)),
            golden!("boolean", small().payload(json!(true))),
            golden!("double", small().payload(json!(1.5))),
            golden!("long", small().payload(classed(json!(42), "java.lang.Long"))),
            golden!(
                "object",
                small().payload(classed(json!({"version": "1.2", "weight": 7}), "Golden$Node"))
            ),
            golden!(
                "map",
                small().payload(classed(json!({"zone": "eu", "n": 3}), "java.util.LinkedHashMap"))
            ),
            golden!("list", small().payload(classed(json!(["x", 1]), "java.util.ArrayList"))),
        ]
    }

    #[test]
    fn service_instance_is_serialized_to_the_same_json_bytes_as_in_curator() {
        for (name, golden, instance) in recorded() {
            assert_eq!(instance.to_json(), golden.as_bytes(), "{name}");
        }
    }

    #[test]
    fn curator_json_deserializes_with_all_fields_preserved() {
        for (name, golden, instance) in recorded() {
            assert_eq!(ServiceInstance::from_json(golden.as_bytes()).unwrap(), instance, "{name}");
        }
        let explicit = include_bytes!("../../tests/golden/instances/minimal-enabled.json");
        assert!(ServiceInstance::from_json(explicit).unwrap().enabled);
    }

    #[test]
    fn uri_templates_match_curator() {
        for (golden, uri) in [
            ("full-string", "https://10.1.2.3:8080/web/id-2?t=1700000000123&s=static&x=&{}8443"),
            ("full-disabled", "https://h\u{f6}st:1/web/id-3?t=1&s=permanent&x=&{}2"),
            ("minimal", ""),
        ] {
            let (.., instance) = recorded().into_iter().find(|(name, ..)| *name == golden).unwrap();
            assert_eq!(instance.uri(), uri);
        }
    }

    #[test]
    fn instance_json_parser_tolerates_missing_and_unknown_fields_like_curator() {
        for json in [
            "{}",
            r#"{"name":null,"id":"1"}"#,
            r#"{"name":"web","id":"1","extra":1,"uriSpec":{"parts":[{"value":"x","variable":true,"q":1}]}}"#,
            r#"{"name":"web","id":"1","serviceType":null,"registrationTimeUTC":null,"port":-1}"#,
            r#"{"name":"web","id":"1","payload":["java.util.ArrayList",[1]]}"#,
        ] {
            ServiceInstance::from_json(json.as_bytes()).unwrap_or_else(|error| panic!("{json}: {error}"));
        }
        for json in ["", "[]", "{", r#"{"name":1}"#, r#"{"serviceType":"OTHER"}"#, "null"] {
            assert!(ServiceInstance::from_json(json.as_bytes()).is_err(), "{json}");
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
