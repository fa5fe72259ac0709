//! Lists the field paths and types that a JSON Schema describes. The names of the schema's type definitions
//! are left out of the list.

use serde_json::Value;

use crate::entries::Entries;

/// Whether a JSON Schema describes input that callers supply or output that they receive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// The schema describes input from callers, so its required fields are recorded as part of the interface.
    Input,
    Output,
}

/// Adds one line per field of `schema` to `entries`, such as `LABEL $.image.tag: string`. `$ref` references
/// are resolved in `document`.
pub(crate) fn add(
    entries: &mut Entries,
    label: &str,
    document: &Value,
    schema: &Value,
    direction: Direction,
) {
    Walker { entries, document, direction, references: Vec::new() }.walk(&format!("{label} $"), schema);
}

struct Walker<'a> {
    entries: &'a mut Entries,
    document: &'a Value,
    direction: Direction,
    /// The `$ref` references that are currently being expanded. Used to avoid endless expansion of recursive
    /// types.
    references: Vec<&'a str>,
}

impl<'a> Walker<'a> {
    fn walk(&mut self, path: &str, schema: &'a Value) {
        if let Some(reference) = schema["$ref"].as_str()
            && let Some(target) = self.document.pointer(reference.trim_start_matches('#'))
            && !self.references.contains(&reference)
        {
            self.references.push(reference);
            self.walk(path, target);
            self.references.pop();
        }
        for kind in list(&schema["type"]).iter().filter_map(Value::as_str) {
            self.entries.add(format!("{path}: {kind}"));
        }
        for value in list(&schema["enum"]).iter().chain(list(&schema["const"])) {
            self.entries.add(format!("{path} = {value}"));
        }
        if self.direction == Direction::Input {
            for name in list(&schema["required"]).iter().filter_map(Value::as_str) {
                self.entries.add(format!("{path} requires {name}"));
            }
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let field_path = format!("{path}.{name}");
            let before = self.entries.len();
            self.walk(&field_path, field);
            let has_entries = self.entries.after(&format!("{field_path}: ")).next().is_some();
            if self.entries.len() == before && !has_entries {
                self.entries.add(format!("{field_path}: any"));
            }
        }
        for (keyword, suffix) in
            [("items", "[]"), ("additionalProperties", ".*"), ("allOf", ""), ("anyOf", ""), ("oneOf", "")]
        {
            list(&schema[keyword]).iter().for_each(|part| self.walk(&format!("{path}{suffix}"), part));
        }
    }
}

/// Returns the value of a JSON Schema keyword as a list. Many keywords accept either a list or a single
/// value.
fn list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(values) => values,
        single => std::slice::from_ref(single),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_the_fields_of_a_json_schema_follows_references_but_does_not_expand_recursive_ones() {
        let document = serde_json::json!({"Node": {"type": "object", "required": ["kind"], "properties": {
            "kind": {"enum": ["a"]}, "data": {}, "children": {"type": "array", "items": {"$ref": "#/Node"}},
        }}});
        let mut entries = Entries::default();
        add(&mut entries, "n", &document, &serde_json::json!({"$ref": "#/Node"}), Direction::Input);
        let expected = "n $: object\nn $ requires kind\nn $.kind = \"a\"\nn $.data: any\nn $.children: array";
        assert_eq!(entries, Entries::parse(expected));
    }
}
