//! `corral account`: accounts and their roles.

use clap::{Args, Subcommand, ValueEnum};
use corral_daemon::Failure;
use corral_responses::{self as responses, Account};
use zabra_cli::escape::one_field;

use super::removal::Removal;
use super::user::NewUser;
use crate::client::scope::{find_account, find_domain_option};
use crate::client::{Client, Row, given};
use crate::input::parse_name;
use crate::output::{say, table};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates an account and its first user, and asks for that user's password
    #[command(alias = "create")]
    Add {
        /// The account's name
        #[arg(value_parser = parse_name)]
        name: String,
        /// The account's role, which applies to all its users
        #[arg(long, value_enum, default_value_t = Role::User)]
        role: Role,
        /// The domain, by path such as acme/web, unique name or ID (default: your own domain)
        #[arg(long, value_name = "PATH")]
        domain: Option<String>,
        /// The name of the first user (default: the account's name)
        #[arg(long, value_name = "NAME", value_parser = parse_name)]
        user: Option<String>,
        #[command(flatten)]
        details: NewUser,
    },
    /// Lists the accounts that you may see
    Ls {
        /// Lists only the accounts in this domain
        #[arg(long, value_name = "PATH")]
        domain: Option<String>,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Locks an account's users out. Its VMs keep running
    Lock(Target),
    /// Locks an account's users out, and stops its VMs
    Disable(Target),
    /// Lets the users of a locked or disabled account in again. Stopped VMs stay stopped
    #[command(alias = "unlock")]
    Enable(Target),
    /// Deletes an account that owns no resources, and its users
    Rm {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        removal: Removal,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The account's name or ID
    name: String,
    /// The account's domain, if several domains have an account of this name
    #[arg(long, value_name = "PATH")]
    domain: Option<String>,
}

impl Target {
    fn find(&self, client: &Client) -> Result<Row<Account>, Failure> {
        find_account(client, &self.name, self.domain.as_deref())
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Role {
    /// Manages the account's own resources
    User,
    /// Manages the accounts and resources of the domain and its subdomains
    DomainAdmin,
    /// Manages the whole cloud
    RootAdmin,
    /// Sees what a user sees, and changes nothing
    ReadOnlyUser,
    /// Sees what a root administrator sees, and changes nothing
    ReadOnlyAdmin,
}

impl Role {
    pub(crate) fn id(self, client: &Client) -> Result<String, Failure> {
        let name = match self {
            Self::User => "User",
            Self::DomainAdmin => "Domain Admin",
            Self::RootAdmin => "Root Admin",
            Self::ReadOnlyUser => "Read-Only User - Default",
            Self::ReadOnlyAdmin => "Read-Only Admin - Default",
        };
        let roles = client.list::<responses::Role>(&[])?;
        roles.iter().find(|role| role.name == name).map(|role| role.id.clone()).ok_or_else(|| {
            Failure::Refused(format!(
                "this cloud has no role named {name}; `corral api listRoles` lists its roles"
            ))
        })
    }
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    let (account, outcome): (Row<Account>, _) = match command {
        Command::Add { name, role, domain, user, details } => {
            let (role, domain) = (role.id(client)?, find_domain_option(client, domain.as_deref())?);
            let domain = domain.as_ref().map(|domain| &*domain.id);
            let own = given(&[("account", Some(&name)), ("roleid", Some(&role)), ("domainid", domain)]);
            (details.create(client, "createAccount", user.as_ref().unwrap_or(&name), &own)?, Some("added"))
        }
        Command::Ls { domain, json } => return list(client, domain.as_deref(), json),
        Command::Lock(target) => (client.call_for("lockAccount", &[("id", &target.find(client)?.id)])?, None),
        Command::Disable(target) => {
            (client.wait_for("disableAccount", &[("id", &target.find(client)?.id), ("lock", "false")])?, None)
        }
        Command::Enable(target) => {
            (client.call_for("enableAccount", &[("id", &target.find(client)?.id)])?, None)
        }
        Command::Rm { target, removal } => {
            let account = target.find(client)?;
            removal.run(client, "deleteAccount", &account.id)?;
            (account, Some("gone"))
        }
    };
    let [name, domain] = [&account.name, &account.domainpath].map(|it| one_field(it));
    say!("{name}  in {domain}  {}", outcome.unwrap_or(&account.state));
    Ok(())
}

fn list(client: &Client, domain: Option<&str>, json: bool) -> Result<(), Failure> {
    let domain = find_domain_option(client, domain)?;
    let filters = given(&[("listall", Some("true")), ("domainid", domain.as_ref().map(|it| &*it.id))]);
    let accounts = client.list::<Account>(&filters)?;
    table!(accounts, json, |it| {
        "name" => it.name, "domain" => it.domainpath, "role" => it.rolename, "state" => it.state,
        "users" => it.user.len(), "vms" => it.quotas.vmtotal,
    });
    Ok(())
}
