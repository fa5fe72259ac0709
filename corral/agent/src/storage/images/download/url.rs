//! The URL of a download, and the resolution of redirects against it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use url::Position;

use super::Cause;

/// The characters to percent-encode in a redirect's `Location` header. They are not valid in URLs, but
/// servers send them anyway.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// The characters that the `url` crate would encode or interpret in a path or query, as a browser does. That would
/// invalidate the signature of a pre-signed URL, so they are encoded for the parser, and decoded again for the request.
const SHIELDED: &AsciiSet = &CONTROLS.add(b'%').add(b'\'').add(b'\\').add(b'^').add(b'{').add(b'}');

/// An `http` or `https` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    /// The URL without its credentials and fragment, and with the [`SHIELDED`] characters encoded.
    parsed: url::Url,
    /// The URL's credentials in the form `user:password`, still percent-encoded.
    credentials: Option<String>,
}

impl Url {
    /// Parses an absolute URL. Error messages do not include the URL, because it may contain a password.
    pub(super) fn parse(text: &str) -> Result<Self, Cause> {
        Self::resolve(None, text.as_bytes())
    }

    /// Resolves the `Location` of a redirect. Credentials are kept only for the same scheme, host and port.
    pub(super) fn join(&self, location: &[u8]) -> Result<Self, Cause> {
        let mut next = Self::resolve(Some(&self.parsed), location)?;
        if next.credentials.is_none() && next.origin() == self.origin() {
            next.credentials.clone_from(&self.credentials);
        }
        Ok(next)
    }

    fn resolve(base: Option<&url::Url>, reference: &[u8]) -> Result<Self, Cause> {
        let (credentials, text) = split_credentials(&escape(reference));
        let text = percent_encode(text.as_bytes(), SHIELDED).to_string();
        let parsed = url::Url::options().base_url(base).parse(&text);
        let parsed = parsed.map_err(|error| format!("the URL is invalid: {error}"))?;
        if !["http", "https"].contains(&parsed.scheme()) {
            return Err("only http and https URLs can be downloaded".into());
        }
        if parsed.authority().contains('@') {
            return Err("the URL is invalid: exactly two slashes must precede its user name".into());
        }
        Ok(Self { parsed, credentials })
    }

    pub(super) fn is_https(&self) -> bool {
        self.parsed.scheme() == "https"
    }

    /// The host's name or address, without brackets. An address has its canonical form here and in all requests, so a
    /// proxy cannot read a form such as `0x7f.1` differently from the check of the address.
    pub(super) fn host(&self) -> &str {
        self.parsed[Position::BeforeHost..Position::AfterHost].trim_matches(['[', ']'])
    }

    pub(super) fn port(&self) -> u16 {
        self.parsed.port_or_known_default().expect("HTTP and HTTPS should have default ports")
    }

    pub(super) fn host_and_port(&self) -> String {
        format!("{}:{}", &self.parsed[Position::BeforeHost..Position::AfterHost], self.port())
    }

    /// Returns the value of the `Host` header. A default port is omitted, because including it would
    /// invalidate the signature of a pre-signed URL.
    pub(super) fn host_header(&self) -> &str {
        self.parsed.authority()
    }

    pub(super) fn origin(&self) -> String {
        self.parsed[..Position::AfterPort].to_owned()
    }

    /// Returns the HTTP request target, which is the URL's path followed by its query string.
    pub(super) fn target(&self) -> String {
        percent_decode_str(&self.parsed[Position::BeforePath..]).decode_utf8_lossy().into_owned()
    }

    /// The value of the `Authorization` header, if the URL has credentials.
    pub(super) fn authorization(&self) -> Option<String> {
        let credentials = self.credentials.as_deref()?;
        let mut decoded: Vec<u8> = percent_decode_str(credentials).collect();
        if !credentials.contains(':') {
            decoded.push(b':');
        }
        Some(format!("Basic {}", STANDARD.encode(decoded)))
    }
}

/// Splits a URL into its credentials and the rest. This is done before parsing, so that a password may contain any
/// punctuation that does not end the authority.
fn split_credentials(url: &str) -> (Option<String>, String) {
    let is_scheme = |start: &str| start.is_empty() || start.ends_with(':') && !start.contains(['/', '?']);
    let Some((scheme, rest)) = url.split_once("//").filter(|(start, _)| is_scheme(start)) else {
        return (None, url.to_owned());
    };
    let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    match authority.rsplit_once('@') {
        Some((credentials, server)) => (Some(credentials.to_owned()), format!("{scheme}//{server}{target}")),
        None => (None, url.to_owned()),
    }
}

/// Percent-encodes the bytes that a URL cannot contain, and drops the fragment.
fn escape(text: &[u8]) -> String {
    percent_encode(text.split(|byte| *byte == b'#').next().unwrap_or_default(), ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_parsed_into_host_port_and_request_target() {
        for (text, expected) in [
            ("http://a.example/b:c@d", ("a.example", 80, "/b:c@d")),
            ("https://user:word@a.example:8080?x", ("a.example", 8080, "/?x")),
            ("HTTPS://[::1]#x", ("::1", 443, "/")),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.host(), url.port(), url.target().as_str()), expected, "{text}");
        }
        for text in ["http://", "http://:80/", "http://a.example:65536/", "/image", "ftp://a.example/"] {
            assert!(Url::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn host_is_the_same_for_the_address_check_and_for_a_proxy() {
        let base = Url::parse("http://b.example/").unwrap();
        for (authority, host) in [
            ("0x7f.1", "127.0.0.1"),
            ("2130706433", "127.0.0.1"),
            ("0177.0.0.01.", "127.0.0.1"),
            ("a.example@127.1", "127.0.0.1"),
            ("a.example\\@127.0.0.1", "127.0.0.1"),
            ("127.0.0.1#@a.example", "127.0.0.1"),
            ("127.0.0.1?@a.example", "127.0.0.1"),
            ("[::FFFF:127.0.0.1]", "[::ffff:7f00:1]"),
            ("XN--bcher-kva.example", "xn--bcher-kva.example"),
            ("a_b.example.", "a_b.example."),
        ] {
            let url = Url::parse(&format!("http://{authority}/a")).unwrap();
            assert_eq!((url.host(), url.host_header()), (host.trim_matches(['[', ']']), host), "{authority}");
            assert_eq!((url.origin(), url.host_and_port()), (format!("http://{host}"), format!("{host}:80")));
            assert_eq!(base.join(format!("//{authority}/a").as_bytes()).unwrap(), url);
        }
        for authority in ["127.0.0.1\\.a.example", "127.0.0.%31", "127.0.0.\t1", "１27.0.0.1", "/u@a.example"]
        {
            assert!(Url::parse(&format!("http://{authority}/a")).is_err(), "{authority}");
        }
        for location in ["\\\\127.0.0.1/a", "/\\127.0.0.1/a", "?a=http://u@127.0.0.1/"] {
            assert_eq!(base.join(location.as_bytes()).unwrap().origin(), base.origin(), "{location}");
        }
    }

    #[test]
    fn path_and_query_of_a_signed_url_are_sent_unchanged() {
        let punctuation = "!$%&'()*+,-.:;=@[\\]^_{|}~";
        let base = Url::parse("https://a.example/").unwrap();
        for target in [
            "/a%2fb%2F//%2e%2E/%25%zz?",
            "/a?disposition=attachment%3B%20filename*=UTF-8''a.img&Signature=a%2Bb+c/~_%3d",
            &format!("/{punctuation}?{punctuation}/../?"),
        ] {
            let url = Url::parse(&format!("https://a.example{target}")).unwrap();
            for url in [url.join(b"").unwrap(), base.join(target.as_bytes()).unwrap(), url] {
                assert_eq!(url.target(), target);
            }
        }
    }

    #[test]
    fn brackets_must_enclose_an_ipv6_address_that_is_the_whole_host() {
        for server in ["a[fd00::1]:8443", "a[b]", "[a.example]", "[]", "[::1]a", "[::1]a:80"] {
            assert!(Url::parse(&format!("http://{server}/a")).is_err(), "{server}");
        }
        assert_eq!(Url::parse("http://[fd00::1]:8443/a").unwrap().host_and_port(), "[fd00::1]:8443");
    }

    #[test]
    fn passwords_may_contain_unescaped_punctuation() {
        for password in ["a^b", "a|b", "{a}", "a\\b", "a[b", "a]b", "a@b", "a:b"] {
            let url = Url::parse(&format!("http://u:{password}@a.example:81/x")).unwrap();
            assert_eq!((url.host(), url.port(), url.target().as_str()), ("a.example", 81, "/x"));
            let expected = format!("Basic {}", STANDARD.encode(format!("u:{password}")));
            assert_eq!(url.authorization(), Some(expected));
        }
    }

    #[test]
    fn a_relative_redirect_may_contain_a_colon() {
        let base = Url::parse("http://a.example/b/c").unwrap();
        for location in ["disk_10:00.img", "10:00.img", "d/e:f"] {
            assert_eq!(base.join(location.as_bytes()).unwrap().target(), format!("/b/{location}"));
        }
        assert!(base.join(b"svn+ssh://a.example/d").is_err());
    }

    #[test]
    fn redirected_download_keeps_its_credentials_only_if_it_stays_on_the_same_server() {
        let base = Url::parse("https://u:p@a.example/b/c?d").unwrap();
        for (location, expected) in [
            ("e f", "https://u:p@a.example/b/e%20f"),
            ("../../é?g=http://h", "https://u:p@a.example/%C3%A9?g=http://h"),
            ("/e/.", "https://u:p@a.example/e/"),
            ("?e", "https://u:p@a.example/b/c?e"),
            ("#e", "https://u:p@a.example/b/c?d"),
            ("https://A.example:443/e", "https://u:p@a.example/e"),
            ("//b.example/e", "https://b.example/e"),
            ("http://a.example/e", "http://a.example/e"),
            ("https://a.example:444/e", "https://a.example:444/e"),
        ] {
            assert_eq!(base.join(location.as_bytes()).unwrap(), Url::parse(expected).unwrap(), "{location}");
        }
        assert!(base.join(b"file:///image").is_err());
    }
}
