//! JSON output formatted exactly like ZooKeeper's, including whitespace (Jackson's default pretty printer).

use serde_json::{Map, Value};

/// The fields of a response, in output order.
pub(super) type Fields = Map<String, Value>;

pub(super) fn fields<const N: usize>(fields: [(&str, Value); N]) -> Fields {
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Formats `fields` as a JSON object.
pub(super) fn print(fields: &Fields) -> String {
    let mut out = String::new();
    object(fields, 0, &mut out);
    out
}

fn value(value: &Value, depth: usize, out: &mut String) {
    match value {
        Value::Object(fields) => object(fields, depth, out),
        Value::Array(items) => {
            out.push('[');
            for (i, item) in items.iter().enumerate() {
                out.push_str(if i == 0 { " " } else { ", " });
                self::value(item, depth, out);
            }
            out.push_str(" ]");
        }
        // Numbers, strings, booleans and null need no special formatting.
        scalar => out.push_str(&scalar.to_string()),
    }
}

fn object(fields: &Fields, depth: usize, out: &mut String) {
    if fields.is_empty() {
        out.push_str("{ }");
        return;
    }
    out.push('{');
    for (i, (name, field)) in fields.iter().enumerate() {
        out.push_str(if i == 0 { "\n" } else { ",\n" });
        indent(depth + 1, out);
        out.push_str(&Value::from(name.as_str()).to_string());
        out.push_str(" : ");
        value(field, depth + 1, out);
    }
    out.push('\n');
    indent(depth, out);
    out.push('}');
}

fn indent(depth: usize, out: &mut String) {
    out.extend(std::iter::repeat_n("  ", depth));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The expected output comes from Apache ZooKeeper 3.9.5.
    #[test]
    fn json_objects_are_formatted_as_in_zookeeper() {
        let Value::Object(fields) = json!({
            "connections": [
                { "remote_socket_address": "127.0.0.1:1", "avg_latency": 6.5 },
                { "remote_socket_address": "127.0.0.1:2", "avg_latency": 0.0 }
            ],
            "secure_connections": [],
            "current_config": {},
            "expiry_time_to_session_ids": { "3682500": [72057831652130816_i64, 1] },
            "text": "a\n\"b\"\u{e9}\u{1}",
            "error": null
        }) else {
            unreachable!("the literal is an object")
        };
        let expected = r#"{
  "connections" : [ {
    "remote_socket_address" : "127.0.0.1:1",
    "avg_latency" : 6.5
  }, {
    "remote_socket_address" : "127.0.0.1:2",
    "avg_latency" : 0.0
  } ],
  "secure_connections" : [ ],
  "current_config" : { },
  "expiry_time_to_session_ids" : {
    "3682500" : [ 72057831652130816, 1 ]
  },
  "text" : "a\n\"b\"é\u0001",
  "error" : null
}"#;
        assert_eq!(print(&fields), expected);
    }
}
