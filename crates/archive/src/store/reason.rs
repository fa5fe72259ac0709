//! Turns a store's error into one line that is safe to log.

/// Condenses an error message to one line. From an S3 error document, keeps only the error code and message,
/// because Amazon S3 includes the access key and session token in other XML elements.
pub(super) fn summarize(text: &str) -> String {
    let start = ["<?xml", "<Error"].into_iter().filter_map(|tag| text.find(tag)).min();
    let (before, document) = text.split_at(start.unwrap_or(text.len()));
    let element = |name: &str| {
        let (_, rest) = document.split_once(&format!("<{name}>"))?;
        rest.split('<').next()
    };
    let details: Vec<_> = ["Code", "Message"].into_iter().filter_map(element).collect();
    format!("{before} {}", details.join(": ")).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_from_s3_error_responses() {
        for (text, expected) in [
            ("no space\nleft", "no space left"),
            (
                "400: <?xml version=\"1.0\"?>\n<Error><Code>InvalidToken</Code><Message>Bad token.</Message>\
                 <Token-0>secret</Token-0></Error>",
                "400: InvalidToken: Bad token.",
            ),
            ("403: <Error><Code>Denied</Code><CanonicalRequest>x-amz-security-token:secret", "403: Denied"),
            ("403: <Error><AWSAccessKeyId>secret", "403:"),
        ] {
            assert_eq!(summarize(text), expected);
        }
    }
}
