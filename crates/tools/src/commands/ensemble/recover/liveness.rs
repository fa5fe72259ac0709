//! Checks whether the old ensemble is still serving, or could serve if its servers were started.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;
use zabra_cli::client_configuration::ConnectArguments;
use zabra_cli::exit::{Code, Failure};
use zabra_client::{Dial, Tcp};
use zabra_probe as probe;
use zabra_types::{Members, ServerSpec};

use super::files::ServerFiles;
use super::survey::{self, Medium, OldQuorum, Survivor};
use crate::commands::ensemble::format_ids;
use crate::commands::ensemble::members::client_address;
use crate::commands::ensemble::resolve::is_this_machine;

/// Timeout for checking whether a port is open.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if any of the old members is still serving, to avoid creating a second ensemble.
pub(super) async fn check_stopped(
    survivors: &[Survivor],
    configured: &ServerFiles,
    connect: &ConnectArguments,
) -> Result<(), Failure> {
    let mut lists: Vec<&Members> = Vec::new();
    for members in survey::possible_members(survivors) {
        if !lists.iter().any(|known| known.servers == members.servers) {
            lists.push(members);
        }
    }
    for members in lists {
        check_not_serving(members, configured.client_port.unwrap_or(2181)).await?;
        if let Some(port) = configured.secure_port {
            check_not_serving_tls(members, port, connect).await?;
        }
        check_no_quorum_runs(members).await?;
    }
    Ok(())
}

/// Fails if a quorum of `members` listens on its election ports. Unlike the client ports, these are in every
/// member list and need no TLS settings.
async fn check_no_quorum_runs(members: &Members) -> Result<(), Failure> {
    let ports = members.servers.values().flat_map(|server| {
        server.addresses.iter().map(|at| (server.id, format!("{}:{}", at.host, at.election_port)))
    });
    let mut running = listening(ports).await;
    running.dedup();
    if !members.is_quorum_of(|id| running.contains(&id)) {
        return Ok(());
    }
    let text = format!(
        "nothing was changed: a quorum of the old ensemble is running, so it may be serving clients. Stop these servers first: {}",
        format_ids(running)
    );
    Err(Failure::new(Code::Unexpected, text))
}

/// Returns the names of the `host:port` addresses that accept a connection.
async fn listening<T>(addresses: impl Iterator<Item = (T, String)>) -> Vec<T> {
    let attempt = |address| tokio::spawn(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)));
    let attempts: Vec<_> = addresses.map(|(name, address)| (name, attempt(address))).collect();
    let mut names = Vec::new();
    for (name, attempt) in attempts {
        names.extend(matches!(attempt.await, Ok(Ok(Ok(_)))).then_some(name));
    }
    names
}

/// Returns one of the `ports` that accepts a connection, or the client address of one of the `members` that
/// answers as a server, with or without a quorum.
pub(super) async fn find_running(members: &Members, ports: Vec<String>) -> Option<String> {
    let dial: Arc<dyn Dial> = Arc::new(Tcp);
    let clients: Vec<_> = members.servers.values().filter_map(client_address).collect();
    let (open, answers) = tokio::join!(
        listening(ports.into_iter().map(|address| (address.clone(), address))),
        probe::query_srvr_all(&dial, &clients)
    );
    let servers =
        clients.into_iter().zip(answers).filter(|(_, it)| !matches!(it, probe::ProbeResult::Unreachable(..)));
    servers.map(|(address, _)| address).chain(open).next()
}

/// Fails if any of the `host:port` addresses accepts a connection. This works without TLS settings.
pub(crate) async fn check_not_listening(addresses: Vec<String>) -> Result<(), Failure> {
    match listening(addresses.into_iter().map(|address| (address.clone(), address))).await.first() {
        Some(address) => {
            let text = format!("nothing was changed: an old server is still listening at {address}");
            Err(Failure::new(Code::Unexpected, text))
        }
        None => Ok(()),
    }
}

async fn check_not_serving(members: &Members, client_port: u16) -> Result<(), Failure> {
    let dial: Arc<dyn Dial> = Arc::new(Tcp);
    let addresses: Vec<_> = members
        .servers
        .values()
        .map(|server| client_address(server).unwrap_or_else(|| address_with_port(server, client_port)))
        .collect();
    let answers = probe::query_srvr_all(&dial, &addresses).await;
    check_answers(members, &addresses, &answers)
}

/// Fails if the old ensemble is still serving on the members' `secureClientPort`. Also fails if a server
/// listens there but cannot be queried, since it may be serving.
async fn check_not_serving_tls(
    members: &Members,
    port: u16,
    connect: &ConnectArguments,
) -> Result<(), Failure> {
    let dial = ConnectArguments { secure: Some(true), ..connect.clone() }.dial()?;
    let port_of = |server: &ServerSpec| server.secure_client.as_ref().map_or(port, |client| client.port);
    let addresses: Vec<_> =
        members.servers.values().map(|server| address_with_port(server, port_of(server))).collect();
    let answers = probe::query_srvr_all(&dial, &addresses).await;
    check_answers(members, &addresses, &answers)?;
    for (address, answer) in addresses.iter().zip(&answers) {
        if let probe::ProbeResult::Unreachable(why, _) = answer
            && let Ok(Ok(_)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await
        {
            let text = format!(
                "nothing was changed: a server is listening at {address} and cannot be queried for its status: {why}. Stop it, or put \
                 the client's -Dzookeeper.ssl.* flags in CLIENT_JVMFLAGS"
            );
            return Err(Failure::new(Code::Unexpected, text));
        }
    }
    Ok(())
}

/// Returns the address of `port` on the server's host.
fn address_with_port(server: &ServerSpec, port: u16) -> String {
    let host = server.addresses.first().map_or_default(|at| at.host.to_string());
    format!("{host}:{port}")
}

fn check_answers(
    members: &Members,
    addresses: &[String],
    answers: &[probe::ProbeResult],
) -> Result<(), Failure> {
    for ((id, address), answer) in members.servers.keys().zip(addresses).zip(answers) {
        if let Some(mode @ ("leader" | "follower" | "observer")) = answer.mode() {
            let text = format!(
                "nothing was changed: server {id} is serving clients at {address} in {mode} mode, so the ensemble is not lost. \
                 `zabra ensemble plan -s {address}` shows its members, and `zabra ensemble replace` replaces failed ones"
            );
            return Err(Failure::new(Code::Unexpected, text));
        }
    }
    Ok(())
}

/// Checks that all directories belong to the same ensemble.
pub(super) fn check_related(survivors: &[Survivor]) -> Result<(), Failure> {
    let Some(newest) = survey::members(survivors) else { return Ok(()) };
    for survivor in survivors {
        let Some(theirs) = &survivor.members else { continue };
        if !theirs.servers.iter().any(|(id, server)| {
            newest.servers.get(id).is_some_and(|other| other.addresses == server.addresses)
        }) {
            let remedy = match survivor.medium {
                Medium::Archive => "pass --no-archive, or the right archive with --archive",
                _ if survivors.iter().filter(|other| other.medium != Medium::Archive).count() == 1 => {
                    "pass the directory of a later member, or run `zabra restore ARCHIVE --to DIR`"
                }
                _ => "leave it out",
            };
            let text = format!(
                "nothing was changed: {} has no member in common with the newest member list, so it belongs to another ensemble or \
                 is too old to be useful; {remedy}",
                survivor.files.data_dir.display()
            );
            return Err(Failure::new(Code::Invocation, text));
        }
    }
    Ok(())
}

/// Returns the servers of the old ensemble that the recovery cannot disable, and that could therefore be
/// started again. The recovery can only disable servers on this machine whose data directories were passed to
/// the command.
pub(super) fn unretired_servers(survivors: &[Survivor]) -> Vec<&ServerSpec> {
    let is_retired = |server: &ServerSpec| {
        survivors
            .iter()
            .any(|survivor| survivor.medium == Medium::Disk && survivor.files.id == Some(server.id))
            && server.addresses.iter().any(|at| is_this_machine(&at.host))
    };
    let mut servers: Vec<_> =
        survey::possible_members(survivors).flat_map(|members| members.servers.values()).collect();
    servers.sort_by_key(|server| server.id);
    servers.dedup_by_key(|server| server.id);
    servers.into_iter().filter(|server| !is_retired(server)).collect()
}

/// Returns the servers of the old ensemble that the recovery cannot disable, if there are enough of them to
/// form a quorum and serve clients.
pub(super) fn old_quorum(survivors: &[Survivor]) -> Option<OldQuorum> {
    let others = unretired_servers(survivors);
    survey::quorum_among(survivors, |id| others.iter().any(|server| server.id == id))
}
