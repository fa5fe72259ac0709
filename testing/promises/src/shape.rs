//! Lists the field paths and types of a JSON value.

use serde_json::Value;

use crate::entries::Entries;

/// Adds the path and type of a JSON value, and of every value nested in it, to `entries`, as in
/// `LABEL $.servers[].id: number`.
pub(crate) fn add(entries: &mut Entries, label: &str, value: &Value) {
    walk(entries, &format!("{label} $"), value);
}

fn walk(entries: &mut Entries, path: &str, value: &Value) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| walk(entries, &format!("{path}[]"), item));
            "array"
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                // IDs and znode paths are data, not field names.
                let is_data = key.starts_with(|c: char| c == '/' || c == '-' || c.is_ascii_digit());
                walk(entries, &format!("{path}.{}", if is_data { "*" } else { key }), field);
            }
            "object"
        }
    };
    entries.add(format!("{path}: {kind}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_of_a_json_document_lists_every_field_path_with_its_type() {
        let mut entries = Entries::default();
        add(&mut entries, "ls", &serde_json::json!([{"id": 1, "by": {"0x1": true}}, {"id": null}]));
        let expected = "ls $: array\nls $[]: object\nls $[].id: number\nls $[].id: null\n\
                        ls $[].by: object\nls $[].by.*: boolean";
        assert_eq!(entries, Entries::parse(expected));
    }
}
