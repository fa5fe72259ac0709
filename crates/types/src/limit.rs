//! Limit rules: which clients a rule applies to, and what it allows them.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;
use core::num::NonZeroU32;
use core::str::FromStr;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::{Identity, SessionId, validate_path};

/// A limit on a set of clients, written as words such as `address=10.0.0.0/8 rate=500`. The rule applies to a
/// client that matches all of its selectors, and so to every client if it has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitRule {
    /// Selects one session.
    pub session: Option<SessionId>,
    /// Selects the clients in an address range.
    pub address: Option<AddressRange>,
    /// Selects the clients with an identity. The id of a `digest` identity is only the user name.
    pub identity: Option<Identity>,
    /// Selects the requests for a znode and its descendants.
    pub path: Option<String>,
    /// Which of the selected clients share `rate` and `connections`.
    pub per: LimitScope,
    /// The cost allowed per second.
    pub rate: Option<NonZeroU32>,
    /// The number of connections that are served.
    pub connections: Option<u32>,
    /// The number of paths that each session may watch.
    pub watches: Option<u32>,
    /// The number of ephemeral znodes that each session may own.
    pub ephemerals: Option<u32>,
}

/// The clients that share one allowance of a [`LimitRule`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LimitScope {
    /// All selected clients.
    #[default]
    Rule,
    /// The selected clients with the same address.
    Address,
    /// Each session has its own allowance.
    Session,
}

/// A range of IP addresses in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    base: IpAddr,
    prefix_len: u32,
}

/// The reason why a limit rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LimitError(String);

impl AddressRange {
    fn parse(text: &str) -> Option<Self> {
        let (base, prefix_len) = text.split_once('/').map_or((text, None), |(base, len)| (base, Some(len)));
        let base: IpAddr = base.parse().ok()?;
        let width = if base.is_ipv4() { 32 } else { 128 };
        let prefix_len = prefix_len.map_or(Some(width), |len| len.parse().ok())?;
        // Clients' addresses are compared in canonical form, which an IPv4-mapped range would never match.
        (prefix_len <= width && base == base.to_canonical()).then_some(Self { base, prefix_len })
    }

    /// Returns whether `address` is in the range.
    pub fn contains(&self, address: IpAddr) -> bool {
        let common_len = match (self.base, address.to_canonical()) {
            (IpAddr::V4(base), IpAddr::V4(other)) => (base.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(base), IpAddr::V6(other)) => (base.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_len >= self.prefix_len
    }
}

impl LimitRule {
    /// Checks the name of a rule.
    ///
    /// # Errors
    /// Fails unless the name has 1 to 64 ASCII letters, digits, dots, hyphens or underscores.
    pub fn check_name(name: &str) -> Result<(), LimitError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if (1..=64).contains(&name.len()) && name.bytes().all(is_allowed) {
            return Ok(());
        }
        Err(LimitError(
            "a rule's name must have 1 to 64 letters, digits, dots, hyphens or underscores".into(),
        ))
    }

    /// Parses a session id in hexadecimal with `0x`, as in logs, or in decimal, as in admin commands.
    pub fn parse_session(text: &str) -> Option<SessionId> {
        let raw = match text.strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16).ok()?.cast_signed(),
            None => text.parse().ok()?,
        };
        (raw != 0).then(|| SessionId::from_raw(raw))
    }

    /// Returns whether the rule applies to a client.
    pub fn selects(&self, session: SessionId, address: IpAddr, identities: &[Identity]) -> bool {
        let has = |wanted: &Identity| {
            identities.iter().filter(|identity| identity.scheme == wanted.scheme).any(|identity| {
                let user = identity.id.split_once(':').filter(|_| identity.scheme == "digest");
                user.map_or(identity.id.as_str(), |(user, _)| user) == wanted.id
            })
        };
        self.session.is_none_or(|wanted| wanted == session)
            && self.address.is_none_or(|range| range.contains(address))
            && self.identity.as_ref().is_none_or(has)
    }

    /// Returns whether the rule applies to an operation on `path`.
    pub fn covers(&self, path: &str) -> bool {
        self.path.as_deref().is_none_or(|root| is_within(path, root))
    }

    /// Returns whether the rule's path is one that a recursive operation on `root` may reach.
    pub fn is_reached_from(&self, root: &str) -> bool {
        self.path.as_deref().is_some_and(|path| is_within(path, root))
    }

    /// Sets one field. The error describes a valid value.
    fn set(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        let count = || value.parse().map(Some).map_err(|_| "a whole number");
        match key {
            "session" => {
                self.session = Some(Self::parse_session(value).ok_or("an id such as 0x1000a2b0001")?)
            }
            "address" => {
                let range = AddressRange::parse(value);
                self.address = Some(range.ok_or("an IP address, or a range such as 10.0.0.0/8")?);
            }
            "identity" if looks_like_several(value) => {
                return Err(
                    "one identity, without wildcards; write one rule for each, or %2C and %2A for a literal , and *",
                );
            }
            "path" if value.contains('*') || value.contains(",/") => {
                return Err(
                    "one znode's path, without wildcards; it also selects the descendants. Write %2C and %2A for a literal , and *",
                );
            }
            "identity" => {
                let identity = parse_identity(value);
                self.identity = Some(identity.ok_or("digest:USER, sasl:USER or x509:SUBJECT")?);
            }
            "path" => {
                let path = unescape(value).filter(|path| validate_path(path).is_ok());
                self.path = Some(path.ok_or("a znode's path, such as /app")?);
            }
            "per" => {
                self.per = match value {
                    "address" => LimitScope::Address,
                    "session" => LimitScope::Session,
                    _ => return Err("address or session"),
                }
            }
            "rate" => self.rate = Some(value.parse().map_err(|_| "a whole number of at least 1")?),
            "connections" => self.connections = count()?,
            "watches" => self.watches = count()?,
            "ephemerals" => self.ephemerals = count()?,
            _ => return Err(""),
        }
        Ok(())
    }
}

/// Returns whether an identity is written as a list or a pattern, which would silently select no client.
fn looks_like_several(identity: &str) -> bool {
    match identity.strip_prefix("x509:") {
        // A subject contains commas, and may be that of a wildcard certificate.
        Some(subject) => {
            subject == "*" || [",x509:", ",sasl:", ",digest:"].iter().any(|next| subject.contains(next))
        }
        None => identity.contains([',', '*']),
    }
}

fn parse_identity(text: &str) -> Option<Identity> {
    let text = unescape(text)?;
    let (scheme, id) = text.split_once(':')?;
    let is_valid = matches!(scheme, "sasl" | "x509") || scheme == "digest" && !id.contains(':');
    (is_valid && !id.is_empty()).then(|| Identity::new(scheme, id))
}

/// Decodes `%XX`, with which a value can contain spaces.
fn unescape(text: &str) -> Option<String> {
    // The decoder would take any other `%` literally, and the rule would silently select no client.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    text.split('%').skip(1).all(is_escape).then(|| decoded.into_owned())
}

/// Encodes a value with `%XX`. Commas and asterisks are encoded only if `is_ambiguous`.
fn escape(text: &str, is_ambiguous: bool) -> String {
    const ALWAYS: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'\\');
    const AMBIGUOUS: &AsciiSet = &ALWAYS.add(b',').add(b'*');
    utf8_percent_encode(text, if is_ambiguous { AMBIGUOUS } else { ALWAYS }).to_string()
}

impl FromStr for LimitRule {
    type Err = LimitError;

    fn from_str(text: &str) -> Result<Self, LimitError> {
        const WORDS: &str = "expected words of the form KEY=VALUE, with the keys session, address, identity, path, per, \
                             rate, connections, watches or ephemerals";
        let (mut rule, mut seen) = (Self::default(), Vec::new());
        for word in text.split_ascii_whitespace() {
            let (key, value) = word.split_once('=').ok_or_else(|| LimitError(WORDS.to_owned()))?;
            rule.set(key, value).map_err(|expected| match expected {
                "" => LimitError(format!("unknown key {key:?}; {WORDS}")),
                _ => LimitError(format!("{key} must be {expected}")),
            })?;
            if seen.contains(&key) {
                return Err(LimitError(format!("{key} is given twice; write one rule for each value")));
            }
            seen.push(key);
        }
        let has_counts = rule.connections.or(rule.watches).or(rule.ephemerals).is_some();
        let problem = if rule.rate.is_none() && !has_counts {
            "the rule limits nothing; add rate, connections, watches or ephemerals"
        } else if rule.path.is_some() && has_counts {
            "a rule with a path can only limit the rate; use a quota to limit the znodes in a subtree"
        } else if rule.per == LimitScope::Session && rule.connections.is_some() {
            "a session has only one connection; remove per=session or connections"
        } else {
            return Ok(rule);
        };
        Err(LimitError(problem.to_owned()))
    }
}

fn is_within(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| root == "/" || rest.is_empty() || rest.starts_with('/'))
}

impl fmt::Display for LimitRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [
            self.session.map(|session| format!("session={session}")),
            self.address.map(|range| format!("address={}/{}", range.base, range.prefix_len)),
            self.identity.as_ref().map(|who| {
                let text = format!("{}:{}", who.scheme, who.id);
                format!("identity={}", escape(&text, looks_like_several(&text)))
            }),
            self.path.as_ref().map(|path| format!("path={}", escape(path, true))),
            match self.per {
                LimitScope::Rule => None,
                LimitScope::Address => Some("per=address".to_owned()),
                LimitScope::Session => Some("per=session".to_owned()),
            },
            self.rate.map(|rate| format!("rate={rate}")),
            self.connections.map(|count| format!("connections={count}")),
            self.watches.map(|count| format!("watches={count}")),
            self.ephemerals.map(|count| format!("ephemerals={count}")),
        ];
        f.write_str(&words.into_iter().flatten().collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_form_of_each_character_is_stable() {
        let text: String = (0..128_u8).map(char::from).chain("é€😀".chars()).collect();
        let escaped = "%00%01%02%03%04%05%06%07%08%09%0A%0B%0C%0D%0E%0F%10%11%12%13%14%15%16%17%18%19%1A%1B%1C%1D\
             %1E%1F%20!\"#$%25&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[%5C]^_`abcdefghijkl\
             mnopqrstuvwxyz{|}~%7F%C3%A9%E2%82%AC%F0%9F%98%80";
        assert_eq!(escape(&text, false), escaped);
        assert_eq!(escape(&text, true), escaped.replace('*', "%2A").replace(',', "%2C"));
        assert_eq!(unescape(escaped), Some(text));
        for invalid in ["%", "a%4", "%+4", "%zz", "%%41", "%4é", "%E9"] {
            assert_eq!(unescape(invalid), None, "{invalid}");
        }
    }
}
