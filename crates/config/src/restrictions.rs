//! Finds the restrictions that an operator has asked for and that are not in effect, usually because of a typing mistake.
//!
//! They are refusals and not errors of the load, so that tools can still read the file. They are never applied by guess,
//! which would lock out clients that connect today.

mod spelling;

use std::collections::BTreeSet;

use self::spelling::Omissions;
use super::draft::has_quote_or_comment;
use super::flags::{Flag, Flags, IGNORED_FLAGS};
use super::keys::{self, KeyScope};
use super::report::{Place, Refusal};
use super::settings::{
    Config, ConsoleMode, Endpoint, Host, Mode, Obstacle, RestrictionRequest, RestrictionRequests,
};

/// A key with a value that shuts out clients or servers.
struct Restriction {
    key: &'static str,
    value: Restricting,
    /// Returns whether the server admits callers that this restriction would shut out.
    is_missing: fn(&Config) -> bool,
}

/// The value with which a key restricts access.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restricting {
    Switch(bool),
    /// Any address but the wildcard.
    Address,
}

const fn on(key: &'static str, is_missing: fn(&Config) -> bool) -> Restriction {
    Restriction { key, value: Restricting::Switch(true), is_missing }
}

const fn off(key: &'static str, is_missing: fn(&Config) -> bool) -> Restriction {
    Restriction { key, value: Restricting::Switch(false), is_missing }
}

const fn address(key: &'static str, is_missing: fn(&Config) -> bool) -> Restriction {
    Restriction { key, value: Restricting::Address, is_missing }
}

/// A name that resembles several keys equally stands for the first.
static RESTRICTIONS: &[Restriction] = &[
    on("sessionRequireClientSASLAuth", |c| {
        c.access.enforced.as_ref().is_none_or(|it| it.schemes != ["sasl"])
    }),
    on("enforce.auth.enabled", |c| c.access.enforced.is_none()),
    on("sslQuorum", |c| is_member(c) && !c.quorum.tls),
    on("quorum.auth.serverRequireSasl", |c| {
        is_member(c) && c.quorum.auth.as_ref().is_none_or(|auth| !auth.server_required)
    }),
    on("quorum.auth.learnerRequireSasl", |c| {
        is_member(c) && c.quorum.auth.as_ref().is_none_or(|auth| !auth.learner_required)
    }),
    address("clientPortAddress", |c| lacks_address(&c.listen.client)),
    address("secureClientPortAddress", |c| lacks_address(&c.listen.secure_client)),
    address("admin.serverAddress", |c| c.admin.enabled && names_no_address(&c.admin.listen.host)),
    address("metricsProvider.httpHost", |c| {
        lacks_address(&c.metrics.http) || lacks_address(&c.metrics.https)
    }),
    off("admin.enableServer", |c| c.admin.enabled),
    on("admin.forceHttps", |c| c.admin.enabled && !c.admin.force_https),
    on("admin.needClientAuth", |Config { admin, .. }| {
        admin.enabled && (admin.force_https || admin.port_unification) && !admin.need_client_auth
    }),
    off("admin.console", |c| c.admin.enabled && c.admin.console == ConsoleMode::Full),
    off("admin.metrics", |c| c.admin.enabled && c.admin.metrics_enabled),
    // The client port serves these commands too.
    off("admin.snapshot.enabled", |c| c.admin.snapshot_enabled),
    off("admin.restore.enabled", |c| c.admin.restore_enabled),
];

fn is_member(config: &Config) -> bool {
    matches!(config.mode, Mode::Ensemble(_))
}

fn lacks_address(endpoint: &Option<Endpoint>) -> bool {
    endpoint.as_ref().is_some_and(|endpoint| names_no_address(&endpoint.host))
}

fn names_no_address(host: &Host) -> bool {
    host.is_any() || matches!(host, Host::Name(name) if has_quote_or_comment(name))
}

fn restriction(key: &str) -> Option<&'static Restriction> {
    RESTRICTIONS.iter().find(|restriction| restriction.key == key)
}

/// Returns the key of the restriction that a line asks for under another name.
pub(super) fn meant_key(name: &str, value: &str) -> Option<&'static str> {
    spelling::of_line(name, value, Omissions::Allowed).map(|meant| meant.key).filter(|key| *key != name)
}

impl RestrictionRequests {
    pub(super) fn add_flags(&mut self, flags: &Flags) {
        self.ignored = flags.ignored().cloned();
        for Flag { variable, name, value } in flags.iter().chain(flags.malformed()) {
            self.add_setting(&Place::Variable(variable), name, value, spelling::of_flag(name, value));
        }
    }

    pub(super) fn add_line(&mut self, place: &Place, name: &str, value: &str) {
        self.add_setting(place, name, value, meant_key(name, value).and_then(restriction));
    }

    fn add_setting(&mut self, place: &Place, name: &str, value: &str, meant: Option<&'static Restriction>) {
        if let Some(meant) = meant {
            self.push(meant, name, place, Obstacle::Name);
        }
        for meant in spelling::inside(value) {
            self.push(meant, meant.key, place, Obstacle::InsideValue);
        }
    }

    /// Adds a setting that has the right name, but whose `value` is not used.
    pub(super) fn add_unused(&mut self, place: &Place, key: &str, value: &str, obstacle: Obstacle) {
        if let Some(meant) = restriction(key).filter(|meant| spelling::may_restrict(meant, value)) {
            self.push(meant, key, place, obstacle);
        }
    }

    /// Adds an environment variable that is named after a key, or that holds lines or flags.
    pub fn add_variable(&mut self, variable: &str, text: &str) {
        let named = spelling::of_line(variable, text, Omissions::Refused).map(|meant| (meant, variable));
        let words = text.split(|c: char| c.is_whitespace() || ",;".contains(c));
        let held = words.filter_map(|word| {
            let (name, value) = word.trim_matches(['"', '\'']).split_once('=')?;
            let meant = match name.strip_prefix("-D") {
                Some(flag) => spelling::of_flag(flag, value),
                None => spelling::of_line(name, value, Omissions::Allowed),
            };
            Some((meant?, name))
        });
        for (meant, name) in named.into_iter().chain(held) {
            let (name, place) = (list_safe(name), variable.to_owned());
            let obstacle = Obstacle::UnreadVariable;
            self.requests.push(RestrictionRequest { key: meant.key, name, place, is_flag: false, obstacle });
        }
    }

    /// Returns whether a request is for the restriction `key`.
    pub fn asks_for(&self, key: &str) -> bool {
        self.requests.iter().any(|request| request.key == key)
    }

    fn push(&mut self, meant: &Restriction, name: &str, place: &Place, obstacle: Obstacle) {
        let (name, is_flag) = (list_safe(name), matches!(place, Place::Variable(_)));
        self.requests.push(RestrictionRequest {
            key: meant.key,
            name,
            place: place.to_string(),
            is_flag,
            obstacle,
        });
    }
}

/// Returns a name without the characters that a shell, a unit file or a list would interpret.
fn list_safe(name: &str) -> String {
    let name = name.trim_start_matches("-D").trim_start_matches('-');
    name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "_")
}

impl RestrictionRequest {
    fn refusal(&self, has_way_out: bool) -> Refusal {
        let Self { key, name, place, .. } = self;
        let value = match restriction(key).map(|restriction| restriction.value) {
            Some(Restricting::Switch(on)) => on.to_string(),
            _ => "ADDRESS".to_owned(),
        };
        let has_flag = self.is_flag && keys::find(key).is_some_and(|(key, _)| key.reach != KeyScope::File);
        let correct = if has_flag {
            format!("use the flag -Dzookeeper.{key}={value}")
        } else {
            format!("write the line {key}={value} in the configuration file")
        };
        let (why, correct) = match self.obstacle {
            Obstacle::Name => (format!("{name} does not set this key"), correct),
            Obstacle::InsideValue => ("it is part of another setting's value".to_owned(), correct),
            Obstacle::UnreadVariable => ("the server does not take it from there".to_owned(), correct),
            Obstacle::InvalidValue => {
                ("its value is invalid".to_owned(), format!("{correct}, without quotes or a comment"))
            }
            Obstacle::MemberLine => (
                "this server's server.N line has no address before that port".to_owned(),
                "write ADDRESS:PORT there".to_owned(),
            ),
        };
        let way_out = if has_way_out {
            format!(", or add {name} to the variable {IGNORED_FLAGS}")
        } else {
            String::new()
        };
        let text = format!(
            "{place} asks for this restriction, but {why}. To apply it, {correct}. To run without it, remove it{way_out}"
        );
        Refusal { key, text }
    }
}

impl Config {
    /// Returns the names by which [`IGNORED_FLAGS`] accepts the restrictions that are not in effect, whether or not it
    /// lists them already.
    pub fn unapplied_restrictions(&self) -> Vec<&str> {
        self.unapplied_requests().into_iter().map(|request| request.name.as_str()).collect()
    }

    /// Returns those of [`Self::unapplied_restrictions`] that [`IGNORED_FLAGS`] lists.
    pub fn ignored_restrictions(&self) -> Vec<&str> {
        self.unapplied_restrictions().into_iter().filter(|name| self.ignores(name)).collect()
    }

    pub(super) fn restriction_refusals(&self) -> impl Iterator<Item = Refusal> {
        let refused = self.unapplied_requests().into_iter().filter(|request| !self.ignores(&request.name));
        refused.map(|request| request.refusal(self.restrictions.ignored.is_some()))
    }

    fn ignores(&self, name: &str) -> bool {
        self.restrictions.ignored.as_ref().is_some_and(|ignored| ignored.contains(name))
    }

    fn unapplied_requests(&self) -> Vec<&RestrictionRequest> {
        let mut names = BTreeSet::new();
        let requests = self.restrictions.requests.iter().filter(|request| {
            let has_right_name = matches!(request.obstacle, Obstacle::InvalidValue | Obstacle::MemberLine);
            // An operator who has also set the right key has decided.
            (has_right_name || !self.supplied.contains_key(request.key))
                && restriction(request.key).is_some_and(|restriction| (restriction.is_missing)(self))
                && names.insert(request.name.clone())
        });
        requests.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::RESTRICTIONS;

    #[test]
    fn every_restriction_is_a_key() {
        for name in RESTRICTIONS.iter().map(|restriction| restriction.key) {
            assert!(crate::keys::find(name).is_some_and(|(key, _)| key.name == name), "{name}");
        }
    }

    #[test]
    fn manual_lists_each_restriction() {
        let keys: Vec<_> = RESTRICTIONS.iter().map(|restriction| format!("`{}`", restriction.key)).collect();
        let sentence = format!("The rule covers these keys: {}.", keys.join(", "));
        let page = include_str!("../../../docs/reference/configuration.md");
        assert!(page.contains(&sentence), "docs/reference/configuration.md should say: {sentence}");
    }
}
