//! Answers: one root, the fields in it, as JSON or XML.

use std::fmt::Write as _;

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::parameters::Parameters;

/// The form in which a client wants its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Json,
    Xml,
}

impl Form {
    /// The form that the parameter `response` asks for.
    pub(crate) fn asked(parameters: &Parameters) -> Self {
        match parameters.text("response") {
            Ok(Some(form)) if form.eq_ignore_ascii_case("json") => Self::Json,
            _ => Self::Xml,
        }
    }
}

/// A page of a list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Page {
    first: usize,
    size: usize,
}

/// The longest error text that is repeated in a header, in bytes. Clients refuse a response with long headers.
const DESCRIPTION_MAX: usize = 2048;

/// The most rows of a page.
const PAGE_MAX: i64 = 500;

impl Page {
    /// The page that is asked for; the first one if none is.
    pub(crate) fn asked(parameters: &Parameters) -> Result<Self, ApiError> {
        let (page, size) = (parameters.read::<i64>("page")?, parameters.read::<i64>("pagesize")?);
        match (page, size) {
            (None, None) => Ok(Self { first: 0, size: PAGE_MAX as usize }),
            (None, Some(-1)) => Ok(Self { first: 0, size: usize::MAX }),
            (Some(page @ 1..), Some(size @ 1..=PAGE_MAX)) => {
                Ok(Self { first: (page as usize - 1).saturating_mul(size as usize), size: size as usize })
            }
            (Some(_), Some(_)) => {
                Err(ApiError::parameter(format_args!("page begins at 1, and pagesize is at most {PAGE_MAX}")))
            }
            _ => Err(ApiError::parameter("page and pagesize go together")),
        }
    }

    /// The answer to a list command: what all matches have in common is their number.
    pub(crate) fn of(self, key: &str, rows: Vec<Value>) -> Value {
        self.render(key, rows, |row| row)
    }

    /// The same for matches of which only those of the page are described.
    pub(crate) fn render<T>(self, key: &str, rows: Vec<T>, describe: impl FnMut(T) -> Value) -> Value {
        let count = rows.len();
        if count == 0 {
            return json!({});
        }
        let rows: Vec<_> = rows.into_iter().skip(self.first).take(self.size).map(describe).collect();
        if rows.is_empty() { json!({ "count": count }) } else { json!({ "count": count, key: rows }) }
    }
}

/// The name of what holds the whole answer.
fn root(command: &str, error: Option<&ApiError>) -> String {
    // What has other letters is no command, and browsers would run a script that stands there.
    let is_name = command.chars().all(|letter| letter.is_ascii_alphanumeric());
    match error {
        Some(error) if error.code == 432 || !is_name => "errorresponse".into(),
        _ if command == "restoreVirtualMachine" => "restorevmresponse".into(),
        _ => format!("{}response", command.to_lowercase()),
    }
}

/// The response to a command.
pub(crate) fn respond(form: Form, command: &str, result: Result<Value, ApiError>) -> Response {
    let root = root(command, result.as_ref().err());
    let status = result.as_ref().err().map_or(200, |error| error.code);
    let text = result.as_ref().err().map(|error| error.text.clone());
    let fields = result.unwrap_or_else(|error| {
        json!({ "uuidList": [], "errorcode": error.code, "cserrorcode": error.detail(), "errortext": error.text })
    });
    let (kind, mut body) = match form {
        Form::Json => ("application/json; charset=UTF-8", json!({ root: fields }).to_string()),
        Form::Xml => ("text/xml; charset=UTF-8", xml(&root, &fields)),
    };
    // Without spare capacity, which the server's memory budget would not count.
    body.shrink_to_fit();
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(status).expect("all codes have three digits");
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    let text = text.filter(|text| text.len() <= DESCRIPTION_MAX);
    if let Some(text) = text.and_then(|text| HeaderValue::from_str(&text).ok()) {
        response.headers_mut().insert("x-description", text);
    }
    response
}

fn xml(root: &str, fields: &Value) -> String {
    let mut text = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?><{root}>");
    write_fields(&mut text, fields);
    write!(text, "</{root}>").expect("a text takes everything");
    text
}

/// Lists repeat their element.
fn write_element(text: &mut String, name: &str, value: &Value) {
    if let Value::Array(items) = value {
        return items.iter().for_each(|item| write_element(text, name, item));
    }
    text.push_str(&format!("<{name}>"));
    match value {
        Value::Object(_) => write_fields(text, value),
        Value::String(value) => {
            for character in value.chars() {
                match character {
                    '&' => text.push_str("&amp;"),
                    '<' => text.push_str("&lt;"),
                    '>' => text.push_str("&gt;"),
                    '"' => text.push_str("&quot;"),
                    '\'' => text.push_str("&apos;"),
                    '\t' | '\n' | '\r' => text.push(character),
                    // XML has no way to write these.
                    other if other.is_control() || matches!(other, '\u{fffe}' | '\u{ffff}') => {
                        text.push('\u{fffd}');
                    }
                    other => text.push(other),
                }
            }
        }
        other => text.push_str(&other.to_string()),
    }
    text.push_str(&format!("</{name}>"));
}

fn write_fields(text: &mut String, fields: &Value) {
    for (name, value) in fields.as_object().into_iter().flatten() {
        write_element(text, name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(pairs: &[(&str, &str)]) -> Result<Page, ApiError> {
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Page::asked(&Parameters::new(&pairs))
    }

    #[test]
    fn pages_of_a_list() {
        let rows = || (0..5).map(Value::from).collect::<Vec<_>>();
        assert_eq!(page(&[]).unwrap().of("x", vec![]), json!({}));
        assert_eq!(page(&[]).unwrap().of("x", rows()), json!({ "count": 5, "x": [0, 1, 2, 3, 4] }));
        assert_eq!(
            page(&[("page", "3"), ("PageSize", "2")]).unwrap().of("x", rows()),
            json!({ "count": 5, "x": [4] })
        );
        assert_eq!(page(&[("page", "4"), ("pagesize", "2")]).unwrap().of("x", rows()), json!({ "count": 5 }));
        assert_eq!(page(&[("pagesize", "-1")]).unwrap().of("x", rows())["count"], 5);
        for refused in [&[("page", "1")][..], &[("pagesize", "5")], &[("page", "0"), ("pagesize", "5")]] {
            assert_eq!(page(refused).unwrap_err().code, 431, "{refused:?}");
        }
        assert_eq!(page(&[("page", "1"), ("pagesize", "501")]).unwrap_err().code, 431);
        assert_eq!(page(&[("page", "x"), ("pagesize", "5")]).unwrap_err().code, 431);
    }

    #[test]
    fn only_a_command_names_its_answer() {
        let refused = ApiError::unauthorized();
        assert_eq!(root("listZones", Some(&refused)), "listzonesresponse");
        assert_eq!(root("a><script>", Some(&refused)), "errorresponse");
    }

    #[test]
    fn the_same_answer_as_xml() {
        let fields = json!({ "count": 2, "zone": [{ "id": "a", "name": "<&>" }, { "id": "b" }] });
        let expected = "<?xml version=\"1.0\" encoding=\"UTF-8\"?><listzonesresponse><count>2</count>\
            <zone><id>a</id><name>&lt;&amp;&gt;</name></zone><zone><id>b</id></zone></listzonesresponse>";
        assert_eq!(xml("listzonesresponse", &fields), expected);
    }
}
