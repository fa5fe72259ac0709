//! Reads the JSON body of a change request, and rejects bodies that would take too much memory to parse.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use tokio::time::{Instant, timeout};
use zabra_net::budget::{MIB, Pool, Reservation, SMALL, WAIT_MAX};

use super::ApiError;

/// The maximum size in bytes of an API request body. It is large enough for the data of the largest znodes,
/// escaped as JSON.
const LEN_MAX: usize = 32 * MIB;
/// The timeout for receiving a request body. Without a timeout, a slow client could keep its reserved share
/// of the console's memory indefinitely.
const TIME_MAX: Duration = Duration::from_secs(120);
/// Maximum number of keys and values in a body. An import of 500 znodes with 50 ACL entries each has fewer.
const ITEMS_MAX: usize = 200_000;
/// Maximum nesting depth of arrays and objects. An import has five levels.
const DEPTH_MAX: usize = 32;
/// An upper bound on the JSON parser's memory overhead per key or value, in bytes, excluding the text itself.
/// Unknown fields cost the same, because the parser buffers them too.
const ITEM_COST: usize = 160;

/// An HTTP request body that has been read into memory. It counts towards the console's memory limit until it
/// is dropped.
#[derive(Debug, Default)]
pub(super) struct RequestBody {
    pub(super) bytes: Vec<u8>,
    reservation: Option<Reservation>,
}

pub(super) async fn read(body: Body, pool: &Pool) -> Result<RequestBody, ApiError> {
    timeout(TIME_MAX, collect(body, pool)).await.map_err(|_| {
        let text =
            format!("The request body did not arrive within {TIME_MAX:?}. Send less data in one request.");
        ApiError::new(StatusCode::REQUEST_TIMEOUT, text)
    })?
}

async fn collect(mut body: Body, pool: &Pool) -> Result<RequestBody, ApiError> {
    let too_long = || too_large(&format!("is longer than {} MiB", LEN_MAX / MIB));
    let announced = body.size_hint().exact().map_or(Ok(LEN_MAX), usize::try_from);
    let expected = announced.ok().filter(|len| *len <= LEN_MAX).ok_or_else(too_long)?;
    let mut received = RequestBody::default();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let frame = frame
            .map_err(|error| ApiError::bad_request(format!("The request body cannot be read: {error}.")))?;
        let Ok(data) = frame.into_data() else { continue };
        let len = received.bytes.len() + data.len();
        if len > expected {
            return Err(too_long());
        }
        if len > SMALL && received.reservation.is_none() {
            // Reserve memory for the whole body at once. If several requests each held a partial reservation,
            // they could deadlock waiting for more.
            received.reservation = Some(pool.reserve_by(expected, Instant::now() + WAIT_MAX).await?);
            received.bytes.reserve_exact(expected - received.bytes.len());
        }
        received.bytes.extend_from_slice(&data);
    }
    Ok(received)
}

/// Estimates the memory needed to parse `json` and forward it as a ZooKeeper request. `packet_max` is
/// `jute.maxbuffer`.
///
/// # Errors
/// Fails if the body has too many items, is nested too deeply, or has a string too long for any packet.
pub(super) fn cost(json: &[u8], packet_max: usize) -> Result<usize, ApiError> {
    let Shape { items, depth, longest_string } = Shape::of(json);
    if items > ITEMS_MAX {
        return Err(too_large(&format!("has more than {ITEMS_MAX} keys and values")));
    }
    if depth > DEPTH_MAX {
        return Err(too_large(&format!("is nested more than {DEPTH_MAX} levels deep")));
    }
    // Allow strings of up to twice `jute.maxbuffer`, because base64 is longer than the data that it encodes.
    if longest_string > packet_max.saturating_mul(2).max(SMALL) {
        return Err(too_large(&format!("has a string that exceeds jute.maxbuffer ({packet_max} bytes)")));
    }
    // Count four times the JSON's length, for the copies made to parse, decode and send it. The last term
    // covers an error message that quotes the longest string with escapes.
    Ok(items * ITEM_COST + json.len() * 4 + longest_string.saturating_mul(12))
}

fn too_large(problem: &str) -> ApiError {
    ApiError::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        format!("The request body {problem}. Send less data in one request."),
    )
}

/// Size measurements of a JSON document (item count, nesting depth and longest string), taken without
/// allocating or validating the syntax.
#[derive(Debug, Default, PartialEq, Eq)]
struct Shape {
    /// An upper bound on the number of keys and values below the top level.
    items: usize,
    /// The deepest nesting of arrays and objects.
    depth: usize,
    /// The length of the longest string in bytes. An escape sequence counts as one.
    longest_string: usize,
}

impl Shape {
    fn of(json: &[u8]) -> Self {
        let (mut shape, mut bytes) = (Self::default(), json.iter());
        let mut open = 0_usize;
        while let Some(byte) = bytes.next() {
            match byte {
                b'[' | b'{' => {
                    open += 1;
                    shape.items += 1;
                    shape.depth = shape.depth.max(open);
                }
                b']' | b'}' => open = open.saturating_sub(1),
                b',' | b':' => shape.items += 1,
                b'"' => shape.longest_string = shape.longest_string.max(skip_string(&mut bytes)),
                _ => {}
            }
        }
        shape
    }
}

/// Advances `bytes` past the closing quote of a JSON string, and returns the string's length.
fn skip_string(bytes: &mut std::slice::Iter<'_, u8>) -> usize {
    let mut len = 0;
    while let Some(&byte) = bytes.next().filter(|byte| **byte != b'"') {
        if byte == b'\\' && bytes.next() == Some(&b'u') {
            bytes.nth(3);
        }
        len += 1;
    }
    len
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_size_estimate_ignores_brackets_and_commas_inside_strings() {
        for (json, items, depth, longest_string) in [
            (r#"{"a":[0,0]}"#, 4, 2, 1),
            (r#"["\",[{:\u0001"]"#, 1, 1, 6),
            (r#"["\\",0]"#, 2, 1, 1),
            (r#""open\"#, 0, 0, 5),
            ("]][[],[]]", 4, 2, 0),
        ] {
            assert_eq!(Shape::of(json.as_bytes()), Shape { items, depth, longest_string }, "{json}");
        }
    }
}
