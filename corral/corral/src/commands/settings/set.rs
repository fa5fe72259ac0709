//! `corral set`: lists, changes and resets settings, and shows their history.

use std::path::Path;

use clap::{ArgGroup, Args};
use corral_daemon::Failure;
use serde_json::Value;

use super::encryption_status;
use crate::client::Client;
use crate::client::lookup::{all, field, find};
use crate::client::scope::Holder;
use crate::input::{STDIN, read_secret};
use crate::output::{print_table, say};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action"), group = ArgGroup::new("scope"))]
pub(crate) struct Arguments {
    /// The setting
    #[arg(requires = "action")]
    name: Option<String>,
    /// The new value
    #[arg(group = "action", allow_negative_numbers = true)]
    value: Option<String>,
    /// Reads the new value from standard input, which keeps a secret out of the process list
    #[arg(long, group = "action", requires = "name")]
    stdin: bool,
    /// Returns the setting to its inherited or default value
    #[arg(long, group = "action", requires = "name")]
    reset: bool,
    /// Prints only the setting's current value
    #[arg(long, group = "action", requires = "name")]
    show: bool,
    /// Lists recent changes, newest first
    #[arg(long, group = "action")]
    history: bool,
    /// Applies to the hosts of one cluster instead of the whole cloud
    #[arg(long, group = "scope", value_name = "NAME")]
    cluster: Option<String>,
    /// Applies to one host
    #[arg(long, group = "scope", value_name = "NAME")]
    host: Option<String>,
    /// Applies to one storage pool
    #[arg(long, group = "scope", value_name = "NAME")]
    pool: Option<String>,
    /// Applies to a domain, its subdomains and their accounts. Takes a path such as acme/web, a unique name or an ID. With --account, the account's domain
    #[arg(long, conflicts_with_all = ["cluster", "host", "pool"], value_name = "NAME")]
    domain: Option<String>,
    /// Applies to one account
    #[arg(long, group = "scope", value_name = "NAME")]
    account: Option<String>,
    /// Prints JSON instead of text
    #[arg(long)]
    json: bool,
}

impl Arguments {
    /// Returns the API parameter that selects the scope, and its value.
    fn scope(&self, client: &Client) -> Result<Option<(&'static str, String)>, Failure> {
        let options: [(_, _, _, _, &[_]); 3] = [
            (&self.cluster, "clusterid", "listClusters", "cluster", &[]),
            (&self.host, "hostid", "listHosts", "host", &[]),
            (&self.pool, "storageid", "listStoragePools", "storagepool", &[("scope", "ZONE")]),
        ];
        for (name, parameter, command, key, filters) in options {
            if let Some(name) = name {
                return Ok(Some((parameter, find(client, command, key, name, filters)?)));
            }
        }
        Ok(Holder::find(client, self.account.as_deref(), self.domain.as_deref())?.map(
            |holder| match holder {
                Holder::Account(row) => ("accountid", field(&row, "id").to_owned()),
                Holder::Domain(row) => ("domainid", field(&row, "id").to_owned()),
            },
        ))
    }
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let (scope, json) = (arguments.scope(client)?, arguments.json);
    let mut parameters: Vec<_> = scope.iter().map(|(name, id)| (*name, id.as_str())).collect();
    let name = arguments.name.as_deref().map(|name| listed_name(client, name)).transpose()?;
    parameters.extend(name.as_deref().map(|name| ("name", name)));
    if arguments.history {
        let changes = all(client, "listConfigurationHistory", "configurationchange", &parameters)?;
        if let Some(name) = name.as_deref().filter(|_| changes.is_empty()) {
            // The empty history of a misspelt name would read as "never changed".
            find_setting(client, name, &parameters)?;
        }
        print_history(changes, json);
        return Ok(());
    }
    let Some(name) = &name else {
        print_list(all(client, "listConfigurations", "configuration", &parameters)?, scope.is_some(), json);
        return Ok(());
    };
    if arguments.show {
        let row = &find_setting(client, name, &parameters)?;
        if json {
            say!("{row:#}");
        } else {
            say!("{}", shown_value(row));
        }
        return Ok(());
    }
    let value = if arguments.stdin { Some(read_secret(Path::new(STDIN))?) } else { arguments.value.clone() };
    parameters.extend(value.as_deref().map(|value| ("value", value)));
    let command = if arguments.reset { "resetConfiguration" } else { "updateConfiguration" };
    let row = &client.call(command, &parameters)?["configuration"];
    if json {
        say!("{row:#}");
        return Ok(());
    }
    say!("{name}  {}", shown_value(row));
    if name == encryption_status::SETTING && row["value"] == "true" {
        encryption_status::await_switch(client)?;
    }
    Ok(())
}

/// Returns the name of the setting that differs from `name` only in case, or else `name`.
fn listed_name(client: &Client, name: &str) -> Result<String, Failure> {
    if !name.contains(char::is_uppercase) {
        return Ok(name.to_owned());
    }
    let rows = all(client, "listConfigurations", "configuration", &[])?;
    let listed = rows.iter().map(|row| field(row, "name")).find(|it| it.eq_ignore_ascii_case(name));
    Ok(listed.unwrap_or(name).to_owned())
}

fn find_setting(client: &Client, name: &str, parameters: &[(&str, &str)]) -> Result<Value, Failure> {
    let rows = all(client, "listConfigurations", "configuration", parameters)?;
    let missing = || Failure::Refused(format!("this scope has no setting {name}; `corral set` lists all"));
    rows.into_iter().find(|row| row["name"] == name).ok_or_else(missing)
}

fn shown_value(row: &Value) -> &str {
    let hidden = if row["corralsource"] == "default" { "" } else { "(hidden)" };
    row["value"].as_str().unwrap_or(hidden)
}

fn print_list(mut rows: Vec<Value>, is_scoped: bool, json: bool) {
    for row in rows.iter_mut().filter(|_| !json) {
        row["value"] = shown_value(row).into();
        row["from"] = row["corralsource"].clone();
    }
    let columns: &[_] =
        if is_scoped { &["name", "value", "from", "description"] } else { &["name", "value", "description"] };
    print_table(&rows, json, columns);
}

fn print_history(mut rows: Vec<Value>, json: bool) {
    for row in rows.iter_mut().filter(|_| !json) {
        let text = |name: &str| row[name].as_str().unwrap_or("(hidden)").to_owned();
        let (old, new) =
            (text("oldvalue"), text("value") + if row["isreset"] == true { " (reset)" } else { "" });
        let scope = row["scopename"].as_str().map(|name| format!("{} {name}", field(row, "scope")));
        row["for"] = scope.unwrap_or_else(|| "cloud".into()).into();
        row["old"] = old.into();
        row["new"] = new.into();
    }
    print_table(&rows, json, &["created", "username", "name", "for", "old", "new"]);
}
