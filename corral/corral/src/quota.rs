//! `corral quota`: shows and sets the quotas of accounts and domains.

use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;

use crate::client::Client;
use crate::failure::Failure;
use crate::lookup::{all, field};
use crate::output::{aligned, print_table};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The account (default: your own, unless --domain is given)
    #[arg(long, global = true, value_name = "NAME")]
    account: Option<String>,
    /// The domain, by path such as acme/web, or by ID. With --account, the account's domain
    #[arg(long, global = true, value_name = "PATH")]
    domain: Option<String>,
    /// Prints JSON instead of a table
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Sets one limit of the account or domain
    Set {
        resource: Resource,
        /// A number, a size such as 64G for memory and storage, unlimited, or default
        limit: String,
    },
}

/// The discriminants are the API's numbers for the resource types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Resource {
    Vms = 0,
    Cpus = 8,
    Memory = 9,
    Ips = 1,
    Networks = 6,
    Volumes = 2,
    PrimaryStorage = 10,
    Snapshots = 3,
    Templates = 4,
    SecondaryStorage = 11,
}

impl Resource {
    /// Returns the API's unit in MiB, if the resource is a size.
    const fn unit_mib(self) -> Option<u64> {
        match self {
            Self::Memory => Some(1),
            Self::PrimaryStorage | Self::SecondaryStorage => Some(1024),
            _ => None,
        }
    }

    /// Converts a limit as typed to the API's parameter.
    fn parse(self, text: &str) -> Result<(&'static str, String), String> {
        let text = text.trim().to_ascii_lowercase();
        let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let given_mib = match unit.trim_start().trim_end_matches("ib") {
            "m" => Some(1),
            "g" => Some(1 << 10),
            "t" => Some(1 << 20),
            _ => None,
        };
        let limit = match (&*text, digits.parse::<u32>().map(u64::from), self.unit_mib(), given_mib) {
            ("default", ..) => return Ok(("corralreset", "true".into())),
            ("unlimited", ..) => return Ok(("max", "-1".into())),
            ("0", ..) => 0,
            (_, Ok(number), None, _) if unit.is_empty() => number,
            (_, Ok(number), Some(api), Some(given)) if (number * given).is_multiple_of(api) => {
                number * given / api
            }
            (_, _, None, _) => return Err("the limit must be a number, unlimited or default".into()),
            (_, Ok(_), _, Some(_)) => return Err("a limit on storage must be a whole number of GiB".into()),
            _ => return Err("the limit must be a size with a unit such as 64G, unlimited or default".into()),
        };
        Ok(("max", limit.to_string()))
    }

    fn show(self, amount: &Value) -> String {
        match (amount.as_u64(), self.unit_mib()) {
            (None, _) => "unlimited".into(),
            (Some(amount), Some(unit)) => crate::size::show(&amount.saturating_mul(unit << 20).into()),
            (Some(amount), None) => amount.to_string(),
        }
    }
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let domain = arguments.domain.as_deref().map(|path| find_domain(client, path)).transpose()?;
    let mut holder = Vec::new();
    holder.extend(arguments.account.as_deref().map(|name| ("account", name)));
    holder.extend(domain.as_deref().map(|id| ("domainid", id)));
    let mut shown = Resource::value_variants();
    if let Some(Command::Set { resource, limit }) = &arguments.command {
        if holder.is_empty() {
            return Err(Failure::Refused("name the quota's holder with --account or --domain".into()));
        }
        let (name, value) = resource.parse(limit).map_err(Failure::Refused)?;
        let number = (*resource as u8).to_string();
        let change = [("resourcetype", number.as_str()), (name, value.as_str())];
        client.call("updateResourceLimit", &[&holder[..], &change[..]].concat())?;
        shown = std::slice::from_ref(resource);
    }
    let limits = all(client, "listResourceLimits", "resourcelimit", &holder)?;
    let row = |resource: &Resource| {
        limits.iter().find(|row| field(row, "resourcetype") == (*resource as u8).to_string())
    };
    if arguments.json {
        print_table(&shown.iter().filter_map(row).cloned().collect::<Vec<_>>(), true, &[]);
        return Ok(());
    }
    let mut lines = vec![["resource", "used", "limit"].map(str::to_owned).to_vec()];
    lines.extend(shown.iter().filter_map(|resource| {
        let (name, row) = (resource.to_possible_value()?.get_name().to_owned(), row(resource)?);
        Some(vec![name, resource.show(&row["corralused"]), resource.show(&row["max"])])
    }));
    say!("{}", aligned(&lines));
    Ok(())
}

/// Returns the ID of the domain with this path or ID. The path may begin with `ROOT`.
fn find_domain(client: &Client, path: &str) -> Result<String, Failure> {
    let domains = all(client, "listDomains", "domain", &[("listall", "true")])?;
    let wanted = path.trim_matches('/');
    let is_it = |row: &&Value| {
        let full = field(row, "path");
        [full, field(row, "id"), full.trim_start_matches("ROOT").trim_start_matches('/')].contains(&wanted)
    };
    domains.iter().find(is_it).map(|row| field(row, "id").to_owned()).ok_or_else(|| {
        let paths: Vec<_> = domains.iter().map(|row| field(row, "path")).collect();
        Failure::Refused(format!("no domain has the path {path}; available: {}", paths.join(", ")))
    })
}

#[cfg(test)]
mod tests {
    use super::Resource::*;

    #[test]
    fn limits_are_converted_to_the_units_of_the_api() {
        for (resource, text, max) in [
            (Vms, "10", "10"),
            (Vms, "Unlimited", "-1"),
            (Memory, "64G", "65536"),
            (Memory, "512 MiB", "512"),
            (PrimaryStorage, "2T", "2048"),
            (PrimaryStorage, "0", "0"),
        ] {
            assert_eq!(resource.parse(text), Ok(("max", max.into())), "{text}");
        }
        for (resource, text) in
            [(Vms, "1G"), (Vms, ""), (Memory, "64"), (Memory, "1.5G"), (PrimaryStorage, "100M")]
        {
            assert!(resource.parse(text).is_err(), "{text}");
        }
    }
}
