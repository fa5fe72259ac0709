//! `corral voters`: the hosts that store the cluster state.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use corral_daemon::{AwaitedServers, Failure, Recovery, Restore, api_file};
use corral_responses::{Quorum, Voter};
use zabra_cli::escape::one_field;

use crate::client::Client;
use crate::client::lookup::require_root_admin;
use crate::output::{print_json, print_notice, say, table};

const RECOVER_WARNING: &str = "\
Recovery makes this host the only voter. Changes that only the other voters stored are lost.
Continue only if the voters that do not answer are switched off or destroyed. If they still run behind a broken network,
there will be two clouds, and this one takes over the shared disks that it can reach.";

const RESTORE_WARNING: &str = "\
The chosen copy replaces the cluster state of the whole cloud, even if the cloud has a quorum, and this host becomes the only
voter. The current voters move their data to records/retired.";

const BACKUP_WARNING: &str = "\
The backup replaces the cluster state of the whole cloud when Corral next starts on this host. VMs and disks keep their
data, and each voter keeps its replaced state in records/retired.";

const ACCESS_WARNING: &str = "\
All sessions end. The administrator gets new API keys and loses the password. Other users, project members, SSH keys and
webhooks are suspended until you run `corral readmit`, unless the replaced state shows them unchanged.";

const KEEP_WARNING: &str = "\
The hosts of each other cloud join this one, which lacks the changes that were made there. Their voters move their data to
records/retired.";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Prints JSON instead of a table
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Rebuilds a cloud that has lost most of its voters for good. Run it on a surviving voter, while Corral runs there
    Recover {
        /// Does not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Replaces the cluster state with a backup, or with a copy that this host has retired. Run it on one host
    Restore {
        /// The retired copy's directory below `records` in the data directory. Corral must be running on this host
        #[arg(default_value = "retired")]
        name: String,
        /// Restores this backup file, or this copy of the directory `records`. Corral must be stopped on this host
        #[arg(long, value_name = "FILE", conflicts_with = "name")]
        from: Option<PathBuf>,
        /// Accepts a backup of another cloud than the one that this host has joined last
        #[arg(long, requires = "from")]
        force: bool,
        /// Does not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Compares the two sides of a cloud that has split, and keeps this host's side. Run it on a voter, while Corral runs there
    Keep {
        /// Does not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

/// `client` is called only for a command that uses the API.
pub(crate) fn run(
    data: &Path,
    client: impl FnOnce() -> Result<Client, Failure>,
    arguments: &Arguments,
) -> Result<(), Failure> {
    if let Some(command) = &arguments.command {
        return replace_history(data, command);
    }
    let client = client().map(Client::without_awaiting_quorum);
    let is_remote = client.as_ref().is_ok_and(|client| client.data_dir().is_none());
    let answer = client.and_then(|client| {
        require_root_admin(&client, "voters")?;
        client.call_for::<Quorum>("getQuorum", &[])
    });
    let quorum = answer.or_else(|failure| {
        api_file::waiting(data).filter(|_| !is_remote).map(|waiting| awaited(&waiting)).ok_or(failure)
    })?;
    if arguments.json {
        print_json(&quorum);
        return Ok(());
    }
    let voters = &quorum.voter;
    if !voters.is_empty() {
        table!(voters, |voter| { "name" => voter.name, "state" => voter.state, "address" => voter.address });
    }
    say!("{}", sentences(&quorum));
    Ok(())
}

/// Describes the voters of a host that serves no API yet, as `getQuorum` does without a quorum.
fn awaited(waiting: &AwaitedServers) -> Quorum {
    let voter = |address: &String| Voter {
        name: address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host).to_owned(),
        address: Some(address.clone()),
        state: "Unknown".into(),
        ..Voter::default()
    };
    let voter: Vec<_> = waiting.servers.iter().filter(|_| !waiting.is_external).map(voter).collect();
    Quorum {
        kind: if waiting.is_external { "external" } else { "embedded" }.into(),
        total: voter.len(),
        wanted: voter.len(),
        degraded: true,
        summary: waiting.to_string(),
        advice: Some(waiting.advice().into()),
        voter,
        ..Quorum::default()
    }
}

fn require_consent(action: &str, is_confirmed: bool) -> Result<(), Failure> {
    let ask = || crate::input::confirm(&format!("Do you want to {action}?"));
    if is_confirmed || std::io::stdin().is_terminal() && ask()? {
        return Ok(());
    }
    Err(Failure::Refused(format!("nothing was changed. To {action}, confirm or pass --yes")))
}

fn restore_backup(restore: Restore, is_confirmed: bool) -> Result<(), Failure> {
    say!("{}\n{BACKUP_WARNING}\n{ACCESS_WARNING}", restore.describe());
    require_consent("restore this backup", is_confirmed)?;
    let kept = restore.perform()?;
    match kept.first() {
        Some(kept) => say!("The cluster state is restored. The replaced state is in {}.", kept.display()),
        None => say!("The cluster state is restored."),
    }
    if let Some(earlier) = kept.get(1) {
        say!("The state that was there before is now in {}.", earlier.display());
    }
    say!("Start Corral with its usual options, first on this host and then on all others.");
    say!(
        "Then run `corral findings`, which lists the suspended access, and the VMs and disks that have changed."
    );
    Ok(())
}

fn replace_history(data: &Path, command: &Command) -> Result<(), Failure> {
    let ([preview, change], argument, warning, action, &is_confirmed) = match command {
        Command::Recover { yes } => {
            ([Recovery::Examine, Recovery::Rebuild], "", RECOVER_WARNING, "recover from this host", yes)
        }
        Command::Restore { from: Some(source), force, yes, .. } => {
            return restore_backup(Restore::prepare(data, source, *force)?, *yes);
        }
        Command::Restore { name, .. } if Path::new(name).is_file() => {
            return Err(Failure::Refused(format!(
                "{name} is a file; to restore a backup, pass it with --from"
            )));
        }
        Command::Restore { name, yes, .. } => (
            [Recovery::ListRetired, Recovery::Restore],
            name.as_str(),
            RESTORE_WARNING,
            "restore this copy",
            yes,
        ),
        Command::Keep { yes } => {
            ([Recovery::Compare, Recovery::Keep], "", KEEP_WARNING, "keep this cloud", yes)
        }
    };
    say!("{}\n{warning}", preview.request(data, argument)?);
    if change == Recovery::Restore {
        say!("{ACCESS_WARNING}");
    }
    require_consent(action, is_confirmed)?;
    say!("{}", change.request(data, argument)?);
    if change != Recovery::Keep {
        say!("Corral now makes other hosts voters, and `corral voters` shows the progress.");
    }
    say!(
        "While the hosts reconnect, `corral voters` can still report the old problem. Do not repeat this command."
    );
    Ok(())
}

/// Returns the state of the voters, or `None` if the request fails, as it does for all but root administrators.
pub(crate) fn fetch(client: &Client) -> Option<Quorum> {
    client.call_for("getQuorum", &[]).ok()
}

/// Says how many failures the cloud tolerates. In a pipe, only a problem is reported, and on stderr.
pub(crate) fn print_summary(quorum: &Quorum) {
    if crate::output::is_terminal() {
        say!("{}", sentences(quorum));
    } else if quorum.degraded {
        print_notice(format_args!("{}", sentences(quorum)));
    }
}

fn sentences(quorum: &Quorum) -> String {
    let all: Vec<_> =
        [&quorum.summary].into_iter().chain(&quorum.advice).map(|text| one_field(text)).collect();
    all.join(" ")
}
