//! Command-line arguments of `zabra ensemble add`, `remove`, `replace`, `promote` and `plan`.

#![allow(
    rustdoc::broken_intra_doc_links,
    rustdoc::invalid_html_tags,
    reason = "these doc comments are --help text, not Markdown"
)]

use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use zabra_cli::client_configuration::ConnectArguments;
use zabra_cli::credentials::CredentialArguments;
use zabra_cli::exit::{Code, Failure};
use zabra_types::{Endpoint, Host, PeerRole, ServerId, ServerSpec};

use super::plan::Goal;

/// Options for connecting and authenticating to an ensemble.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct EnsembleConnectArguments {
    /// One or more servers of the ensemble, as host:port [default: those that `zabra shell` would connect to]
    #[arg(long, short, value_name = "SERVER")]
    pub(crate) server: Option<String>,
    #[command(flatten)]
    pub(crate) credentials: CredentialArguments,
    #[command(flatten)]
    pub(crate) connect: ConnectArguments,
    /// Print a JSON object instead of a table
    #[arg(long)]
    pub(crate) json: bool,
}

/// Options for applying a membership change.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ApplyArguments {
    #[command(flatten)]
    pub(crate) ask: EnsembleConnectArguments,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Seconds to wait for a new server to start and catch up
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = zabra_cli::duration::seconds(0..=u32::MAX))]
    pub(crate) wait: u32,
}

/// A requested membership change.
#[derive(Clone, Debug, Subcommand)]
pub enum MembershipCommand {
    /// Add servers to a running ensemble
    Add(AddArguments),
    /// Remove servers from a running ensemble
    Remove(RemoveArguments),
    /// Replace a member with a new server
    Replace(ReplaceArguments),
    /// Promote observers to voting members
    Promote(PromoteArguments),
}

/// Arguments of `zabra ensemble add`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Specify a server as in zoo.cfg or `reconfig -add`: server.4=zoo4:2888:3888;2181. These ports are the defaults, so 4=zoo4
is equivalent. Append :observer after the election port to add a server that never votes.
Start it before or during this command, with the members and itself in its zoo.cfg. It is an observer until it has caught up.
`zabra server --join` on the new machine does all of this automatically.")]
pub struct AddArguments {
    /// Servers to add
    #[arg(value_name = "ID=HOST", required = true)]
    pub(crate) servers: Vec<NewServer>,
    #[command(flatten)]
    pub(crate) how: ApplyArguments,
}

/// Arguments of `zabra ensemble remove`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Removed servers keep running as non-voting followers, so stop them afterwards. Run `zabra ensemble retire` on their machines to keep them
from being started again by mistake.")]
pub struct RemoveArguments {
    /// Ids of the servers to remove
    #[arg(value_name = "ID", required = true, value_parser = server_id)]
    pub(crate) servers: Vec<ServerId>,
    #[command(flatten)]
    pub(crate) how: ApplyArguments,
}

/// Arguments of `zabra ensemble replace`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
The old server may be up or down. It keeps its vote until the new one has caught up; the two are then swapped in one step.")]
pub struct ReplaceArguments {
    /// Id of the server to remove
    #[arg(value_name = "OLD", value_parser = server_id)]
    pub(crate) old: ServerId,
    /// Id of an existing observer, or a new server in the format of `zabra ensemble add`
    #[arg(value_name = "NEW")]
    pub(crate) new: NewServer,
    #[command(flatten)]
    pub(crate) how: ApplyArguments,
}

/// Arguments of `zabra ensemble promote`.
#[derive(Args, Clone, Debug)]
pub struct PromoteArguments {
    /// Ids of the observers to promote
    #[arg(value_name = "ID", required = true)]
    pub(crate) servers: Vec<NewServer>,
    #[command(flatten)]
    pub(crate) how: ApplyArguments,
}

/// Arguments of `zabra ensemble plan`.
#[derive(Args, Clone, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Without a subcommand, shows the members and how many failures they tolerate. If dynamic reconfiguration is disabled
(reconfigEnabled=false), prints the edits to make to each zoo.cfg and the order in which to restart the servers."
)]
pub struct PlanArguments {
    /// The membership change to preview, given as a subcommand such as `add` or `remove`
    #[command(subcommand)]
    pub(crate) wish: Option<MembershipCommand>,
    #[command(flatten)]
    pub(crate) ask: EnsembleConnectArguments,
}

/// A server to add, as given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NewServer {
    /// The id of a server that is already in the member list.
    Known(ServerId),
    /// A full server specification, in which the client address is optional.
    Spec(ServerSpec),
}

/// The kind of client port that the members of an ensemble use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPorts {
    /// The members accept plaintext client connections, on a port that may be listed in their `server.N`
    /// lines.
    Plain,
    /// The members accept only TLS clients, on `secureClientPort`. A new server's `server.N` line must then
    /// have no client port, because a port listed there accepts plaintext connections.
    TlsOnly,
}

impl FromStr for NewServer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim_prefix("server.");
        let Some((id, value)) = text.split_once('=') else { return server_id(text).map(Self::Known) };
        let (members, client) = value.split_at(value.find(';').unwrap_or(value.len()));
        // Skip the colons inside a bracketed IPv6 address.
        let has_ports = members.rsplit(']').next().unwrap_or(members).contains(':');
        let ports = if has_ports { "" } else { ":2888:3888" };
        let server = ServerSpec::parse(server_id(id)?, &format!("{members}{ports}{client}"));
        server.map(Self::Spec).map_err(|error| error.to_string())
    }
}

fn server_id(text: &str) -> Result<ServerId, String> {
    let id = text.trim_prefix("server.").parse::<i64>();
    id.map(ServerId::new).map_err(|_| format!("{text} is not a valid server id; expected a number"))
}

impl MembershipCommand {
    /// Returns the options for applying this change.
    pub(super) fn options(&self) -> &ApplyArguments {
        match self {
            Self::Add(AddArguments { how, .. })
            | Self::Remove(RemoveArguments { how, .. })
            | Self::Replace(ReplaceArguments { how, .. })
            | Self::Promote(PromoteArguments { how, .. }) => how,
        }
    }

    /// Converts the command into the target membership. `known` looks up a current member by id.
    pub(super) fn goal(
        &self,
        known: impl Fn(ServerId) -> Option<ServerSpec>,
        ports: ClientPorts,
    ) -> Result<Goal, Failure> {
        let member = |id: ServerId| {
            known(id).ok_or_else(|| {
                let text = format!(
                    "there is no server {id} in the ensemble; to add a new server, specify its host: {id}=HOST"
                );
                Failure::new(Code::Invocation, text)
            })
        };
        let voter = |server: &NewServer| match server {
            NewServer::Known(id) => {
                let server = ServerSpec { role: PeerRole::Participant, ..member(*id)? };
                if server.clients().next().is_none() && ports == ClientPorts::Plain {
                    let text = format!(
                        "server {id} has no client port in the member list, and the leader cannot promote it without one. Pass \
                         the full line, for example with port 2181: '{id}={server};2181'"
                    );
                    return Err(Failure::new(Code::Invocation, text));
                }
                Ok(server)
            }
            NewServer::Spec(server) => {
                let usual = (ports == ClientPorts::Plain && server.secure_client.is_none())
                    .then(|| Endpoint::new(Host::Any, 2181));
                Ok(ServerSpec { client: server.client.clone().or(usual), ..server.clone() })
            }
        };
        Ok(match self {
            Self::Add(AddArguments { servers, .. }) => {
                Goal { wanted: servers.iter().map(voter).collect::<Result<_, _>>()?, ..Goal::default() }
            }
            Self::Remove(RemoveArguments { servers, .. }) => {
                Goal { unwanted: servers.iter().copied().collect(), ..Goal::default() }
            }
            Self::Replace(ReplaceArguments { old, new, .. }) => {
                let new = voter(new)?;
                if new.id == *old {
                    let text = format!(
                        "server {old} cannot replace itself. If it has lost its data, remove it and let it rejoin with: \
                         zabra server --join"
                    );
                    return Err(Failure::new(Code::Invocation, text));
                }
                Goal { wanted: vec![new], unwanted: [*old].into() }
            }
            Self::Promote(PromoteArguments { servers, .. }) => {
                Goal { wanted: servers.iter().map(voter).collect::<Result<_, _>>()?, ..Goal::default() }
            }
        })
    }
}

impl ApplyArguments {
    /// Returns how long to wait for a new server to catch up.
    pub(super) fn catch_up_timeout(&self) -> Duration {
        Duration::from_secs(self.wait.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(text: &str, ports: ClientPorts) -> String {
        let arguments = AddArguments { servers: vec![text.parse().unwrap()], how: ApplyArguments::default() };
        let server = MembershipCommand::Add(arguments).goal(|_| None, ports).unwrap().wanted.remove(0);
        format!("server.{}={server}", server.id)
    }

    #[test]
    fn replace_command_fails_if_the_old_and_new_servers_have_the_same_id() {
        let (old, new) = (ServerId::new(2), "2=zoo2".parse().unwrap());
        let wish = MembershipCommand::Replace(ReplaceArguments { old, new, how: ApplyArguments::default() });
        assert!(
            wish.goal(|_| None, ClientPorts::Plain).unwrap_err().text().contains("cannot replace itself")
        );
    }

    #[test]
    fn short_and_full_server_specs_are_parsed() {
        let whole = "server.4=zoo4:2888:3888:participant;0.0.0.0:2181";
        for text in ["4=zoo4", "server.4=zoo4:2888:3888;2181", "4=zoo4:2888:3888", "4=zoo4;2181"] {
            assert_eq!(added(text, ClientPorts::Plain), whole, "{text}");
        }
        assert_eq!(added("4=zoo4", ClientPorts::TlsOnly), "server.4=zoo4:2888:3888:participant");
        assert_eq!(added("4=zoo4;2181", ClientPorts::TlsOnly), whole);
        let NewServer::Spec(server) = "5=[::1]".parse().unwrap() else { panic!() };
        assert_eq!((server.addresses[0].quorum_port, server.id.get()), (2888, 5));
        let NewServer::Spec(server) = "5=a:1:2:observer;b:3".parse().unwrap() else { panic!() };
        assert_eq!(server.role, PeerRole::Observer);
        assert_eq!("7".parse(), Ok(NewServer::Known(ServerId::new(7))));
        for wrong in ["zoo4", "x=zoo4", "4=zoo4:1", "4=a:1:1", "4=a:1:2:boss"] {
            assert!(wrong.parse::<NewServer>().is_err(), "{wrong}");
        }
    }

    /// Most observers have no client port in their `server.N` line, and the leader refuses to promote an
    /// observer without one.
    #[test]
    fn promoting_a_server_to_voter_requires_a_client_port() {
        let promote = |server: &str| {
            let arguments =
                PromoteArguments { servers: vec![server.parse().unwrap()], how: ApplyArguments::default() };
            let listed = |id| ServerSpec::parse(id, "zoo5:2888:3888:observer").ok();
            MembershipCommand::Promote(arguments).goal(listed, ClientPorts::Plain)
        };
        let refused = promote("5").unwrap_err();
        let line = refused.text().split('\'').nth(1).unwrap().to_owned();
        assert_eq!(line, "5=zoo5:2888:3888:participant;2181");
        assert_eq!(promote(&line).unwrap().wanted[0].role, PeerRole::Participant);
    }

    #[test]
    fn credentials_are_not_leaked_in_output() {
        let read = |auth: &str| CredentialArguments { auth: Some(auth.to_owned()) }.read();
        let credentials = read("digest:super:se:cret").unwrap().unwrap();
        assert_eq!((credentials.scheme.as_str(), credentials.auth.as_str()), ("digest", "super:se:cret"));
        assert!(!format!("{credentials:?}").contains("cret"));
        assert!(!read("secret").unwrap_err().text().contains("secret"));
    }
}
