//! Checks the URL and the secret of a webhook.

use axum::http::Uri;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Decodes a signing secret in the format of Standard Webhooks: `whsec_`, then 24 to 64 bytes in base64.
pub fn webhook_key(secret: &str) -> Option<Vec<u8>> {
    STANDARD.decode(secret.strip_prefix("whsec_")?).ok().filter(|key| (24..=64).contains(&key.len()))
}

/// Returns the scheme, host and port of an HTTP or HTTPS URL. The other parts may contain credentials.
pub(crate) fn origin(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let (scheme, host) = (uri.scheme_str()?, uri.host()?);
    let port = uri.authority()?.as_str().rsplit('@').next()?.strip_prefix(host)?;
    let has_valid_port = port.is_empty() || uri.port_u16().is_some_and(|port| port > 0);
    (["http", "https"].contains(&scheme) && !host.is_empty() && has_valid_port)
        .then(|| format!("{scheme}://{host}{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_omits_the_credentials_and_the_path() {
        assert_eq!(
            origin("https://me:token@example.com:8443/token?a=token").unwrap(),
            "https://example.com:8443"
        );
        assert_eq!(origin("http://[::1]/hook").unwrap(), "http://[::1]");
        for url in [
            "",
            "example.com",
            "/hook",
            "ftp://example.com/",
            "http://",
            "http://a b/",
            "http://a:99999/",
            "http://a:x",
        ] {
            assert_eq!(origin(url), None, "{url}");
        }
    }

    #[test]
    fn secret_needs_its_prefix_and_24_to_64_bytes() {
        let secret = |bytes: usize| format!("whsec_{}", STANDARD.encode(vec![7; bytes]));
        assert_eq!(
            [23, 24, 64, 65].map(|bytes| webhook_key(&secret(bytes)).is_some()),
            [false, true, true, false]
        );
        assert_eq!(webhook_key(&secret(32)[6..]), None);
    }
}
