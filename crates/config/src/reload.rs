//! Works out what a changed configuration file means for a running server.

use std::collections::BTreeSet;

use super::keys;
use super::keys::reload::{LIVE, ReloadClass, Rule, SUPER_DIGEST, matches};
use super::load::Loaded;
use super::read;
use super::report::{ConfigError, NoticeKind, Problem};
use super::settings::{Config, Mode};

/// The keys that describe the ensemble's members. With `reconfigEnabled=true` the server rewrites them itself.
const MEMBER_KEYS: &[&str] = &["server.", "group.", "weight.", "version", "dynamicConfigFile", "peerType"];
/// The keys that a reconfig removes from the file if the server's own `server.N` line has the same address.
const CLIENT_KEYS: &[&str] = &["clientPort", "clientPortAddress"];
const SECURE_CLIENT_KEYS: &[&str] = &["secureClientPort", "secureClientPortAddress"];

/// The keys that a reload may apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadScope {
    /// Every key that can change while the server runs.
    All,
    /// Only `superDigest`, which follows the file without a reload command.
    SuperDigest,
}

/// A key whose value in the file or the flags differs from the value in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key's name.
    pub key: String,
    /// The value in effect, or `None` for the default. A secret is shown as `***`.
    pub old: Option<String>,
    /// The new value, or `None` for the default. A secret is shown as `***`.
    pub new: Option<String>,
    /// When the new value takes effect.
    pub class: ReloadClass,
}

/// The result of [`Config::reloaded`].
#[derive(Clone, Debug)]
pub struct Reloaded {
    /// The configuration to run with: the new values of the applied keys, and the old values of all others.
    pub config: Config,
    /// The changes that `config` contains, sorted by key.
    pub applied: Vec<Change>,
    /// The changes that it does not contain, because they need a restart or are outside the scope.
    pub waiting: Vec<Change>,
}

impl Config {
    /// Combines this configuration, which a server is running with, and a newly loaded one.
    ///
    /// # Errors
    /// Fails if a changed key has an invalid value. At startup some such values are replaced by their
    /// defaults, as in ZooKeeper, but a typing mistake must not turn off a limit or the audit log of a running
    /// server.
    pub fn reloaded(&self, loaded: &Loaded, scope: ReloadScope) -> Result<Reloaded, ConfigError> {
        let next = &loaded.config;
        let changed = self.changed_keys(next);
        let invalid: Vec<_> = (loaded.notices.iter())
            .filter(|notice| notice.kind == NoticeKind::BadValue)
            .filter(|notice| changed.contains(canonical(&notice.subject.key)))
            .map(|notice| Problem { subject: notice.subject.clone(), text: notice.problem.clone() })
            .collect();
        if !invalid.is_empty() {
            return Err(ConfigError::Wrong(invalid));
        }

        let is_blocked = |rule: &Rule| changed.iter().any(|name| matches(rule.depends_on, name));
        let is_applied =
            |rule: &Rule| !is_blocked(rule) && (scope == ReloadScope::All || rule.keys == [SUPER_DIGEST]);
        let mut config = self.clone();
        LIVE.iter().filter(|rule| is_applied(rule)).for_each(|rule| (rule.copy)(&mut config, next));

        let (mut applied, mut waiting) = (Vec::new(), Vec::new());
        for &name in &changed {
            let Some((key, _)) = keys::find(name) else { continue };
            let rule = LIVE.iter().find(|rule| matches(rule.keys, name));
            let class = if rule.is_some_and(is_blocked) { ReloadClass::Restart } else { key.reload_class() };
            if class == ReloadClass::NoEffect {
                continue;
            }
            let shown =
                |config: &Self| Some(read::display(key, config.supplied.get(name)?.expose()).to_owned());
            let change = Change { key: name.to_owned(), old: shown(self), new: shown(next), class };
            if rule.is_some_and(is_applied) {
                config.record_value(name, next);
                applied.push(change);
            } else {
                waiting.push(change);
            }
        }
        waiting.extend(self.dynamic_file_change(next));
        Ok(Reloaded { config, applied, waiting })
    }

    fn changed_keys<'a>(&'a self, next: &'a Self) -> BTreeSet<&'a str> {
        let is_rewritten = |name: &str| {
            self.reconfig_enabled
                && (matches(MEMBER_KEYS, name)
                    && keys::find(name).is_some_and(|(key, _)| key.name != "server.realm")
                    || !next.supplied.contains_key(name)
                        && (matches(CLIENT_KEYS, name) && next.listen.client.is_some()
                            || matches(SECURE_CLIENT_KEYS, name) && next.listen.secure_client.is_some()))
        };
        let names = self.supplied.keys().chain(next.supplied.keys()).map(String::as_str);
        names
            .filter(|&name| self.supplied.get(name) != next.supplied.get(name) && !is_rewritten(name))
            .collect()
    }

    /// Records that the key `name` now has the value that it has in `next`.
    fn record_value(&mut self, name: &str, next: &Self) {
        match next.supplied.get(name) {
            Some(value) => self.supplied.insert(name.to_owned(), value.clone()),
            None => self.supplied.remove(name),
        };
        let property = format!("zookeeper.{name}");
        match next.system_properties.get(&property) {
            Some(value) => self.system_properties.insert(property, value.clone()),
            None => self.system_properties.remove(&property),
        };
    }

    /// Returns the change to the members if an operator edited the dynamic configuration file, whose lines are
    /// not among the supplied keys.
    fn dynamic_file_change(&self, next: &Self) -> Option<Change> {
        let (Mode::Ensemble(old), Mode::Ensemble(new)) = (&self.mode, &next.mode) else { return None };
        let is_edited = !self.reconfig_enabled && new.dynamic_file.is_some() && old.members != new.members;
        let shown = |members: &zabra_types::Members| Some(members.to_string().trim().replace('\n', " "));
        is_edited.then(|| Change {
            key: "server.N".to_owned(),
            old: shown(&old.members),
            new: shown(&new.members),
            class: ReloadClass::Restart,
        })
    }
}

/// Returns the name of the key that a file line or a `-D` flag sets.
fn canonical(written: &str) -> &str {
    written.strip_prefix("-D").map_or(written, |flag| flag.trim_prefix("zookeeper."))
}
