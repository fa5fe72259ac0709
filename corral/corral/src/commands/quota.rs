//! `corral quota`: shows and sets the quotas of accounts, projects and domains.

use clap::{Args, Subcommand, ValueEnum};
use corral_daemon::Failure;
use corral_responses::ResourceLimit;
use zabra_cli::escape::one_field;

use crate::client::Client;
use crate::client::scope::Holder;
use crate::output::{print_json, say, table};
use crate::size;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The account. `corral quota` without --account, --project and --domain shows your own
    #[arg(long, global = true, value_name = "NAME")]
    account: Option<String>,
    /// The domain, by path such as acme/web, unique name or ID. With --account, the account's domain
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
    /// Sets one limit of the account, project or domain
    Set {
        #[arg(ignore_case = true)]
        resource: Resource,
        /// A number, a size such as 64G for memory and storage, unlimited, or default
        #[arg(allow_negative_numbers = true)]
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
    Vpcs = 7,
    Volumes = 2,
    PrimaryStorage = 10,
    Snapshots = 3,
    Templates = 4,
    SecondaryStorage = 11,
    Backups = 12,
    BackupStorage = 13,
    Projects = 5,
    KeyPairs = 100,
    AffinityGroups = 101,
    Users = 102,
    Certificates = 103,
    Downloads = 104,
    PendingJobs = 105,
    Accounts = 106,
    Subdomains = 107,
    ClusterState = 108,
}

impl Resource {
    /// Returns the API's unit in MiB, if the resource is a size.
    const fn unit_mib(self) -> Option<u64> {
        match self {
            Self::Memory | Self::ClusterState => Some(1),
            Self::PrimaryStorage | Self::SecondaryStorage | Self::BackupStorage => Some(1024),
            _ => None,
        }
    }

    /// Converts a limit as typed to the API's parameter.
    fn parse(self, text: &str) -> Result<(&'static str, String), String> {
        let text = text.trim().to_ascii_lowercase();
        let limit = match (&*text, self.unit_mib()) {
            ("default", _) => return Ok(("corralreset", "true".into())),
            ("unlimited" | "-1", _) => return Ok(("max", "-1".into())),
            ("0", _) => 0,
            (_, None) => {
                text.parse::<u32>().map_err(|_| "the limit must be a number, unlimited or default")?
            }
            (_, Some(unit)) => {
                let gib = size::to_gib(&text, None)
                    .ok_or("the limit must be a size with a unit such as 64G, unlimited or default")?;
                match gib * 1024.0 / unit as f64 {
                    amount if amount > f64::from(u32::MAX) => return Err("the limit is too large".into()),
                    amount if amount.fract() == 0.0 => amount as u32,
                    _ if self == Self::ClusterState => {
                        return Err("a limit on the cluster state must be a whole number of MiB".into());
                    }
                    _ if unit == 1 => return Err("a limit on memory must be a whole number of MiB".into()),
                    _ => return Err("a limit on storage must be a whole number of GiB".into()),
                }
            }
        };
        Ok(("max", limit.to_string()))
    }

    fn show(self, amount: Option<u64>) -> String {
        match (amount, self.unit_mib()) {
            (None, _) => "unlimited".into(),
            (Some(amount), Some(unit)) => size::show(amount.saturating_mul(unit << 20)),
            (Some(amount), None) => amount.to_string(),
        }
    }
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let named = Holder::find(client, arguments.account.as_deref(), arguments.domain.as_deref())?;
    let holder = named.as_ref().map_or_default(Holder::parameters);
    let (mut shown, mut only) = (Resource::value_variants(), None);
    if let Some(Command::Set { resource, limit }) = &arguments.command {
        let project = client.project().map(|project| format!("project {}", one_field(&project.name)));
        let Some(described) = named.as_ref().map(Holder::describe).or(project) else {
            return Err(Failure::Refused(
                "name the quota's holder with --account, --project or --domain".into(),
            ));
        };
        let (name, value) = resource.parse(limit).map_err(Failure::Refused)?;
        let number = (*resource as u8).to_string();
        let change = [("resourcetype", number.as_str()), (name, value.as_str())];
        client.call("updateResourceLimit", &[&holder[..], &change[..]].concat())?;
        if !arguments.json {
            say!("Changed the quota of the {described}.");
        }
        (shown, only) = (std::slice::from_ref(resource), Some(number));
    }
    let only = only.as_deref().map(|number| ("resourcetype", number));
    let limits = client.list::<ResourceLimit>(&[&holder[..], only.as_slice()].concat())?;
    // As in CloudStack, the API answers a user's request for a domain with the limits of the user's account.
    if matches!(named, Some(Holder::Domain(_))) && limits.iter().any(|row| row.scope.account.is_some()) {
        return Err(Failure::Refused(
            "only administrators can see a domain's quota; omit --domain to see your account's".into(),
        ));
    }
    let row =
        |resource: Resource| limits.iter().find(|row| row.scope.resourcetype == (resource as u8).to_string());
    let mut rows: Vec<_> = shown.iter().filter_map(|&resource| Some((resource, row(resource)?))).collect();
    // Most holders have no use for these limits.
    rows.retain(|(resource, row)| {
        !matches!(resource, Resource::Projects | Resource::Vpcs) || row.max >= 0 || shown.len() == 1
    });
    if arguments.json {
        print_json(&rows.iter().map(|(_, row)| row).collect::<Vec<_>>());
        return Ok(());
    }
    table!(rows, |(resource, row)| {
        "resource" => resource.to_possible_value().map(|it| it.get_name().to_owned()),
        "used" => resource.show(row.corralused), "limit" => resource.show(row.max.try_into().ok().or(row.corralmax)),
    });
    Ok(())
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
            (Vms, "-1", "-1"),
            (Memory, "64GB", "65536"),
            (Memory, "1.5G", "1536"),
            (Memory, "512 MiB", "512"),
            (ClusterState, "32M", "32"),
            (PrimaryStorage, "2T", "2048"),
            (PrimaryStorage, "0", "0"),
        ] {
            assert_eq!(resource.parse(text), Ok(("max", max.into())), "{text}");
        }
        for (resource, text) in
            [(Vms, "1G"), (Vms, ""), (Memory, "64"), (Memory, "1.1G"), (PrimaryStorage, "100M")]
        {
            assert!(resource.parse(text).is_err(), "{text}");
        }
    }
}
