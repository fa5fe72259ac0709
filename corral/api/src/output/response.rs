//! Encodes a command's result or error as an HTTP response, in JSON or XML.

use std::collections::BTreeMap;
use std::io;

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use corral_responses as responses;
use quick_xml::Writer;
use quick_xml::escape::escape;
use quick_xml::events::{BytesDecl, BytesText, Event};
use serde_json::{Map, Value};

use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::parameters::Parameters;

/// The response format that a client requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    Json,
    Xml,
}

impl ResponseFormat {
    /// Reads the `response` parameter. The default is XML.
    pub(crate) fn from_parameters(parameters: &Parameters) -> Self {
        match parameters.text("response") {
            Ok(Some(form)) if form.eq_ignore_ascii_case("json") => Self::Json,
            _ => Self::Xml,
        }
    }
}

/// The maximum length, in bytes, of an error message that is copied into the `x-description` header. Clients
/// reject responses with very long headers.
const DESCRIPTION_MAX: usize = 2048;

/// Returns the name of the response's root element or key.
fn root(command: &str, error: Option<&ApiError>) -> String {
    // Use only alphanumeric command names here. Anything else could inject a script that a browser would run.
    let is_name = command.chars().all(|letter| letter.is_ascii_alphanumeric());
    match error {
        Some(error) if error.code == 432 || !is_name => "errorresponse".into(),
        _ if command == "listLdapConfigurations" => "ldapconfigurationresponse".into(),
        _ if command == "addIpToNic" => "addiptovmnicresponse".into(),
        _ if command == "restoreVirtualMachine" => "restorevmresponse".into(),
        _ if command == "enableStorageMaintenance" => "prepareprimarystorageformaintenanceresponse".into(),
        _ if command == "cancelStorageMaintenance" => "cancelprimarystoragemaintenanceresponse".into(),
        _ => format!("{}response", command.to_lowercase()),
    }
}

/// Builds the HTTP response for a command's result or error.
pub(crate) fn respond(form: ResponseFormat, command: &str, result: Result<Answer, ApiError>) -> Response {
    let root = root(command, result.as_ref().err());
    let status = result.as_ref().err().map_or(200, |error| error.code);
    let text = result.as_ref().err().map(|error| error.text.clone());
    let fields = result.unwrap_or_else(|error| {
        Answer::new(&responses::ErrorResponse {
            uuid_list: Vec::new(),
            errorcode: error.code,
            cserrorcode: error.cs_error_code(),
            errortext: error.text,
            details: error.details,
        })
    });
    let (kind, mut body) = match form {
        ResponseFormat::Json => ("application/json; charset=UTF-8", json(&root, &fields)),
        ResponseFormat::Xml => ("text/xml; charset=UTF-8", xml(&root, &fields)),
    };
    // Release the buffer's spare capacity, because the server's memory budget counts only its length.
    body.shrink_to_fit();
    let mut response = Response::new(Body::from(body));
    *response.status_mut() =
        StatusCode::from_u16(status).expect("an API error code should be a valid HTTP status");
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    let text = text.filter(|text| text.len() <= DESCRIPTION_MAX);
    if let Some(text) = text.and_then(|text| HeaderValue::from_str(&text).ok()) {
        response.headers_mut().insert("x-description", text);
    }
    response
}

fn json(root: &str, answer: &Answer) -> String {
    serde_json::to_string(&BTreeMap::from([(root, answer)])).expect("a response should have only string keys")
}

fn xml(root: &str, answer: &Answer) -> String {
    let mut writer = Writer::new(Vec::new());
    writer
        .write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))
        .and_then(|()| write_object(&mut writer, root, answer.fields()))
        .expect("writing to memory should not fail");
    String::from_utf8(writer.into_inner()).expect("the generated XML should be valid UTF-8")
}

fn write_object(writer: &mut Writer<Vec<u8>>, name: &str, fields: &Map<String, Value>) -> io::Result<()> {
    let content =
        |writer: &mut _| fields.iter().try_for_each(|(name, value)| write_field(writer, name, value));
    writer.create_element(name).write_inner_content(content).map(drop)
}

/// Writes a JSON value as XML. An array becomes one element per item, each named `name`.
fn write_field(writer: &mut Writer<Vec<u8>>, name: &str, value: &Value) -> io::Result<()> {
    let text = match value {
        Value::Array(items) => return items.iter().try_for_each(|item| write_field(writer, name, item)),
        Value::Object(fields) => return write_object(writer, name, fields),
        Value::String(text) => escape_text(text),
        other => other.to_string(),
    };
    writer.create_element(name).write_text_content(BytesText::from_escaped(text)).map(drop)
}

/// Escapes text, and replaces the characters that XML cannot represent.
fn escape_text(text: &str) -> String {
    let is_invalid = |character: char| match character {
        '\t' | '\n' | '\r' => false,
        other => other.is_control() || matches!(other, '\u{fffe}' | '\u{ffff}'),
    };
    // Responses keep carriage returns literal, but `escape` would turn them into character references.
    text.replace(is_invalid, "\u{fffd}").split('\r').map(escape).collect::<Vec<_>>().join("\r")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_command_name_is_not_used_as_the_root_element_of_the_response() {
        let refused = ApiError::unauthorized();
        assert_eq!(root("listZones", Some(&refused)), "listzonesresponse");
        assert_eq!(root("a><script>", Some(&refused)), "errorresponse");
    }

    #[test]
    fn list_is_encoded_as_xml() {
        let zones = serde_json::json!([{ "id": "a", "name": "<&>" }, { "id": "b" }]);
        let fields = Answer::new(&serde_json::json!({ "count": 2, "zone": zones }));
        let expected = "<?xml version=\"1.0\" encoding=\"UTF-8\"?><listzonesresponse><count>2</count>\
            <zone><id>a</id><name>&lt;&amp;&gt;</name></zone><zone><id>b</id></zone></listzonesresponse>";
        assert_eq!(xml("listzonesresponse", &fields), expected);
    }

    #[test]
    fn xml_text_is_escaped_and_empty_elements_have_end_tags() {
        let answer =
            Answer::new(&serde_json::json!({ "a": "'\"\r\n\t\u{7}\u{ffff}", "b": "", "c": {}, "d": [] }));
        let written = xml("r", &answer);
        assert!(
            written.ends_with("<r><a>&apos;&quot;\r\n\t\u{fffd}\u{fffd}</a><b></b><c></c></r>"),
            "{written}"
        );
    }
}
