//! `corral user`: users, their passwords and their API keys.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use corral_daemon::{CloudKey, Failure};
use corral_responses::{User, UserKeys};
use serde::de::DeserializeOwned;
use zabra_cli::escape::one_field;

use crate::client::lookup::ALL;
use crate::client::scope::{Holder, find_account, find_user};
use crate::client::{Client, Parameters, Row, given};
use crate::input::{ask_password, parse_name};
use crate::output::{Cell as _, print_json, say, table};

/// The `accounttype` of an account that is not an administrator's.
const ORDINARY: u8 = 0;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Adds a user to an account, and asks for the user's password
    #[command(alias = "create")]
    Add {
        /// The name with which the user logs in
        #[arg(value_parser = parse_name)]
        name: String,
        /// The account's name or ID. The user gets its role and its resources
        #[arg(long, value_name = "NAME")]
        account: String,
        /// The account's domain, if several domains have an account of this name
        #[arg(long, value_name = "PATH")]
        domain: Option<String>,
        #[command(flatten)]
        details: NewUser,
    },
    /// Lists the users that you may see
    Ls {
        /// Lists only the users of this account
        #[arg(long, value_name = "NAME")]
        account: Option<String>,
        /// Lists only the users in this domain. With --account, the account's domain
        #[arg(long, value_name = "PATH")]
        domain: Option<String>,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Changes a user's email address or personal name
    #[command(alias = "set")]
    Update {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        profile: Profile,
    },
    /// Changes a user's password, and ends the user's sessions, consoles and download URLs
    #[command(alias = "password")]
    Passwd {
        #[command(flatten)]
        target: Target,
        /// A file with the new password, or - for standard input (default: asks)
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// A file with your current password, which you need unless you are an administrator (default: asks)
        #[arg(long, value_name = "FILE")]
        current_password_file: Option<PathBuf>,
    },
    /// Prints a user's API keys as environment variables, like `corral env`
    Keys {
        #[command(flatten)]
        target: Target,
        /// Creates new keys. The old keys stop working, and the user's sessions, consoles and download URLs end
        #[arg(long, alias = "new")]
        renew: bool,
        /// Prints JSON instead of variables
        #[arg(long)]
        json: bool,
    },
    /// Locks a user out, which also suspends the user's API keys
    Lock(Target),
    /// Disables a user, which has the same effect as a lock
    Disable(Target),
    /// Lets a locked or disabled user in again
    #[command(alias = "unlock")]
    Enable(Target),
    /// Deletes a user. The account keeps its resources
    Rm(Target),
}

// The name is required even for your own user, so that an unset shell variable cannot select an administrator.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The user's name or ID
    name: String,
    /// The user's domain, if several domains have a user of this name
    #[arg(long, value_name = "PATH")]
    domain: Option<String>,
}

impl Target {
    fn find(&self, client: &Client) -> Result<Row<User>, Failure> {
        find_user(client, &self.name, self.domain.as_deref())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Profile {
    /// The user's email address
    #[arg(long, value_name = "ADDRESS", value_parser = parse_name)]
    email: Option<String>,
    /// The user's first name
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    first_name: Option<String>,
    /// The user's last name
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    last_name: Option<String>,
}

impl Profile {
    fn parameters(&self) -> [(&str, Option<&str>); 3] {
        [("email", &self.email), ("firstname", &self.first_name), ("lastname", &self.last_name)]
            .map(|(name, value)| (name, value.as_deref()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct NewUser {
    /// A file with the password, or - for standard input (default: asks)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Sets a random password and does not show it, for a user who needs only API keys
    #[arg(long, conflicts_with = "password_file")]
    no_password: bool,
    #[command(flatten)]
    profile: Profile,
}

impl NewUser {
    /// Runs a command that creates the user `name`, and adds the user's fields to its `own` parameters.
    pub(super) fn create<T: DeserializeOwned>(
        &self,
        client: &Client,
        command: &str,
        name: &str,
        own: &Parameters,
    ) -> Result<T, Failure> {
        let password = if self.no_password {
            CloudKey::generate().expose().to_owned()
        } else {
            new_password(self.password_file.as_deref(), name)?
        };
        // The API requires all fields of the profile.
        let profile = self.profile.parameters().map(|(field, value)| (field, value.unwrap_or(name)));
        client.call_for(command, &[own, &profile, &[("username", name), ("password", &password)]].concat())
    }
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    let (user, outcome): (Row<User>, _) = match command {
        Command::Add { name, account, domain, details } => {
            let account = find_account(client, &account, domain.as_deref())?;
            let own = [("account", &*account.name), ("domainid", &account.domainid)];
            (details.create(client, "createUser", &name, &own)?, Some("added"))
        }
        Command::Ls { account, domain, json } => {
            return list(client, Holder::find(client, account.as_deref(), domain.as_deref())?, json);
        }
        Command::Update { target, profile } => {
            let changes = given(&profile.parameters());
            if changes.is_empty() {
                return Err(Failure::Refused("pass --email, --first-name or --last-name".into()));
            }
            let user = target.find(client)?;
            (client.call_for("updateUser", &[&changes[..], &[("id", &user.id)]].concat())?, Some("updated"))
        }
        Command::Passwd { target, password_file, current_password_file } => {
            let user = target.find(client)?;
            change_password(client, &user, password_file.as_deref(), current_password_file.as_deref())?;
            (user, Some("password changed"))
        }
        Command::Keys { target, renew, json } => {
            return print_keys(client, &*target.find(client)?, renew, json);
        }
        Command::Lock(target) => (client.call_for("lockUser", &[("id", &target.find(client)?.id)])?, None),
        Command::Disable(target) => {
            (client.wait_for("disableUser", &[("id", &target.find(client)?.id)])?, None)
        }
        Command::Enable(target) => {
            (client.call_for("enableUser", &[("id", &target.find(client)?.id)])?, None)
        }
        Command::Rm(target) => {
            let user = target.find(client)?;
            client.call("deleteUser", &[("id", &user.id)])?;
            (user, Some("gone"))
        }
    };
    let (name, account) = (one_field(&user.username), one_field(&user.account.text()));
    say!("{name}  in account {account}  {}", outcome.unwrap_or(&user.state));
    Ok(())
}

fn list(client: &Client, holder: Option<Holder>, json: bool) -> Result<(), Failure> {
    let filters = holder.as_ref().map_or_else(|| ALL.to_vec(), Holder::parameters);
    let users = client.list::<User>(&filters)?;
    table!(users, json, |it| {
        "name" => it.username, "account" => it.account, "domain" => it.domain, "role" => it.rolename,
        "state" => it.state, "email" => it.email,
    });
    Ok(())
}

fn new_password(file: Option<&Path>, user: &str) -> Result<String, Failure> {
    ask_password(
        file,
        "--password-file",
        &[&format!("New password for {}", one_field(user)), "Repeat the password"],
    )
}

fn change_password(
    client: &Client,
    user: &User,
    file: Option<&Path>,
    current: Option<&Path>,
) -> Result<(), Failure> {
    let is_caller = user.apikey.as_deref() == Some(client.keys()[0]);
    let needs_current = is_caller && user.accounttype == Some(ORDINARY);
    let current =
        needs_current.then(|| ask_password(current, "--current-password-file", &["Current password"]));
    let (current, new) = (current.transpose()?, new_password(file, &user.username)?);
    let parameters =
        [("id", Some(&*user.id)), ("password", Some(&*new)), ("currentpassword", current.as_deref())];
    client.call("updateUser", &given(&parameters))
}

fn print_keys(client: &Client, user: &User, renew: bool, json: bool) -> Result<(), Failure> {
    let command = if renew { "registerUserKeys" } else { "getUserKeys" };
    let keys: Row<UserKeys> = client.call_for(command, &[("id", &user.id)])?;
    let (Some(key), Some(secret)) = (&keys.apikey, &keys.secretkey) else {
        let name = one_field(&user.username);
        return Err(Failure::Refused(format!("the user {name} has no API keys; create them with --renew")));
    };
    if json {
        print_json(&keys);
    } else {
        client.print_environment([key, secret]);
    }
    Ok(())
}
