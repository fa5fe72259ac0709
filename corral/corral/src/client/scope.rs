//! Finds domains, and the accounts and users in them.

use corral_daemon::Failure;
use corral_responses::{Account, Domain, User};
use zabra_cli::escape::one_field;

use super::lookup::{ALL, available};
use super::{Client, Named, Row};

/// An account or a domain, as the API lists it.
pub(crate) enum Holder {
    Account(Box<Row<Account>>),
    Domain(Box<Row<Domain>>),
}

impl Holder {
    /// Returns the account if one is named, or else the domain. With both, the account must be in the domain.
    pub(crate) fn find(
        client: &Client,
        account: Option<&str>,
        domain: Option<&str>,
    ) -> Result<Option<Self>, Failure> {
        Ok(match account {
            Some(name) if name.trim().is_empty() => return Err(empty("--account")),
            Some(name) => Some(Self::Account(find_account(client, name, domain)?.into())),
            None => find_domain_option(client, domain)?.map(Box::new).map(Self::Domain),
        })
    }

    /// Returns the API's parameters that select the holder.
    pub(crate) fn parameters(&self) -> Vec<(&str, &str)> {
        match self {
            Self::Account(row) => vec![("account", &row.name), ("domainid", &row.domainid)],
            Self::Domain(row) => vec![("domainid", &row.id)],
        }
    }

    /// Names the holder in a sentence.
    pub(crate) fn describe(&self) -> String {
        one_field(&match self {
            Self::Account(row) => format!("account {} in {}", row.name, row.domainpath),
            Self::Domain(row) => format!("domain {}", row.path),
        })
    }
}

/// An unset shell variable must not select a wider scope.
fn empty(option: &str) -> Failure {
    Failure::Refused(format!("{option} must not be empty"))
}

pub(crate) fn find_domain(client: &Client, name: &str) -> Result<Row<Domain>, Failure> {
    pick_domain(&client.list(ALL)?, name)
}

/// Returns the domain that `--domain` names.
pub(crate) fn find_domain_option(
    client: &Client,
    name: Option<&str>,
) -> Result<Option<Row<Domain>>, Failure> {
    if name.is_some_and(|name| name.trim().is_empty()) {
        return Err(empty("--domain"));
    }
    name.map(|name| find_domain(client, name)).transpose()
}

pub(crate) fn find_account(
    client: &Client,
    name: &str,
    domain: Option<&str>,
) -> Result<Row<Account>, Failure> {
    let domain = find_domain_option(client, domain)?;
    pick_in(&client.list(ALL)?, name, domain.as_deref())
}

pub(crate) fn find_user(client: &Client, name: &str, domain: Option<&str>) -> Result<Row<User>, Failure> {
    let domain = find_domain_option(client, domain)?;
    pick_in(&client.list(ALL)?, name, domain.as_deref())
}

/// A resource whose name is unique only within its domain.
trait InDomain: Named + Clone {
    /// Returns the domain's ID, and a value for `--domain`.
    fn domain(&self) -> (&str, &str);
}

impl InDomain for Account {
    fn domain(&self) -> (&str, &str) {
        (&self.domainid, &self.domainpath)
    }
}

impl InDomain for User {
    fn domain(&self) -> (&str, &str) {
        (self.domainid.as_deref().unwrap_or_default(), self.domain.as_deref().unwrap_or_default())
    }
}

fn joined<'a>(names: impl Iterator<Item = &'a str>) -> String {
    one_field(&names.collect::<Vec<_>>().join(", "))
}

/// Returns the domain with this ID or path, or else the only one with this name. A path may omit `ROOT`.
fn pick_domain(domains: &[Row<Domain>], name: &str) -> Result<Row<Domain>, Failure> {
    let wanted = name.trim_matches('/');
    let is_exact = |row: &&Row<Domain>| {
        row.id.eq_ignore_ascii_case(wanted)
            || row.path == wanted
            || row.path.strip_prefix("ROOT/") == Some(wanted)
    };
    let named: Vec<_> = domains.iter().filter(|row| row.name == name).collect();
    match (domains.iter().find(is_exact), &named[..]) {
        (Some(row), _) | (None, &[row]) => Ok(row.clone()),
        (None, []) => Err(Failure::Refused(format!(
            "no domain is named {name}; {}",
            available(name, domains.iter().map(|row| &*row.path))
        ))),
        _ => Err(Failure::Refused(format!(
            "the name {name} is ambiguous; use one of these paths: {}",
            joined(named.iter().map(|row| &*row.path))
        ))),
    }
}

fn pick_in<T: InDomain>(rows: &[Row<T>], name: &str, domain: Option<&Domain>) -> Result<Row<T>, Failure> {
    let inside = || rows.iter().filter(|row| domain.is_none_or(|it| row.domain().0 == it.id));
    let (found, noun) = (inside().filter(|row| row.is(name)).collect::<Vec<_>>(), T::NOUN);
    match found[..] {
        [row] => Ok(row.clone()),
        [] => {
            let place = domain.map_or_default(|it| format!(" in {}", one_field(&it.path)));
            let others = available(name, inside().map(|row| row.name()));
            Err(Failure::Refused(format!("no {noun}{place} is named {name}; {others}")))
        }
        _ => Err(Failure::Refused(format!(
            "several {noun}s are named {name}; add --domain with one of: {}",
            joined(found.iter().map(|row| row.domain().1))
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn domain_is_found_by_path_id_or_unique_name_and_narrows_the_accounts() {
        let domains = ["ROOT", "ROOT/a", "ROOT/b", "ROOT/a/b", "ROOT/a/c", "ROOT/a/web", "ROOT/b/web"]
            .map(|path| json!({ "id": format!("id-{path}"), "path": path, "name": path.rsplit('/').next() }));
        let domains: Vec<Row<Domain>> = from_value(json!(domains)).unwrap();
        for (name, index) in [("ROOT", 0), ("b", 2), ("/a/b", 3), ("c", 4), ("ROOT/a/c", 4), ("id-ROOT/a", 1)]
        {
            assert_eq!(pick_domain(&domains, name).unwrap(), domains[index], "{name}");
        }
        assert!(pick_domain(&domains, "web").unwrap_err().to_string().ends_with("ROOT/a/web, ROOT/b/web"));
        assert!(pick_domain(&domains, "/").is_err());

        let accounts = [1, 2]
            .map(|n| json!({ "name": "ada", "domainid": domains[n].id, "domainpath": domains[n].path }));
        let accounts: Vec<Row<Account>> = from_value(json!(accounts)).unwrap();
        assert_eq!(pick_in(&accounts, "ada", Some(&*domains[2])).unwrap(), accounts[1]);
        let error = |domain| pick_in(&accounts, "ada", domain).unwrap_err().to_string();
        assert!(error(None).ends_with("ROOT/a, ROOT/b"));
        assert!(error(Some(&*domains[4])).contains("no account in ROOT/a/c"));
    }
}
