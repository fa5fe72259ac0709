//! DIGEST-MD5 (RFC 2831), the SASL mechanism used when a server is configured with a `DigestLoginModule`.
//! Only authentication is supported, not a SASL security layer.
//!
//! ```text
//!   client                                          server
//!   empty token                              ─►
//!                                            ◄─     realm, nonce
//!   username, nonce, cnonce, response, …     ─►
//!                                            ◄─     rspauth, which proves that the server knows the password, too
//! ```

mod client;
mod server;

use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;
use md5::{Digest, Md5};
use zabra_types::hex;

pub use client::ClientLogin;
pub use server::{LoginRefused, ServerLogin, ServerStep};

/// The service to authenticate to: the client port or the quorum port. The service's realm and URI are hashed
/// into the DIGEST-MD5 response, so a response for one service is invalid for the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A client authenticating to a server.
    Clients,
    /// A server authenticating to another server (`quorum.auth.enableSasl`).
    Quorum,
}

impl Service {
    /// Returns the DIGEST-MD5 realm.
    const fn realm(self) -> &'static str {
        match self {
            Self::Clients => "zk-sasl-md5",
            Self::Quorum => "zk-quorum-sasl-md5",
        }
    }

    /// Returns the `digest-uri`, which is the same on all servers.
    const fn digest_uri(self) -> &'static str {
        match self {
            Self::Clients => "zookeeper/zk-sasl-md5",
            Self::Quorum => "zookeeper-quorum/zk-quorum-sasl-md5",
        }
    }
}

/// The value of the DIGEST-MD5 `nc` (nonce count) directive. It is always 1, because each nonce is used once.
const NONCE_COUNT: &str = "00000001";

/// The name-value pairs of a DIGEST-MD5 message.
#[derive(Debug)]
struct Directives(Vec<(String, String)>);

impl Directives {
    /// Parses `name=value,name="value, quoted \" too"`. Returns `None` if the message is malformed.
    fn read(message: &[u8]) -> Option<Self> {
        // The message is Latin-1 unless it declares `charset=utf-8`.
        let latin: String = message.iter().copied().map(char::from).collect();
        let directives = Self::parse(&latin)?;
        let is_utf8 = !latin.is_ascii()
            && directives.get("charset").is_some_and(|set| set.eq_ignore_ascii_case("utf-8"));
        if is_utf8 { Self::parse(str::from_utf8(message).ok()?) } else { Some(directives) }
    }

    fn parse(text: &str) -> Option<Self> {
        let is_separator = |c: char| c == ',' || c.is_whitespace();
        let mut directives = Vec::new();
        let mut rest = text.trim_matches(is_separator);
        while !rest.is_empty() {
            let (name, after) = rest.split_once('=')?;
            let after = after.trim_start();
            let (value, after) = match after.strip_prefix('"') {
                Some(quoted) => unquote(quoted)?,
                None => {
                    let end = after.find(',').unwrap_or(after.len());
                    (after[..end].trim_end().to_owned(), &after[end..])
                }
            };
            directives.push((name.trim().to_owned(), value));
            rest = after.trim_start_matches(is_separator);
        }
        Some(Self(directives))
    }

    /// Returns the value of the first directive called `name`, ignoring case.
    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| &**value)
    }
}

/// Parses a quoted string whose opening quote has been consumed. Returns the unescaped text and the input
/// after the closing quote.
fn unquote(quoted: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = quoted.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((value, &quoted[at + 1..])),
            '\\' => value.push(chars.next()?.1),
            c => value.push(c),
        }
    }
    None
}

/// The inputs to the DIGEST-MD5 hashes. The client and the server each compute such a hash to prove that they
/// know the password.
#[derive(Clone, Copy)]
struct Exchange<'a> {
    user: &'a str,
    password: &'a str,
    realm: &'a str,
    nonce: &'a str,
    client_nonce: &'a str,
    digest_uri: &'a str,
    /// The authorization identity (`authzid`), if the client sent one.
    authorization: Option<&'a str>,
}

impl Exchange<'_> {
    /// Computes the `response` hash, with which the client proves that it knows the password.
    fn client_proof(&self) -> String {
        self.proof("AUTHENTICATE")
    }

    /// Computes the `rspauth` hash, with which the server proves that it knows the password.
    fn server_proof(&self) -> String {
        self.proof("")
    }

    fn proof(&self, method: &str) -> String {
        let Self { nonce, client_nonce, .. } = *self;
        let secret = hash(&[
            &encode_for_hash(self.user),
            b":",
            &encode_for_hash(self.realm),
            b":",
            &encode_for_hash(self.password),
        ]);
        let (colon, authorization) = match self.authorization {
            Some(name) => (&b":"[..], name.as_bytes()),
            None => (&b""[..], &b""[..]),
        };
        let first =
            hash(&[&secret, b":", nonce.as_bytes(), b":", client_nonce.as_bytes(), colon, authorization]);
        let second = hash(&[method.as_bytes(), b":", self.digest_uri.as_bytes()]);
        let parts = [&hex(&first), nonce, NONCE_COUNT, client_nonce, "auth", &hex(&second)];
        hex(&hash(&[parts.join(":").as_bytes()]))
    }
}

/// Encodes text for hashing: as Latin-1 if it is representable, otherwise as UTF-8.
fn encode_for_hash(text: &str) -> Vec<u8> {
    let latin: Result<Vec<u8>, _> = text.chars().map(|c| u8::try_from(u32::from(c))).collect();
    latin.unwrap_or_else(|_| text.as_bytes().to_vec())
}

fn hash(parts: &[&[u8]]) -> [u8; 16] {
    let mut md5 = Md5::new();
    for part in parts {
        md5.update(part);
    }
    md5.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::vec;

    /// Checks the hashes against the example in RFC 2831, section 4.
    #[test]
    fn digest_md5_response_hashes_match_the_rfc_example() {
        let exchange = Exchange {
            user: "chris",
            password: "secret",
            realm: "elwood.innosoft.com",
            nonce: "OA6MG9tEQGm2hh",
            client_nonce: "OA6MHXh6VqTrRk",
            digest_uri: "imap/elwood.innosoft.com",
            authorization: None,
        };
        assert_eq!(exchange.client_proof(), "d388dad90d4bbd760a152321f2143af7");
        assert_eq!(exchange.server_proof(), "ea40f60335c427b5527b84dbabcdfffd");
    }

    #[test]
    fn digest_md5_parser_accepts_valid_directives_and_rejects_malformed_ones() {
        let read = |message: &[u8]| Directives::read(message).map(|directives| directives.0);
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let cases: [(&[u8], _); 8] = [
            (b"", Some(vec![])),
            (b" , a=b ,, C = d", Some(vec![pair("a", "b"), pair("C", "d")])),
            (b"a=\"b, \\\"c\\\\\",d=", Some(vec![pair("a", "b, \"c\\"), pair("d", "")])),
            (b"a=\"\xe9\"", Some(vec![pair("a", "\u{e9}")])),
            (b"charset=utf-8,a=\"\xc3\xa9\"", Some(vec![pair("charset", "utf-8"), pair("a", "\u{e9}")])),
            (b"charset=utf-8,a=\"\xe9\"", None),
            (b"a", None),
            (b"a=\"b\\", None),
        ];
        for (message, expected) in cases {
            assert_eq!(read(message), expected, "{}", message.escape_ascii());
        }
    }

    /// Runs a full exchange. Returns the authenticated user and whether the client accepted the server's
    /// proof.
    fn log_in(user: &str, password: &str, known: &str) -> Result<(String, bool), LoginRefused> {
        let mut client = ClientLogin::new(Service::Clients, user, password, "cnonce".to_owned());
        let mut server = ServerLogin::new(Service::Clients, "nonce".to_owned());
        let password_of = |name: &str| (name == user).then(|| known.to_owned());
        let Ok(ServerStep::Challenge(challenge)) = server.answer(b"", password_of) else {
            panic!("no challenge");
        };
        let answer = client.answer(&challenge).unwrap().expect("an answer");
        match server.answer(&answer, password_of)? {
            ServerStep::Accepted { user, reply } => Ok((user, client.answer(&reply) == Ok(None))),
            ServerStep::Challenge(_) => panic!("a second challenge"),
        }
    }

    #[test]
    fn client_and_server_authenticate_each_other() {
        for (user, password) in
            [("bob", "secret"), ("b\"o,b\\", "\"p=w, "), ("Jürgen", "geheim€"), ("漢", "字")]
        {
            assert_eq!(log_in(user, password, password), Ok((user.to_owned(), true)), "{user}");
            let refused = log_in(user, password, &format!("{password}x"));
            assert_eq!(refused.map_err(|refused| refused.user), Err(Some(user.to_owned())));
        }
    }
}
