//! Finds the domain and the account that `--domain` and `--account` name.

use corral_daemon::Failure;
use serde_json::Value;
use zabra_cli::escape::one_field;

use super::Client;
use super::lookup::{all, field, has_id};

/// An account or a domain, as the API lists it.
pub(crate) enum Holder {
    Account(Value),
    Domain(Value),
}

impl Holder {
    /// Returns the account if one is named, or else the domain. With both, the account must be in the domain.
    pub(crate) fn find(
        client: &Client,
        account: Option<&str>,
        domain: Option<&str>,
    ) -> Result<Option<Self>, Failure> {
        // An unset shell variable must not select a wider scope.
        for (flag, value) in [("--account", account), ("--domain", domain)] {
            if value.is_some_and(|value| value.trim().is_empty()) {
                return Err(Failure::Refused(format!("{flag} must not be empty")));
            }
        }
        let list = |command, key| all(client, command, key, &[("listall", "true")]);
        let domain = domain.map(|name| pick_domain(&list("listDomains", "domain")?, name)).transpose()?;
        let Some(name) = account else { return Ok(domain.map(Self::Domain)) };
        Ok(Some(Self::Account(pick_account(&list("listAccounts", "account")?, name, domain.as_ref())?)))
    }

    /// Names the holder in a sentence.
    pub(crate) fn describe(&self) -> String {
        one_field(&match self {
            Self::Account(row) => format!("account {} in {}", field(row, "name"), field(row, "domainpath")),
            Self::Domain(row) => format!("domain {}", field(row, "path")),
        })
    }
}

fn joined<'a>(rows: impl IntoIterator<Item = &'a Value>, name: &str) -> String {
    one_field(&rows.into_iter().map(|row| field(row, name)).collect::<Vec<_>>().join(", "))
}

/// Returns the domain with this ID or path, or else the only one with this name. A path may omit `ROOT`.
fn pick_domain(domains: &[Value], name: &str) -> Result<Value, Failure> {
    let wanted = name.trim_matches('/');
    let is_exact = |row: &&Value| {
        let path = field(row, "path");
        has_id(row, wanted) || path == wanted || path.strip_prefix("ROOT/") == Some(wanted)
    };
    let named: Vec<_> = domains.iter().filter(|row| row["name"] == name).collect();
    match (domains.iter().find(is_exact), &named[..]) {
        (Some(row), _) | (None, &[row]) => Ok(row.clone()),
        (None, []) => Err(Failure::Refused(format!(
            "no domain is named {name}; available: {}",
            joined(domains, "path")
        ))),
        _ => Err(Failure::Refused(format!(
            "the name {name} is ambiguous; use one of these paths: {}",
            joined(named.iter().copied(), "path")
        ))),
    }
}

fn pick_account(accounts: &[Value], name: &str, domain: Option<&Value>) -> Result<Value, Failure> {
    let inside = || accounts.iter().filter(|row| domain.is_none_or(|it| row["domainid"] == it["id"]));
    let found: Vec<_> = inside().filter(|row| row["name"] == name || has_id(row, name)).collect();
    match found[..] {
        [row] => Ok(row.clone()),
        [] => {
            let place = domain.map(|it| format!(" in {}", one_field(field(it, "path")))).unwrap_or_default();
            let names = joined(inside(), "name");
            let others =
                if names.is_empty() { "there are none".into() } else { format!("available: {names}") };
            Err(Failure::Refused(format!("no account{place} is named {name}; {others}")))
        }
        _ => Err(Failure::Refused(format!(
            "several accounts are named {name}; add --domain with one of: {}",
            joined(found.iter().copied(), "domainpath")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn domain_is_found_by_path_id_or_unique_name_and_narrows_the_accounts() {
        let domains = ["ROOT", "ROOT/a", "ROOT/b", "ROOT/a/b", "ROOT/a/c", "ROOT/a/web", "ROOT/b/web"]
            .map(|path| json!({ "id": format!("id-{path}"), "path": path, "name": path.rsplit('/').next() }));
        for (name, index) in [("ROOT", 0), ("b", 2), ("/a/b", 3), ("c", 4), ("ROOT/a/c", 4), ("id-ROOT/a", 1)]
        {
            assert_eq!(pick_domain(&domains, name).unwrap(), domains[index], "{name}");
        }
        assert!(pick_domain(&domains, "web").unwrap_err().to_string().ends_with("ROOT/a/web, ROOT/b/web"));
        assert!(pick_domain(&domains, "/").is_err());

        let accounts = [1, 2].map(
            |n| json!({ "name": "ada", "domainid": domains[n]["id"], "domainpath": domains[n]["path"] }),
        );
        assert_eq!(pick_account(&accounts, "ada", Some(&domains[2])).unwrap(), accounts[1]);
        let error = |domain| pick_account(&accounts, "ada", domain).unwrap_err().to_string();
        assert!(error(None).ends_with("ROOT/a, ROOT/b"));
        assert!(error(Some(&domains[4])).contains("no account in ROOT/a/c"));
    }
}
