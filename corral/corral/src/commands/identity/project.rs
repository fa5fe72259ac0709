//! `corral project`: projects and their members.

use clap::{Args, Subcommand};
use corral_daemon::Failure;
use corral_responses::{Project, ProjectAccount};
use zabra_cli::escape::one_field;

use super::removal::Removal;
use crate::client::lookup::{ALL, find_project};
use crate::client::scope::find_account;
use crate::client::{Client, PROJECT_ID, Row, given};
use crate::input::parse_name;
use crate::output::{Cell as _, aligned, print_json, say, table};

const ROLES: [&str; 2] = ["regular", "admin"];

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates a project in the domain of its first administrator
    #[command(alias = "create")]
    Add {
        /// The project's name
        #[arg(value_parser = parse_name)]
        name: String,
        /// A description (default: the name)
        #[arg(long, value_name = "TEXT", value_parser = parse_name)]
        description: Option<String>,
        /// The account that administers the project (default: your own)
        #[arg(long, value_name = "NAME")]
        account: Option<String>,
        /// The account's domain, if several domains have an account of this name
        #[arg(long, value_name = "PATH", requires = "account")]
        domain: Option<String>,
    },
    /// Lists the projects that you may see
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Shows a project's details
    Show {
        #[command(flatten)]
        target: Target,
        /// Prints JSON instead of text
        #[arg(long)]
        json: bool,
    },
    /// Changes a project's name or description
    #[command(alias = "set")]
    Update {
        #[command(flatten)]
        target: Target,
        /// The new name
        #[arg(long, value_name = "NAME", value_parser = parse_name, required_unless_present = "description")]
        name: Option<String>,
        /// The new description
        #[arg(long, value_name = "TEXT", value_parser = parse_name)]
        description: Option<String>,
    },
    /// Stops a project's VMs, and refuses new resources until the project is activated
    Suspend(Target),
    /// Makes a suspended project usable again. Stopped VMs stay stopped
    Activate(Target),
    /// Deletes a project that owns no resources
    Rm {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        removal: Removal,
    },
    /// Manages the accounts and users that can use a project
    #[command(subcommand)]
    Member(MemberCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// Adds an account or a user of the project's domain
    Add {
        #[command(flatten)]
        member: Member,
        /// The member's role. An admin also manages the project and its members
        #[arg(long, value_parser = ROLES, ignore_case = true, default_value = "regular")]
        role: String,
    },
    /// Changes a member's role
    #[command(alias = "set")]
    Update {
        #[command(flatten)]
        member: Member,
        /// The new role
        #[arg(long, value_parser = ROLES, ignore_case = true)]
        role: String,
    },
    /// Lists a project's members
    Ls {
        #[command(flatten)]
        target: Target,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Removes a member. The project keeps the resources that the member has created
    Rm(Member),
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The project's name or ID
    #[arg(value_name = "PROJECT")]
    name_or_id: String,
}

impl Target {
    fn find(&self, client: &Client) -> Result<Row<Project>, Failure> {
        find_project(client, &self.name_or_id)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Member {
    #[command(flatten)]
    target: Target,
    /// The account's name. All its users are members
    #[arg(required_unless_present = "user", value_parser = parse_name)]
    account: Option<String>,
    /// The name of one user, instead of a whole account
    #[arg(long, value_name = "NAME", conflicts_with = "account", value_parser = parse_name)]
    user: Option<String>,
}

impl Member {
    fn name(&self) -> &str {
        self.user.as_deref().or(self.account.as_deref()).unwrap_or_default()
    }

    /// Returns the API's parameter that selects the member in `project`.
    fn parameter(&self, client: &Client, project: &Project) -> Result<(&'static str, String), Failure> {
        let Some(name) = &self.user else { return Ok(("account", self.name().to_owned())) };
        let members = client.list::<ProjectAccount>(&[(PROJECT_ID, &project.id)])?;
        let found = members.iter().find(|it| it.username == self.user);
        found.and_then(|it| Some(("userid", it.userid.clone()?))).ok_or_else(|| {
            Failure::Refused(format!(
                "the user {name} was not added to the project; `corral project member ls` lists the members"
            ))
        })
    }
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    let (project, outcome): (Row<Project>, _) = match command {
        Command::Add { name, description, account, domain } => {
            let account = account.map(|name| find_account(client, &name, domain.as_deref())).transpose()?;
            let mut parameters =
                vec![("name", &*name), ("displaytext", description.as_ref().unwrap_or(&name))];
            parameters
                .extend(account.iter().flat_map(|it| [("account", &*it.name), ("domainid", &it.domainid)]));
            (client.wait_for("createProject", &parameters)?, Some("added"))
        }
        Command::Ls { json } => return list(client, json),
        Command::Show { target, json } => {
            show(&target.find(client)?, json);
            return Ok(());
        }
        Command::Update { target, name, description } => {
            let id = &*target.find(client)?.id;
            let changes =
                [("id", Some(id)), ("name", name.as_deref()), ("displaytext", description.as_deref())];
            (client.wait_for("updateProject", &given(&changes))?, Some("updated"))
        }
        Command::Suspend(target) => {
            (client.wait_for("suspendProject", &[("id", &target.find(client)?.id)])?, None)
        }
        Command::Activate(target) => {
            (client.wait_for("activateProject", &[("id", &target.find(client)?.id)])?, None)
        }
        Command::Rm { target, removal } => {
            let project = target.find(client)?;
            removal.run(client, "deleteProject", &project.id)?;
            (project, Some("gone"))
        }
        Command::Member(command) => return run_member(client, command),
    };
    say!("{}  {}", one_field(&project.name), outcome.unwrap_or(&project.state));
    Ok(())
}

fn administrators(project: &Project) -> String {
    project.owner.iter().map(|it| it.user.as_deref().unwrap_or(&it.account)).collect::<Vec<_>>().join(",")
}

fn list(client: &Client, json: bool) -> Result<(), Failure> {
    let projects = client.list::<Project>(ALL)?;
    table!(projects, json, |it| {
        "name" => it.name, "domain" => it.domain, "state" => it.state, "admins" => administrators(it),
        "vms" => it.vmrunning + it.vmstopped, "id" => it.id,
    });
    Ok(())
}

fn show(project: &Row<Project>, json: bool) {
    if json {
        return print_json(project);
    }
    let lines = [
        ("name", project.name.clone()),
        ("description", project.displaytext.clone()),
        ("id", project.id.clone()),
        ("domain", project.domain.text()),
        ("state", project.state.clone()),
        ("admins", administrators(project)),
        ("vms", format!("{} running, {} stopped", project.vmrunning, project.vmstopped)),
        ("created", project.created.clone()),
    ];
    say!("{}", aligned(&lines.map(|(title, value)| vec![title.to_owned(), value])));
}

fn run_member(client: &Client, command: MemberCommand) -> Result<(), Failure> {
    match command {
        MemberCommand::Add { member, role } => {
            let (project, name) = (member.target.find(client)?, member.name());
            let (command, key) = if member.user.is_some() {
                ("addUserToProject", "username")
            } else {
                ("addAccountToProject", "account")
            };
            client.wait(command, &[(PROJECT_ID, &project.id), (key, name), ("roletype", &role)])?;
            say!("{name}  added to {}", one_field(&project.name));
        }
        MemberCommand::Update { member, role } => {
            let project = member.target.find(client)?;
            let (key, value) = member.parameter(client, &project)?;
            let parameters =
                [("id", &*project.id), (key, &value), ("roletype", &role), ("swapowner", "false")];
            client.wait("updateProject", &parameters)?;
            say!("{}  {role} in {}", member.name(), one_field(&project.name));
        }
        MemberCommand::Ls { target, json } => {
            let members = client.list::<ProjectAccount>(&[(PROJECT_ID, &target.find(client)?.id)])?;
            table!(members, json, |it| { "account" => it.account, "user" => it.username, "role" => it.role });
        }
        MemberCommand::Rm(member) => {
            let project = member.target.find(client)?;
            let (key, value) = member.parameter(client, &project)?;
            let command =
                if member.user.is_some() { "deleteUserFromProject" } else { "deleteAccountFromProject" };
            client.wait(command, &[(PROJECT_ID, &project.id), (key, &value)])?;
            say!("{}  removed from {}", member.name(), one_field(&project.name));
        }
    }
    Ok(())
}
