//! `corral key`: generates and replaces the cloud's key.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Subcommand;
use corral_daemon::rotation::{Progress, Request, new_authority};
use corral_daemon::{CloudKey, Failure};
use zabra_cli::escape::one_field;

use crate::input::{can_ask, confirm, read_secret};
use crate::output::say;

/// How long the command waits for this host to return with the new key.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(300);

/// How long the command waits for a host that has woken up to find its cloud.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the command waits for the other hosts after this one has returned.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

const CHECKLIST: &str = "\
The cloud is ready for the new key. Before you switch to it:
  - Store the new key apart from your backups. Keep the old key for the backups that you already have.
  - Give the new CA to the clients of the API.
The switch restarts Corral on all hosts. VMs keep running, but their disks and networks may pause for a few seconds.
It also replaces the API keys of root administrators, and ends all login sessions.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Replaces the cloud's key while VMs keep running, which locks removed hosts out. Run it on every host, and repeat it
    /// after an interruption
    Rotate {
        /// The file with the new key from `corral key`, or - for standard input
        file: PathBuf,
        /// Does not wait for these hosts. They lose the cloud and their shared disks until you run the command there
        #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
        without: Vec<String>,
        /// Switches to the new key without asking, and fails if a host does not have it yet
        #[arg(long, short)]
        yes: bool,
    },
}

pub(crate) fn run(data: &Path, command: Option<Command>) -> Result<(), Failure> {
    let Some(Command::Rotate { file, without, yes }) = command else {
        say!("{}", CloudKey::generate().expose());
        return Ok(());
    };
    let mut request = Request { key: read_secret(&file)?, without, is_confirmed: false };
    let Some(progress) = send(data, &request)? else {
        request.stage(data)?;
        return Err(Failure::Local(
            "this host has saved the new key, but Corral is not running. Start Corral, and run the command again".into(),
        ));
    };
    if let Progress::Staged { obstacles } = progress {
        say!("This host has the new key. The API's new CA is in {}.", new_authority(data).display());
        if !obstacles.is_empty() {
            let text = blocked(&obstacles);
            if yes {
                return Err(Failure::Refused(text));
            }
            say!("So far, {text}.");
            return Ok(());
        }
        if !yes {
            say!("{CHECKLIST}");
        }
        if !(yes || can_ask() && confirm("Do you want to switch to the new key?")?) {
            say!("The cloud still uses the old key. To switch, run the command again with --yes.");
            return Ok(());
        }
        request.is_confirmed = true;
    }
    await_switch(data, &request)
}

/// Repeats the request while the host is disconnected.
fn send(data: &Path, request: &Request) -> Result<Option<Progress>, Failure> {
    let started = Instant::now();
    loop {
        match request.send(data)? {
            Some(Progress::Disconnected) if started.elapsed() > CONNECT_TIMEOUT => {
                return Err(Failure::Local(
                    "this host has saved the new key, but reaches the cluster state with neither key. Check that Corral \
                     runs on most voters and that this is the cloud's current key, and run the command again"
                        .into(),
                ));
            }
            Some(Progress::Disconnected) => std::thread::sleep(POLL_INTERVAL),
            progress => return Ok(progress),
        }
    }
}

fn blocked(obstacles: &[String]) -> String {
    let lines: Vec<_> = obstacles.iter().map(|text| one_field(text)).collect();
    format!(
        "the cloud cannot switch to the new key:\n  {}\nRun this command on those hosts. To leave a host out, pass --without HOST",
        lines.join("\n  ")
    )
}

fn await_switch(data: &Path, request: &Request) -> Result<(), Failure> {
    let (started, mut returned) = (Instant::now(), None);
    loop {
        match send(data, request)? {
            None => {
                return Err(Failure::Local(
                    "Corral has stopped on this host. Start it, and run the command again".into(),
                ));
            }
            Some(Progress::Staged { obstacles }) => return Err(Failure::Refused(blocked(&obstacles))),
            Some(Progress::Switching) if started.elapsed() > SWITCH_TIMEOUT => {
                return Err(Failure::Local(
                    "this host has switched to the new key, but has not joined the cloud again. Check its log, make sure \
                     that Corral runs on most voters, and run the command there and here again"
                        .into(),
                ));
            }
            Some(Progress::Switching | Progress::Disconnected) => {}
            Some(Progress::Switched { stragglers, administrators, exposed }) => {
                if stragglers.is_empty()
                    || returned.get_or_insert_with(Instant::now).elapsed() > STRAGGLER_TIMEOUT
                {
                    return report(request, &stragglers, &administrators, &exposed);
                }
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn report(
    request: &Request,
    stragglers: &[String],
    administrators: &[String],
    exposed: &[String],
) -> Result<(), Failure> {
    say!("The cloud uses the new key. `corral env` prints the administrator's new API keys.");
    say!("Check that you know all root administrators: {}.", one_field(&administrators.join(", ")));
    if !exposed.is_empty() {
        say!(
            "A host with the old key could read these secrets. If you do not trust that host, replace them:"
        );
        exposed.iter().for_each(|kind| say!("  {}", one_field(kind)));
    }
    if !request.without.is_empty() {
        say!(
            "Run this command on each host that you left out and want to keep: {}.",
            request.without.join(", ")
        );
    }
    if stragglers.is_empty() {
        return Ok(());
    }
    Err(Failure::Refused(format!(
        "these hosts have not returned with the new key: {}. Start Corral and run this command there, or remove them with \
         `corral host rm`",
        one_field(&stragglers.join(", "))
    )))
}
