//! `corral domain`: the hierarchy of domains.

use clap::Subcommand;
use corral_daemon::Failure;
use corral_responses::Domain;
use zabra_cli::escape::one_field;

use super::removal::Removal;
use crate::client::lookup::ALL;
use crate::client::scope::find_domain;
use crate::client::{Client, given};
use crate::input::parse_name;
use crate::output::{say, table};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates a domain
    #[command(alias = "create")]
    Add {
        /// A name for a subdomain of your own domain, or a path such as acme/web whose parent exists
        #[arg(value_parser = parse_path)]
        path: String,
    },
    /// Lists the domains that you may see
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Deletes a domain that has no accounts, projects or subdomains
    Rm {
        /// The domain's path, unique name or ID
        path: String,
        #[command(flatten)]
        removal: Removal,
    },
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add { path } => {
            let (parent, name) = path.rsplit_once('/').unzip();
            let parent = parent.map(|parent| find_domain(client, parent)).transpose()?;
            let parent = parent.as_ref().map(|parent| &*parent.id);
            let parameters = given(&[("name", name.or(Some(&path))), ("parentdomainid", parent)]);
            say!("{}  added", one_field(&client.call_for::<Domain>("createDomain", &parameters)?.path));
        }
        Command::Ls { json } => {
            let domains = client.list::<Domain>(ALL)?;
            table!(domains, json, |it| { "path" => it.path, "id" => it.id });
        }
        Command::Rm { path, removal } => {
            let domain = find_domain(client, &path)?;
            removal.run(client, "deleteDomain", &domain.id)?;
            say!("{}  gone", one_field(&domain.path));
        }
    }
    Ok(())
}

/// Refuses a path with an empty part, which usually comes from an unset shell variable.
fn parse_path(path: &str) -> Result<String, &'static str> {
    path.split('/').try_for_each(|name| parse_name(name).map(drop)).map(|()| path.into())
}
