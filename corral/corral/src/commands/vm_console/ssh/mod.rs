//! `corral ssh`: runs OpenSSH's client through a tunnel to a VM, with strict checking of the VM's host key.
//!
//! A first connection waits for the guest and explains a wrong host key. This process then becomes `ssh`, which checks
//! the key again.

mod known_hosts;
mod settings;
mod stdio;

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::{ArgAction, Args};
use corral_daemon::Failure;
use corral_responses::VirtualMachine;
use jiff::Timestamp;
use uuid::Uuid;
use zabra_system::file::rename;

use self::known_hosts::KnownHosts;
use self::settings::{Setting, parse_option, parse_user, quoted_path};
use super::ready::{self, is_hello};
use crate::client::Client;
use crate::commands::keys::default_key;
use crate::output::{print_notice, say};

/// The exit code with which `ssh` reports a failure of its own.
const SSH_FAILED: i32 = 255;

/// A guest counts as booting if its VM is younger than this, or if the first connection took longer than that.
const NEW_VM_SECONDS: i64 = 120;
const SLOW_ANSWER: Duration = Duration::from_secs(3);

/// How long a booting guest may present another host key, or close connections.
const BOOT_PATIENCE: Duration = Duration::from_secs(30);

/// How often a booting guest may refuse the login. After more failures, `sshd` would block the router's address.
const LOGIN_ATTEMPTS: u32 = 3;

const RETRY_DELAY: Duration = Duration::from_secs(3);

#[derive(Debug, Default, Args)]
pub(crate) struct Arguments {
    /// The VM's name or ID, after the login name if it is not the image's default
    #[arg(value_name = "[USER@]VM")]
    destination: String,
    /// The command to run instead of a shell
    #[arg(trailing_var_arg = true, value_name = "COMMAND", conflicts_with_all = ["config", "stdio"])]
    command: Vec<OsString>,
    /// The login name (default: that of the VM's image)
    #[arg(short = 'l', long, value_name = "USER", value_parser = parse_user)]
    login: Option<String>,
    /// A private key to log in with (default: the key that `corral run` authorizes)
    #[arg(short, long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// Any other setting of ssh_config, such as ForwardAgent=yes
    #[arg(short, long, value_name = "KEYWORD=VALUE", value_parser = parse_option, conflicts_with = "config")]
    option: Vec<String>,
    /// Forwards a local port through the VM, as with ssh -L
    #[arg(short = 'L', long, value_name = "PORT:HOST:PORT", conflicts_with = "config")]
    forward: Vec<String>,
    /// Runs no command, and only forwards ports
    #[arg(short = 'N', long, conflicts_with_all = ["config", "command"])]
    no_command: bool,
    /// Gives the command a terminal
    #[arg(short, long, action = ArgAction::Count, conflicts_with = "config")]
    tty: u8,
    /// How long to wait for a VM that is still booting
    #[arg(long, value_name = "SECONDS", default_value_t = 300, value_parser = zabra_cli::duration::seconds(0..=u32::MAX))]
    timeout: u32,
    /// Trusts the host key that the VM presents now, although Corral cannot vouch for it, and remembers the key
    #[arg(long)]
    accept_host_key: bool,
    /// Prints a block for ssh_config, with which ssh, scp, rsync and Ansible reach the VM as VM.corral
    #[arg(long)]
    config: bool,
    /// Connects stdin and stdout to the VM's SSH port, as a ProxyCommand
    #[arg(long, conflicts_with_all = ["config", "accept_host_key", "login", "identity", "option", "forward", "no_command", "tty"])]
    stdio: bool,
}

/// The result of a trial connection.
#[derive(Debug, PartialEq, Eq)]
enum Trial {
    LoggedIn,
    /// The host key is known, and the server has refused the login.
    Denied,
    UnknownKey,
    /// The guest admits no users until it has booted.
    Booting,
    /// The tunnel could not be opened, for this reason.
    NoTunnel(String),
    /// The client's last message.
    Failed(String),
}

/// The way to one VM.
struct Session<'a> {
    arguments: &'a Arguments,
    vm: VirtualMachine,
    /// The VM's name for OpenSSH.
    host: String,
    user: Option<String>,
    identities: Vec<PathBuf>,
    known: KnownHosts,
    settings: Vec<Setting>,
}

/// Waits for a VM, and replaces this process with a shell in it. `identity` is a private key.
pub(crate) fn open_shell(
    client: &Client,
    name: &str,
    identity: Option<&Path>,
    timeout: Duration,
) -> Result<(), Failure> {
    let arguments = Arguments {
        destination: name.into(),
        identity: identity.map(Into::into).into_iter().collect(),
        timeout: timeout.as_secs().try_into().unwrap_or(u32::MAX),
        ..Arguments::default()
    };
    run(client, &arguments)
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let (user, name) = match arguments.destination.rsplit_once('@') {
        Some(_) if arguments.login.is_some() => {
            return Err(Failure::Refused("pass either USER@ or -l".into()));
        }
        Some((user, name)) => (Some(parse_user(user).map_err(Failure::Refused)?), name),
        None => (arguments.login.clone(), &*arguments.destination),
    };
    let deadline = ready::deadline(Duration::from_secs(arguments.timeout.into()));
    let found = client.find_any::<VirtualMachine>(name)?;
    if arguments.stdio {
        return stdio::run(client, &found.id, deadline);
    }
    if arguments.config && !arguments.accept_host_key {
        return Session::new(client, arguments, VirtualMachine::clone(&found), user)?.print_config();
    }
    let session = ready::with_notice(&found.name, || {
        let session =
            Session::new(client, arguments, ready::wait_for_start(client, &found.id, deadline)?, user)?;
        // The tunnel explains a simulated VM, for which no option would help.
        if session.vm.corralsimulated != Some(true) {
            session.require_user()?;
            session.require_host_key()?;
        }
        session.wait_for_server(deadline).map(|()| session)
    })?;
    if arguments.config { session.print_config() } else { session.exec() }
}

impl<'a> Session<'a> {
    fn new(
        client: &Client,
        arguments: &'a Arguments,
        vm: VirtualMachine,
        user: Option<String>,
    ) -> Result<Self, Failure> {
        let name = &vm.name;
        if is_hello(&vm) {
            return Err(Failure::Refused(match vm.corralsimulated {
                Some(true) => format!("{name} is simulated, so it runs no guest and has no SSH server"),
                _ => format!(
                    "{name} runs the image hello, which has no SSH server; `corral attach {name}` opens its shell"
                ),
            }));
        }
        let is_host_name = name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        let id = Uuid::try_parse(&vm.id).ok().filter(|_| is_host_name);
        let id = id.ok_or_else(|| {
            Failure::Refused("the API has returned an invalid name or ID for the VM".into())
        })?;
        // The image's owner, who may be another account, chooses its login name.
        let user = user.or_else(|| parse_user(vm.corralloginuser.as_ref()?).ok());
        let mut identities = arguments.identity.clone();
        if let Some(file) = identities.iter().find(|file| !file.is_file()) {
            return Err(Failure::Local(format!("the private key {} does not exist", file.display())));
        }
        if identities.is_empty() {
            // Naming a key that `ssh` tries anyway would keep it from trying its other default keys.
            let own = ["id_ed25519", "id_ecdsa", "id_rsa"]
                .map(|key| Some(std::env::home_dir()?.join(".ssh").join(key)));
            let is_default = |key: &PathBuf| {
                !rustix::process::geteuid().is_root() && own.iter().flatten().any(|it| it == key)
            };
            identities.extend(default_key::identity().filter(|key| !is_default(key)));
        }
        let known = KnownHosts::write(id, vm.corralhostkey.as_deref())?;
        let proxy = settings::proxy_command(client, &id.to_string(), arguments.timeout.into())?;
        let host_name = format!("{name}.{:08x}.corral", id.as_fields().0);
        let settings = settings::for_vm(host_name, proxy, &known)?;
        Ok(Self { arguments, host: format!("{name}.corral"), vm, user, identities, known, settings })
    }

    /// Returns all settings. Corral's key is an Ed25519 key, which the user's configuration might rank lower.
    fn all_settings(&self) -> Result<Vec<Setting>, Failure> {
        let mut all = self.settings.clone();
        if self.vm.corralhostkey.is_some() && !self.arguments.accept_host_key && !self.known.accepted.exists()
        {
            all.push(("HostKeyAlgorithms", "ssh-ed25519".into()));
        }
        all.extend(self.user.clone().map(|user| ("User", user)));
        for file in &self.identities {
            all.push(("IdentityFile", quoted_path(file)?));
        }
        Ok(all)
    }

    /// Returns `ssh` with its options. The first value of a keyword counts, so `first` overrides all others.
    fn ssh(&self, first: &[&str]) -> Result<Command, Failure> {
        let own = self.all_settings()?.into_iter().map(|(keyword, value)| format!("{keyword}={value}"));
        // The image's login name is only a default.
        let (user, own): (Vec<_>, Vec<_>) = own.partition(|setting| setting.starts_with("User="));
        let mut ssh = Command::new("ssh");
        let options = first
            .iter()
            .copied()
            .chain(own.iter().chain(&self.arguments.option).chain(&user).map(String::as_str));
        for option in options {
            ssh.args(["-o", option]);
        }
        Ok(ssh)
    }

    /// Connects without the user's terminal, forwardings and shared connections.
    fn try_connection(&self, extra: &[&str]) -> Result<Trial, Failure> {
        let quiet = [
            "BatchMode=yes",
            "LogLevel=DEBUG",
            "ControlPath=none",
            "ClearAllForwardings=yes",
            "PermitLocalCommand=no",
            "RemoteCommand=none",
            "RequestTTY=no",
        ];
        let mut ssh = self.ssh(&[extra, &quiet].concat())?;
        let output =
            ssh.args(["--", &self.host, "true"]).stdin(Stdio::null()).output().map_err(cannot_run)?;
        Ok(match output.status.code() {
            Some(SSH_FAILED) | None => classify(&String::from_utf8_lossy(&output.stderr)),
            Some(_) => Trial::LoggedIn,
        })
    }

    /// Waits until the guest presents a known host key and, if it is booting, until it admits the user.
    fn wait_for_server(&self, deadline: Instant) -> Result<(), Failure> {
        let (name, began) = (&self.vm.name, Instant::now());
        let no_login = "PreferredAuthentications=none";
        let mut trial = match self.arguments.accept_host_key {
            true => self.accept_host_key(no_login)?,
            false => self.try_connection(&[no_login])?,
        };
        let created = Timestamp::strptime("%Y-%m-%dT%H:%M:%S%z", &self.vm.created).unwrap_or_default();
        let is_booting = began.elapsed() > SLOW_ANSWER
            || Timestamp::now().as_second() - created.as_second() < NEW_VM_SECONDS;
        let patience = if is_booting { deadline.min(Instant::now() + BOOT_PATIENCE) } else { began };
        let may_match = self.vm.corralhostkey.is_some() && !self.arguments.accept_host_key;
        loop {
            let is_patient = Instant::now() < patience;
            match trial {
                Trial::LoggedIn | Trial::Denied | Trial::Booting => break,
                Trial::NoTunnel(reason) => return Err(Failure::Refused(reason)),
                Trial::UnknownKey if !is_patient || !may_match => return Err(self.unknown_key()),
                Trial::Failed(reason) if !is_patient || self.arguments.accept_host_key => {
                    return Err(Failure::Refused(format!("ssh cannot connect to {name}: {reason}")));
                }
                Trial::UnknownKey | Trial::Failed(_) => std::thread::sleep(RETRY_DELAY),
            }
            trial = self.try_connection(&[no_login])?;
        }
        if is_booting && !self.arguments.config {
            self.wait_for_login(deadline)?;
        }
        Ok(())
    }

    /// Gives cloud-init time to install the user's key. `ssh` itself reports a login that still fails.
    fn wait_for_login(&self, deadline: Instant) -> Result<(), Failure> {
        let mut attempts = 0;
        loop {
            match self.try_connection(&[])? {
                Trial::Booting => {}
                Trial::Denied => attempts += 1,
                _ => return Ok(()),
            }
            if attempts == LOGIN_ATTEMPTS || Instant::now() >= deadline {
                if attempts > 0 && self.vm.keypairs.is_none() {
                    let name = &self.vm.name;
                    print_notice(format_args!(
                        "{name} was created without an SSH key; `corral reset-key` adds one"
                    ));
                }
                return Ok(());
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Records the key that the guest presents. An earlier accepted key stays if the guest does not answer.
    fn accept_host_key(&self, no_login: &str) -> Result<Trial, Failure> {
        let next = self.known.accepted.with_extension(format!("{}.seen", std::process::id()));
        let file = format!("UserKnownHostsFile={}", quoted_path(&next)?);
        let trial =
            self.try_connection(&[no_login, &file, "StrictHostKeyChecking=accept-new", "HashKnownHosts=no"])?;
        if next.exists() {
            rename(&next, &self.known.accepted).map_err(Failure::file("write", &self.known.accepted))?;
            let (name, fingerprint) = (&self.vm.name, self.known.accepted_fingerprint());
            match fingerprint.filter(|it| Some(it) != self.vm.corralhostkeyfingerprint.as_ref()) {
                Some(key) => print_notice(format_args!(
                    "accepted the host key {key} of {name}, for which Corral cannot vouch"
                )),
                None => print_notice(format_args!("accepted the host key of {name}")),
            }
        }
        Ok(trial)
    }

    fn unknown_key(&self) -> Failure {
        let name = &self.vm.name;
        let reason = match (self.known.accepted.exists(), &self.vm.corralhostkeyfingerprint) {
            (true, _) => format!("the host key of {name} has changed since you accepted it"),
            (false, Some(fingerprint)) => format!(
                "{name} does not present the host key that Corral gave it ({fingerprint}). Its image may lack cloud-init, \
                 its user data may set host keys, or the keys were replaced in the guest"
            ),
            (false, None) => format!(
                "Corral cannot vouch for the host key of {name}, which was created by an earlier release, during an \
                 upgrade or from an ISO"
            ),
        };
        Failure::Refused(format!(
            "{reason}. To trust the key that it presents, run `corral ssh --accept-host-key {name}` once, and compare the \
             fingerprint with the one in `corral log {name}`"
        ))
    }

    fn require_host_key(&self) -> Result<(), Failure> {
        let is_known = self.vm.corralhostkey.is_some() || self.known.accepted.exists();
        if is_known || self.arguments.accept_host_key { Ok(()) } else { Err(self.unknown_key()) }
    }

    fn require_user(&self) -> Result<(), Failure> {
        let sets_user = |option: &String| {
            option
                .trim_start()
                .split(['=', ' ', '\t'])
                .next()
                .is_some_and(|it| it.eq_ignore_ascii_case("User"))
        };
        if self.user.is_some() || self.arguments.option.iter().any(sets_user) {
            return Ok(());
        }
        let name = &self.vm.name;
        Err(Failure::Refused(format!(
            "the image of {name} names no login user; pass one as USER@{name}. Cloud images usually name the user after \
             the distribution, such as debian or ubuntu"
        )))
    }

    fn print_config(&self) -> Result<(), Failure> {
        self.require_user()?;
        self.require_host_key()?;
        say!("Host {}", self.host);
        for (keyword, value) in self.all_settings()? {
            say!("    {keyword} {value}");
        }
        Ok(())
    }

    /// Becomes `ssh`, which thereby gets the terminal and the signals, and sets the exit code.
    fn exec(&self) -> Result<(), Failure> {
        let (mut ssh, arguments) = (self.ssh(&[])?, self.arguments);
        for forward in &arguments.forward {
            ssh.args(["-L", forward]);
        }
        ssh.args(arguments.no_command.then_some("-N")).args((0..arguments.tty).map(|_| "-t"));
        Err(cannot_run(ssh.args(["--", &self.host]).args(&arguments.command).exec()))
    }
}

fn cannot_run(error: io::Error) -> Failure {
    Failure::Local(match error.kind() {
        ErrorKind::NotFound => {
            "ssh is not installed; install OpenSSH's client (openssh-client on Debian)".into()
        }
        _ => format!("cannot run ssh: {error}"),
    })
}

/// Interprets the stderr of an `ssh` that has failed. The result decides only on waiting and wording, never on trust.
fn classify(log: &str) -> Trial {
    let notice = log.lines().rev().find_map(|line| line.strip_prefix("corral: "));
    if let Some(reason) = notice.filter(|_| !log.contains("Remote protocol version")) {
        return Trial::NoTunnel(reason.into());
    }
    if log.contains("Host key verification failed") || log.contains("no matching host key type") {
        Trial::UnknownKey
    } else if log.contains("System is booting up") {
        Trial::Booting
    } else if log.contains("Server accepts key") {
        // The key needs a passphrase, which only the real connection may ask for.
        Trial::LoggedIn
    } else if log.contains("Permission denied (") {
        Trial::Denied
    } else {
        Trial::Failed(
            log.lines().rev().find(|line| !line.starts_with("debug")).unwrap_or_default().trim().into(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_ssh_are_told_apart() {
        let connected = "debug1: Remote protocol version 2.0\r\n";
        let accepted = "debug1: Server accepts key: id_ed25519\r\n";
        for (log, trial) in [
            (
                "corral: web is stopped\nConnection closed\r\n".into(),
                Trial::NoTunnel("web is stopped".into()),
            ),
            (format!("{connected}Host key verification failed.\r\n"), Trial::UnknownKey),
            (
                format!("{connected}corral: a banner\nme@web: Permission denied (publickey).\r\n"),
                Trial::Denied,
            ),
            (format!("{connected}{accepted}me@web: Permission denied (publickey).\r\n"), Trial::LoggedIn),
            (
                format!("{connected}{accepted}\"System is booting up.\"\nConnection closed\r\n"),
                Trial::Booting,
            ),
            ("Connection closed\r\ndebug1: exit\r\n".into(), Trial::Failed("Connection closed".into())),
        ] {
            assert_eq!(classify(&log), trial, "{log}");
        }
    }
}
