//! The table of all configuration keys. Each row has a key's names, its parser and its support status.

mod access;
mod admin;
mod archive;
mod basic;
mod limits;
mod logging;
mod metrics;
mod quorum;
pub(crate) mod reload;
mod requests;
mod runtime;
mod storage;
mod tls;

use std::path::PathBuf;

use super::draft::Draft;
use super::suggest;
use super::value_error::InvalidValue;

/// All keys, in the order of the configuration reference.
pub(super) static SECTIONS: &[Section] = &[
    Section { title: "Basic", keys: basic::KEYS },
    Section { title: "Storage", keys: storage::KEYS },
    Section { title: "Continuous archiving (Zabra only)", keys: archive::KEYS },
    Section { title: "Requests, connections and the tree", keys: requests::KEYS },
    Section { title: "Limits (Zabra only)", keys: limits::KEYS },
    Section { title: "Ensemble", keys: quorum::KEYS },
    Section { title: "Authentication and authorization", keys: access::KEYS },
    Section { title: "TLS switches", keys: tls::SWITCHES },
    Section { title: "TLS on client ports", keys: tls::CLIENT },
    Section { title: "TLS between servers and on the admin port", keys: tls::QUORUM },
    Section { title: "Admin server and four-letter words", keys: admin::KEYS },
    Section { title: "Metrics and monitoring", keys: metrics::KEYS },
    Section { title: "Threads, sockets and caches of the Java server", keys: runtime::KEYS },
    Section { title: "Logging, JMX and obsolete keys", keys: logging::KEYS },
];

/// The unit of a key that only Zabra has and that accepts a size such as `1G`.
pub(super) const SIZE: &str = "bytes, or with a unit: K M G T";

/// A group of related keys.
pub(super) struct Section {
    /// The section heading in the configuration reference.
    pub(super) title: &'static str,
    pub(super) keys: &'static [Key],
}

/// Iterates over all keys.
pub(super) fn all() -> impl Iterator<Item = &'static Key> {
    SECTIONS.iter().flat_map(|section| section.keys)
}

/// The definition of one configuration key.
pub(super) struct Key {
    /// The key's name in `zoo.cfg`. A name that ends in a dot, such as `server.`, matches every key with that
    /// prefix.
    pub(super) name: &'static str,
    /// Alternative names for the key, which appear in ZooKeeper's documentation although ZooKeeper itself
    /// does not recognize them.
    pub(super) aliases: &'static [&'static str],
    /// Where the key can be set: in `zoo.cfg`, as a `-D` system property, or both.
    pub(super) reach: KeyScope,
    /// The parser, which also stores the value in the configuration being built.
    pub(super) parse: Parse,
    /// The valid range for numeric values.
    pub(super) bound: Bound,
    /// Whether an invalid value prevents startup (`true`) or is replaced by the default (`false`). If `None`,
    /// an invalid value prevents startup only for keys that cannot be set as system properties.
    strict: Option<bool>,
    /// Whether numeric values must be decimal, as with Java's `Integer.parseInt`. If false, a value given as
    /// a system property may also be hexadecimal or octal, as with `Integer.getInteger`.
    pub(super) decimal: bool,
    /// Whether the value must be hidden in all output.
    pub(super) secret: bool,
    /// The key's support status.
    pub(super) class: KeySupport,
    /// The default value, as shown in the documentation.
    pub(super) default: &'static str,
    /// The unit of the value, as shown in the documentation.
    pub(super) unit: &'static str,
    /// The description shown in the documentation.
    pub(super) about: &'static str,
}

/// The sources that can set a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyScope {
    /// The key can be set only in `zoo.cfg`, not as a system property.
    File,
    /// The key can be set in `zoo.cfg` as `key`, or as the system property `-Dzookeeper.key`.
    Property,
    /// The key is the system property `-Dkey`, without the `zookeeper.` prefix. ZooKeeper does not read it
    /// from `zoo.cfg`.
    Bare,
    /// The key can be set in `zoo.cfg`, or as a system property with or without the `zookeeper.` prefix.
    Both,
}

/// The support status of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeySupport {
    /// Fully supported.
    Honoured,
    /// Supported, but only affects ensemble members.
    Ensemble,
    /// Parsed, but the feature is not implemented. Setting the key is not an error.
    NotYet,
    /// The key is ignored because it only applies to ZooKeeper's Java implementation. The string explains why
    /// Zabra does not need it.
    JavaOnly(&'static str),
}

/// The valid range for a numeric value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Bound {
    /// Any number is valid.
    Any,
    /// A value below this minimum is invalid.
    Min(i64),
    /// A value below this minimum is replaced by the minimum.
    Raised(i64),
}

/// The expected syntax of a configuration value, together with the function that stores the parsed value.
pub(super) enum Parse {
    /// `true` or `false`.
    Bool(fn(&mut Draft, bool)),
    /// A boolean setting where every value means true except one specific word. The fields are the
    /// conventional word for true (such as `yes`), the one word that means false (such as `no`), and the
    /// function that stores the value.
    Unless(&'static str, &'static str, fn(&mut Draft, bool)),
    /// A boolean setting where every value means false except one specific word. The fields are the one word
    /// that means true (such as `yes`), the conventional word for false (such as `no`), and the function that
    /// stores the value.
    Only(&'static str, &'static str, fn(&mut Draft, bool)),
    /// A 32-bit integer.
    Int(fn(&mut Draft, i32)),
    /// A 64-bit integer.
    Long(fn(&mut Draft, i64)),
    /// A floating-point number.
    Real(fn(&mut Draft, f64)),
    /// A TCP port; 0 lets the system choose.
    Port(fn(&mut Draft, u16)),
    /// Any text.
    Text(fn(&mut Draft, &str)),
    /// A file or directory path.
    Path(fn(&mut Draft, PathBuf)),
    /// A comma-separated list.
    List(fn(&mut Draft, Vec<String>)),
    /// One of the listed words, ignoring case.
    Choice(&'static [Choice]),
    /// A value with a custom parser.
    Special(fn(&mut Draft, &str) -> Result<(), InvalidValue>),
    /// The parser for all keys that share a prefix, such as `server.N`. The function receives the part of the
    /// key after the prefix, and the value.
    Family(fn(&mut Draft, &str, &str) -> Result<(), InvalidValue>),
    /// The value is ignored.
    Ignored,
}

/// One option of an enumerated configuration key: the accepted word, and the function that applies it.
pub(super) type Choice = (&'static str, fn(&mut Draft));

impl Key {
    /// Creates a supported key that can be set in the file or as a system property.
    const fn new(name: &'static str, parse: Parse) -> Self {
        Self {
            name,
            aliases: &[],
            reach: KeyScope::Property,
            parse,
            bound: Bound::Any,
            strict: None,
            decimal: false,
            secret: false,
            class: KeySupport::Honoured,
            default: "",
            unit: "",
            about: "",
        }
    }

    /// Returns whether an invalid value is an error. If not, the default is used, as in ZooKeeper.
    pub(super) const fn is_strict(&self) -> bool {
        match self.strict {
            Some(strict) => strict,
            None => matches!(self.reach, KeyScope::File),
        }
    }

    /// Returns whether a server may be more open without this key: it concerns logins, TLS or the admin port.
    pub(super) fn restricts_access(&self) -> bool {
        const OTHERS: [&str; 11] = [
            "admin.enableServer",
            "admin.serverAddress",
            "admin.console",
            "admin.metrics",
            "admin.forceHttps",
            "admin.needClientAuth",
            "admin.snapshot.enabled",
            "admin.restore.enabled",
            // These have no effect in Zabra, but show that the operator expects a login or TLS.
            "requireClientAuthScheme",
            "ssl.context.supplier.class",
            "ssl.quorum.context.supplier.class",
        ];
        let mut security = [access::KEYS, tls::SWITCHES, tls::CLIENT, tls::QUORUM].into_iter().flatten();
        // A lost super user locks the operator out, but lets no client in.
        OTHERS.contains(&self.name)
            || security.any(|key| key.name == self.name)
                && !matches!(self.class, KeySupport::JavaOnly(_))
                && !self.name.contains("super")
    }

    /// Returns whether this definition covers all keys that share a prefix, such as `server.N`, rather than a
    /// single key.
    pub(super) const fn is_family(&self) -> bool {
        matches!(self.parse, Parse::Family(_))
    }

    const fn with_aliases(mut self, aliases: &'static [&'static str]) -> Self {
        self.aliases = aliases;
        self
    }

    const fn reach(mut self, reach: KeyScope) -> Self {
        self.reach = reach;
        self
    }

    const fn file(self) -> Self {
        self.reach(KeyScope::File)
    }

    const fn bare(self) -> Self {
        self.reach(KeyScope::Bare)
    }

    const fn bound(mut self, bound: Bound) -> Self {
        self.bound = bound;
        self
    }

    /// Adds validation to a configuration key that Zabra otherwise ignores, so that an invalid value is
    /// rejected as it is in ZooKeeper.
    const fn validated_as(mut self, parse: Parse) -> Self {
        self.parse = parse;
        self
    }

    const fn strict(mut self) -> Self {
        self.strict = Some(true);
        self
    }

    const fn lenient(mut self) -> Self {
        self.strict = Some(false);
        self
    }

    const fn decimal(mut self) -> Self {
        self.decimal = true;
        self
    }

    const fn secret(mut self) -> Self {
        self.secret = true;
        self
    }

    const fn class(mut self, class: KeySupport) -> Self {
        self.class = class;
        self
    }

    const fn default(mut self, default: &'static str) -> Self {
        self.default = default;
        self
    }

    const fn unit(mut self, unit: &'static str) -> Self {
        self.unit = unit;
        self
    }

    const fn about(mut self, about: &'static str) -> Self {
        self.about = about;
        self
    }
}

/// Defines a key that only applies to ZooKeeper's Java implementation and is ignored here.
const fn java(name: &'static str, why: &'static str) -> Key {
    Key::new(name, Parse::Ignored).class(KeySupport::JavaOnly(why))
}

/// Whether a configuration key was written with its canonical name or with an alias.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NameMatch {
    /// A documented alias.
    Alias,
    /// The canonical name.
    Canonical,
}

/// Finds the key for a name as written in a file.
pub(super) fn find(name: &str) -> Option<(&'static Key, NameMatch)> {
    let exact = |key: &&Key| key.name == name && !key.is_family();
    if let Some(key) = all().find(exact) {
        return Some((key, NameMatch::Canonical));
    }
    if let Some(key) = all().find(|key| key.aliases.contains(&name)) {
        return Some((key, NameMatch::Alias));
    }
    let family =
        |key: &&Key| key.is_family() && name.strip_prefix(key.name).is_some_and(|rest| !rest.is_empty());
    all().filter(family).max_by_key(|key| key.name.len()).map(|key| (key, NameMatch::Canonical))
}

/// Returns whether the value of the configuration key `name` must be hidden in output. This is the case if
/// the key is known to be secret, if its name suggests a secret, or if it looks like a misspelling of a
/// secret key.
pub fn is_secret(name: &str) -> bool {
    if let Some((key, _)) = find(name) {
        return key.secret;
    }
    let lower = name.to_ascii_lowercase();
    let is_path = lower.ends_with("path") || lower.ends_with("file");
    let sounds_secret = ["passw", "secret", "superdigest"].iter().any(|word| lower.contains(word));
    (sounds_secret && !is_path)
        || nearest(name).and_then(|meant| find(&meant)).is_some_and(|(key, _)| key.secret)
}

/// Returns the known key name that is closest to an unknown one.
pub(super) fn nearest(name: &str) -> Option<String> {
    let (families, exact): (Vec<_>, Vec<_>) = all().map(|key| key.name).partition(|name| name.ends_with('.'));
    let of_family = || {
        let (begin, rest) = name.split_once('.')?;
        Some(format!("{}{rest}", suggest::nearest(&format!("{begin}."), families)?))
    };
    let mut with_prefix = exact.iter().filter(|key| key.rsplit_once('.').is_some_and(|(_, end)| end == name));
    let only_with_prefix = with_prefix.next().copied().filter(|_| with_prefix.next().is_none());
    suggest::nearest(name, exact).or(only_with_prefix).map(str::to_owned).or_else(of_family)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn key_names_and_aliases_are_unique() {
        let mut seen = BTreeSet::new();
        for key in all() {
            for name in std::iter::once(&key.name).chain(key.aliases) {
                assert!(seen.insert(*name), "{name} is defined twice");
            }
        }
    }

    #[test]
    fn misspelt_prefix_of_numbered_key_gets_a_suggestion() {
        for (name, meant) in [("SERVER.1", Some("server.1")), ("sever.12", Some("server.12")), ("my.1", None)]
        {
            assert_eq!(nearest(name).as_deref(), meant, "{name}");
        }
    }

    #[test]
    fn key_without_its_prefix_gets_a_suggestion_unless_several_keys_match() {
        assert_eq!(nearest("superDigest").as_deref(), Some("DigestAuthenticationProvider.superDigest"));
        assert_eq!(nearest("password"), None);
    }

    #[test]
    fn every_config_key_is_documented_and_well_formed() {
        for key in all() {
            assert!(key.about.ends_with('.') || matches!(key.class, KeySupport::JavaOnly(_)), "{}", key.name);
            assert!(!key.name.starts_with("zookeeper."), "{}", key.name);
            assert_eq!(key.is_family(), key.name.ends_with('.'), "{}", key.name);
            if let KeySupport::JavaOnly(why) = key.class {
                assert!(!why.ends_with('.'), "{}", key.name);
            }
        }
    }

    #[test]
    fn config_keys_can_be_looked_up_by_exact_name_or_alias_or_prefix() {
        for (name, row, spelt) in [
            ("tickTime", "tickTime", NameMatch::Canonical),
            ("requestThrottleLimit", "request_throttle_max_requests", NameMatch::Alias),
            ("server.1", "server.", NameMatch::Canonical),
            ("authProvider.sasl", "authProvider.", NameMatch::Canonical),
            ("superUser", "superUser", NameMatch::Canonical),
            ("superUser.2", "superUser.", NameMatch::Canonical),
            ("metricsProvider.httpPort", "metricsProvider.httpPort", NameMatch::Canonical),
            ("metricsProvider.own", "metricsProvider.", NameMatch::Canonical),
        ] {
            let (key, found) = find(name).unwrap();
            assert_eq!((key.name, found), (row, spelt), "{name}");
        }
        assert!(find("server.").is_none() && find("ticktime").is_none() && find("").is_none());
    }
}
