//! Maps Kerberos principals to the user names used in ACLs (`KerberosName`, `SaslServerCallbackHandler`).

mod java_regex;
mod replacement;

use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use java_regex::JavaRegex;
use replacement::Replacement;

/// A principal, `name@REALM` or `name/host@REALM`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Principal<'a> {
    /// The user or service name.
    pub name: &'a str,
    /// The host of a service principal.
    pub host: Option<&'a str>,
    /// The Kerberos realm.
    pub realm: &'a str,
}

impl<'a> Principal<'a> {
    /// Parses a principal. Returns `None` if it has no realm or too many components.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (name, realm) = text.split_once('@')?;
        let (name, host) = match name.split_once('/') {
            Some((name, host)) => (name, Some(host)),
            None => (name, None),
        };
        let is_simple = |part: &str| !part.contains(['/', '@']);
        (is_simple(realm) && host.is_none_or(is_simple)).then_some(Self { name, host, realm })
    }

    /// Returns the part of the principal that an `auth_to_local` rule refers to as `$number`: 0 is the realm,
    /// 1 the name and 2 the host.
    fn part(&self, number: usize) -> Option<&'a str> {
        match number {
            0 => Some(self.realm),
            1 => Some(self.name),
            2 => self.host,
            _ => None,
        }
    }
}

impl fmt::Display for Principal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host {
            Some(host) => write!(f, "{}/{host}@{}", self.name, self.realm),
            None => write!(f, "{}@{}", self.name, self.realm),
        }
    }
}

/// The rules and settings that map principals to user names.
#[derive(Clone, Debug)]
pub struct PrincipalNames {
    rules: Vec<Rule>,
    /// The realm to which the rule `DEFAULT` applies.
    default_realm: String,
    /// Whether the host is left out of the user name (`kerberos.removeHostFromPrincipal`).
    removes_host: bool,
    /// Whether the realm is left out of the user name (`kerberos.removeRealmFromPrincipal`).
    removes_realm: bool,
}

#[derive(Clone, Debug)]
enum Rule {
    /// `DEFAULT`: maps a principal in the default realm to its first component.
    Default,
    /// A custom `auth_to_local` rule of the form `RULE:[n:format](match)s/from/to/g`.
    Custom {
        /// The number of components, excluding the realm, that a principal must have.
        parts: usize,
        /// The rule's format string, such as `$1@$0`, which builds a candidate user name from the principal's
        /// components.
        format: Vec<FormatSegment>,
        /// The `(regex)` filter of an `auth_to_local` rule. The rule applies only if the regex matches the
        /// entire string produced by the rule's format.
        matches: Option<JavaRegex>,
        /// The rule's `s/pattern/replacement/`, applied after the principal's components are formatted.
        substitution: Option<Box<Substitution>>,
    },
}

/// A segment of a rule's format string.
#[derive(Clone, Debug)]
enum FormatSegment {
    Text(String),
    /// A placeholder for a component of the Kerberos principal: `$0` is the realm, `$1` the name and `$2` the
    /// host.
    Part(usize),
}

/// A sed-style substitution, `s/from/to/g`.
#[derive(Clone, Debug)]
struct Substitution {
    from: JavaRegex,
    to: Replacement,
    is_global: bool,
}

/// An invalid `auth_to_local` rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the rule {rule} {why}")]
pub struct RuleError {
    /// The text of the `auth_to_local` setting, starting at the invalid rule and including any rules after
    /// it.
    pub rule: String,
    /// A description of the problem, such as "has a $ without a number". It is printed after the rule's text.
    pub why: String,
}

impl PrincipalNames {
    /// Parses the rules of `security.auth_to_local`. The first rule that applies to a principal is used.
    ///
    /// # Errors
    /// Fails if a rule is invalid.
    pub fn new(
        rules: &str,
        default_realm: impl Into<String>,
        removes_host: bool,
        removes_realm: bool,
    ) -> Result<Self, RuleError> {
        let mut read = Vec::new();
        let mut rest = rules.trim_start_matches(is_blank);
        while !rest.is_empty() {
            let wrong = |why| RuleError { rule: rest.trim_end().to_owned(), why };
            let (rule, behind) = Rule::parse(rest).map_err(wrong)?;
            read.push(rule);
            rest = behind.trim_start_matches(is_blank);
        }
        Ok(Self { rules: read, default_realm: default_realm.into(), removes_host, removes_realm })
    }

    /// Returns the user name for a Kerberos principal. Falls back to the full principal if the
    /// `auth_to_local` rules do not produce a name without `/` and `@`.
    ///
    /// # Errors
    /// Fails if the principal has too many components or a rule fails on it. The login must then be rejected.
    pub fn name_of(&self, principal: &str) -> Result<String, String> {
        let parts =
            Principal::parse(principal).ok_or("it is not of the form name@REALM or name/host@REALM")?;
        let short = self.rules.iter().find_map(|rule| rule.apply(&parts, &self.default_realm).transpose());
        let short = short.transpose().map_err(|why| format!("a rule of security.auth_to_local {why}"))?;
        let Some(mut name) = short.filter(|name| !name.contains(['/', '@'])) else {
            return Ok(principal.to_owned());
        };
        if let Some(host) = parts.host.filter(|_| !self.removes_host) {
            name = format!("{name}/{host}");
        }
        if !self.removes_realm {
            name = format!("{name}@{}", parts.realm);
        }
        Ok(name)
    }
}

impl Rule {
    /// Parses the first rule in `text` and returns it with the remaining text.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        if let Some(behind) = text.strip_prefix("DEFAULT") {
            return Ok((Self::Default, behind));
        }
        let rule = text.strip_prefix("RULE:[").ok_or("is neither DEFAULT nor RULE:[...]")?;
        let (made, mut behind) = rule.split_once(']').ok_or("is missing its closing ]")?;
        let (parts, format) = made.split_once(':').ok_or("has no : between its [ and ]")?;
        let parts = parts.parse().map_err(|_| "does not begin with the number of principal components")?;
        let invalid = |pattern: &str, why| format!("has an unusable regular expression, {pattern}: {why}");
        let mut matches = None;
        if let Some(rest) = behind.strip_prefix('(') {
            let (pattern, rest) = rest.split_once(')').ok_or("is missing its closing )")?;
            matches = Some(JavaRegex::anchored(pattern).map_err(|why| invalid(pattern, why))?);
            behind = rest;
        }
        let mut change = None;
        if let Some(rest) = behind.strip_prefix("s/") {
            let mut texts = rest.splitn(3, '/');
            let (Some(from), Some(to), Some(rest)) = (texts.next(), texts.next(), texts.next()) else {
                return Err("has an unterminated s/from/to/".to_owned());
            };
            let is_repeated = rest.starts_with('g');
            let from = JavaRegex::new(from).map_err(|why| invalid(from, why))?;
            let to = Replacement::parse(to, &from)?;
            change = Some(Box::new(Substitution { from, to, is_global: is_repeated }));
            behind = rest.trim_prefix('g');
        }
        Ok((Self::Custom { parts, format: parse_format(format)?, matches, substitution: change }, behind))
    }

    /// Applies this rule to a Kerberos principal and returns the short user name, or `None` if the rule does
    /// not match. An error is a sentence fragment, which the caller prefixes with "a rule of
    /// security.auth_to_local".
    fn apply(&self, principal: &Principal<'_>, default_realm: &str) -> Result<Option<String>, String> {
        let Self::Custom { parts, format, matches, substitution: change } = self else {
            return Ok((principal.realm == default_realm).then(|| principal.name.to_owned()));
        };
        if *parts != if principal.host.is_some() { 2 } else { 1 } {
            return Ok(None);
        }
        let mut made = String::new();
        for piece in format {
            match piece {
                FormatSegment::Text(text) => made.push_str(text),
                FormatSegment::Part(number) => match principal.part(*number) {
                    Some(part) => made.push_str(part),
                    // The rule refers to a component that the principal lacks. ZooKeeper fails the login if
                    // `$number` is just past the last component, and uses the whole principal as the name if
                    // it is higher.
                    None if *number == parts + 1 => {
                        return Err(format!(
                            "uses ${number}, but this principal has no component with that number"
                        ));
                    }
                    None => return Ok(Some(principal.to_string())),
                },
            }
        }
        if let Some(pattern) = matches
            && pattern.captures_at(&made, 0)?.is_none()
        {
            return Ok(None);
        }
        match change {
            Some(change) => change.to.apply(&change.from, &made, change.is_global).map(Some),
            None => Ok(Some(made)),
        }
    }
}

fn is_blank(c: char) -> bool {
    c <= ' ' || c.is_whitespace()
}

/// Parses a format string that contains `$0`, `$1` and so on.
fn parse_format(text: &str) -> Result<Vec<FormatSegment>, String> {
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '$' => {
                let mut digits = String::new();
                while let Some(digit) = chars.next_if(char::is_ascii_digit) {
                    digits.push(digit);
                }
                let number = digits.parse().map_err(|_| "has a $ without a number")?;
                pieces.push(FormatSegment::Text(core::mem::take(&mut plain)));
                pieces.push(FormatSegment::Part(number));
            }
            c => plain.push(c),
        }
    }
    pieces.push(FormatSegment::Text(plain));
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, principal: &str) -> Option<String> {
        PrincipalNames::new(rules, "HOME", true, true).unwrap().name_of(principal).ok()
    }

    #[test]
    fn auth_to_local_rules_map_kerberos_principals_to_user_names() {
        for (rules, principal, expected) in [
            ("DEFAULT", "ann@HOME", Some("ann")),
            ("DEFAULT", "app/host@HOME", Some("app")),
            ("DEFAULT", "ann@AWAY", Some("ann@AWAY")),
            ("RULE:[1:$1@$0](.*@AWAY)s/@.*//\nDEFAULT", "ann@AWAY", Some("ann")),
            ("RULE:[1:$1@$0](.*@AWAY)s/@.*//\nDEFAULT", "ann@HOME", Some("ann")),
            ("RULE:[1:$1@$0](.*@AWAY)s/@.*//", "ann/host@AWAY", Some("ann/host@AWAY")),
            ("RULE:[2:$1-$2](app-.*)", "app/host@AWAY", Some("app-host")),
            ("RULE:[2:$1-$2](pp-.*)DEFAULT", "app/host@HOME", Some("app")),
            ("RULE:[1:x$1]s/a(n+)/<$1\\$>/g", "ananna@AWAY", Some("x<n$><nn$>a")),
            ("RULE:[1:$1]s/a/b/", "aa@AWAY", Some("ba")),
            ("RULE:[1:$1@$0]", "ann@HOME", Some("ann@HOME")),
            ("DEFAULT", "a/b/c@HOME", None),
        ] {
            assert_eq!(name(rules, principal).as_deref(), expected, "{rules} {principal}");
        }
    }

    #[test]
    fn auth_to_local_rules_use_java_regular_expression_syntax() {
        for (rules, principal, expected) in [
            (r"RULE:[2:$1@$0](.*@\QA.B\E$)s/@\QA.B\E$//DEFAULT", "app/host@A.B", Some("app")),
            (r"RULE:[2:$1@$0](.*@\QA.B\E$)s/@\QA.B\E$//DEFAULT", "app/host@AxB", Some("app/host@AxB")),
            (r"RULE:[1:$1]s/(?<=a)(?<x>.)\1(?!b)/${x}/", "anna@A", Some("ana")),
            (r"RULE:[1:$1](a*+a)", "aa@A", Some("aa@A")),
            (r"RULE:[1:$1]s/(a)/$10/", "a@A", Some("a0")),
            (r"RULE:[1:$1]s/.*/x/g", "a@A", Some("xx")),
            // Java's character classes and case folding are ASCII-only, so a lookalike character cannot map
            // to another user's name.
            (r"RULE:[1:$1]s/(?i)kafka/admin/", "\u{212a}afka@A", Some("\u{212a}afka")),
            (r"RULE:[1:$1]s/\d//", "ann٣@A", Some("ann٣")),
            (r"RULE:[1:$1]s/a/$1/", "a@A", None),
            (r"RULE:[1:$2]DEFAULT", "ann@HOME", None),
            (r"RULE:[1:$3]DEFAULT", "ann@HOME", Some("ann@HOME")),
        ] {
            assert_eq!(name(rules, principal).as_deref(), expected, "{rules} {principal}");
        }
    }

    #[test]
    fn exceeding_regex_backtracking_limit_fails_the_login() {
        let names = PrincipalNames::new(r"RULE:[1:$1]s/(a|aa)+\1(?=b)//DEFAULT", "HOME", true, true).unwrap();
        let error = names.name_of(&format!("{}@HOME", "a".repeat(80))).unwrap_err();
        assert!(error.contains("simplify"), "{error}");
    }

    #[test]
    fn user_name_keeps_host_and_realm_unless_removal_is_configured() {
        let name = |host, realm, principal| {
            PrincipalNames::new("DEFAULT", "HOME", host, realm).unwrap().name_of(principal).unwrap()
        };
        assert_eq!(name(false, false, "app/host@HOME"), "app/host@HOME");
        assert_eq!(name(true, false, "app/host@HOME"), "app@HOME");
        assert_eq!(name(false, true, "app/host@HOME"), "app/host");
        assert_eq!(name(false, false, "ann@HOME"), "ann@HOME");
    }

    #[test]
    fn invalid_auth_to_local_rules_are_rejected_with_a_reason() {
        for (rules, why) in [
            ("DEFAULT default", "is neither DEFAULT nor RULE:[...]"),
            ("RULE:[1:$1", "is missing its closing ]"),
            ("RULE:[$1]", "has no : between its [ and ]"),
            ("RULE:[x:$1]", "does not begin with the number of principal components"),
            ("RULE:[1:$1](a", "is missing its closing )"),
            ("RULE:[1:$1](*)", "has an unusable regular expression, *: * has nothing to repeat"),
            ("RULE:[1:$1]s/a/b", "has an unterminated s/from/to/"),
            ("RULE:[1:$x]", "has a $ without a number"),
        ] {
            assert_eq!(PrincipalNames::new(rules, "", false, false).unwrap_err().why, why, "{rules}");
        }
    }

    #[test]
    fn principal_parsing_checks_the_number_of_components() {
        let parse = |text| Principal::parse(text).map(|principal| (principal.name, principal.host));
        assert_eq!(parse("app/host@HOME"), Some(("app", Some("host"))));
        assert_eq!(parse("ann@HOME"), Some(("ann", None)));
        for text in ["ann", "a/b/c@HOME", "a@b@HOME", "a@HOME/x"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
