//! Removes the fields that a read-only caller must not see from responses. It works on the finished response, so it
//! also covers the stored results of other users' jobs.

use serde_json::{Map, Value};

/// The fields that can hold a credential. A URL can be a download ticket or contain a password.
const SECRET_FIELDS: &[&str] = &[
    "apikey",
    "password",
    "payloadurl",
    "privatekey",
    "secretkey",
    "sessionkey",
    "token",
    "url",
    "userdata",
];

/// Removes the secret fields at every level.
pub(crate) fn redact(fields: &mut Map<String, Value>) {
    fields.retain(|name, _| !SECRET_FIELDS.iter().any(|secret| secret.eq_ignore_ascii_case(name)));
    fields.values_mut().for_each(redact_value);
}

fn redact_value(value: &mut Value) {
    match value {
        Value::Object(fields) => redact(fields),
        Value::Array(items) => items.iter_mut().for_each(redact_value),
        _ => {}
    }
}
