//! The declaration of a command's response, from which `listApis` derives its fields.

use std::borrow::Cow;

use corral_responses::{ApiField, Nothing, Success};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::Value;

/// The type of the object that a command returns. For a list it is the type of a row, and for an asynchronous command
/// that of the job's result.
#[derive(Clone, Copy)]
pub(crate) struct ResponseType {
    name: fn() -> Cow<'static, str>,
    schema: fn(&mut SchemaGenerator) -> Schema,
}

impl ResponseType {
    pub(super) const fn of<T: JsonSchema>() -> Self {
        Self { name: T::schema_name, schema: T::json_schema }
    }

    /// Returns the name of the type in `corral-responses`.
    pub(crate) fn name(self) -> Cow<'static, str> {
        (self.name)()
    }

    /// Returns whether the type describes a resource, which makes the commands that return it related.
    pub(super) fn is_resource(self) -> bool {
        ![Success::schema_name(), Nothing::schema_name()].contains(&self.name())
    }

    /// Returns the fields, sorted by name.
    pub(super) fn fields(self) -> Vec<ApiField> {
        let schema = (self.schema)(&mut SchemaGenerator::default());
        let properties = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
        let mut fields: Vec<_> = properties
            .map(|(name, field)| ApiField { name: name.clone(), kind: type_name(field).into() })
            .collect();
        fields.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        fields
    }
}

/// Returns CloudStack's name for the type of the field with this JSON schema.
fn type_name(field: &Value) -> &str {
    if let Some(name) = field["cloudstackType"].as_str() {
        return name;
    }
    // The type of an optional field is a list, whose second item is `null`.
    match (field["type"].as_str().or(field["type"][0].as_str()), field["format"].as_str()) {
        (Some("string"), _) => "string",
        (Some("boolean"), _) => "boolean",
        (Some("integer"), Some("int16")) => "short",
        (Some("integer"), Some("int64" | "uint64")) => "long",
        (Some("integer"), _) => "integer",
        (Some("number"), _) => "double",
        (Some("array"), _) => "list",
        _ => "responseobject",
    }
}

#[cfg(test)]
mod tests {
    use corral_responses::{Account, Alert, ConsoleEndpoint, HostMetrics, Job};

    use super::*;

    #[test]
    fn fields_have_cloudstack_types() {
        for (response, expected) in [
            (
                ResponseType::of::<Account>(),
                "created:date vmtotal:integer iptotal:long user:list domain:string",
            ),
            (ResponseType::of::<Alert>(), "type:short cleared:date"),
            (ResponseType::of::<ConsoleEndpoint>(), "success:boolean websocket:map"),
            (ResponseType::of::<HostMetrics>(), "cpuloadaverage:double hostha:responseobject podname:string"),
            (ResponseType::of::<Job>(), "jobresult:responseobject"),
        ] {
            let fields: Vec<_> =
                response.fields().iter().map(|it| format!("{}:{}", it.name, it.kind)).collect();
            for field in expected.split(' ') {
                assert!(fields.iter().any(|it| it == field), "{field} is not in {fields:?}");
            }
        }
    }
}
