//! Opens connections to other servers.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use thiserror::Error;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;
use zabra_config::{Endpoint, Host};
use zabra_tls::Untrusted;
use zabra_types::ServerId;

use super::host_names::HostVerifier;
use crate::transport::{OpenError, Security, Stream};

/// An error from connecting to another server.
#[derive(Debug, Error)]
pub(crate) enum DialError {
    /// The host name cannot be resolved.
    #[error(
        "the name {host} cannot be looked up ({source}); check the spelling and this machine's DNS configuration"
    )]
    Name {
        /// The host name.
        host: Host,
        /// The resolver's error.
        source: io::Error,
    },
    /// The TCP connection failed.
    #[error("{address} cannot be reached: {source}")]
    Connect {
        /// The last address tried.
        address: SocketAddr,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The TCP connection succeeded, but the TLS handshake failed.
    #[error("{address} was reached, but the TLS handshake failed: {source}")]
    Tls {
        /// The server's address.
        address: SocketAddr,
        /// The handshake error.
        source: Box<OpenError>,
    },
    /// The server has a trusted certificate for another host.
    #[error("{address} was reached, but host name verification failed: {source}")]
    WrongHost {
        /// The server's address.
        address: SocketAddr,
        /// The difference between the certificate and the host.
        source: Untrusted,
    },
    /// The host name leads to a server with another id.
    #[error("the host name resolves to a server with another id; its DNS record may be out of date")]
    OtherServer,
    /// The attempt timed out.
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    /// The configuration has no address for the server.
    #[error("no address is configured for that server")]
    NoAddress,
}

/// Options for connecting to other servers.
#[derive(Clone, Debug)]
pub struct DialOptions {
    /// The timeout for one attempt (`cnxTimeout`).
    pub timeout: Duration,
    /// The transport security to use.
    pub security: Security,
    /// The verifier of the servers' host names, or `None` if verification is off.
    pub names: Option<HostVerifier>,
}

/// An address at which a server may be listening.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) address: SocketAddr,
    /// The configured host, for which the server's certificate must be valid.
    pub(super) host: Host,
}

/// Connects to whichever address answers first. Names are resolved on every call, because a server's address
/// can change.
pub(super) async fn connect(
    server: ServerId,
    endpoints: &[Endpoint],
    options: &DialOptions,
) -> Result<Stream, DialError> {
    let opened = async { connect_to(server, resolve(endpoints).await?, options).await };
    timeout(options.timeout, opened).await.unwrap_or(Err(DialError::TimedOut(options.timeout)))
}

/// Connects to whichever target answers first. The caller must apply a timeout.
pub(super) async fn connect_to(
    server: ServerId,
    targets: Vec<Target>,
    options: &DialOptions,
) -> Result<Stream, DialError> {
    let (socket, Target { address, host }) = connect_first_available(targets).await?;
    super::set_options(&socket);
    let opened = options.security.connect(socket, &host, options.timeout).await;
    let stream = opened.map_err(|source| DialError::Tls { address, source: Box::new(source) })?;
    if let Some(names) = &options.names {
        names
            .confirm(&stream, server, host)
            .await
            .map_err(|source| DialError::WrongHost { address, source })?;
    }
    Ok(stream)
}

async fn connect_first_available(targets: Vec<Target>) -> Result<(TcpStream, Target), DialError> {
    let mut attempts = JoinSet::new();
    for target in targets {
        attempts.spawn(async move { (TcpStream::connect(target.address).await, target) });
    }
    let mut last = DialError::NoAddress;
    while let Some(attempt) = attempts.join_next().await {
        match attempt {
            Ok((Ok(socket), target)) => return Ok((socket, target)),
            Ok((Err(source), target)) => last = DialError::Connect { address: target.address, source },
            Err(_) => {}
        }
    }
    Err(last)
}

/// Returns the addresses of all `endpoints`. Fails only if there is none.
pub(super) async fn resolve(endpoints: &[Endpoint]) -> Result<Vec<Target>, DialError> {
    let mut last = DialError::NoAddress;
    let mut targets = Vec::new();
    for endpoint in endpoints {
        let target = |address| Target { address, host: endpoint.host.clone() };
        match addresses_of(endpoint).await {
            Ok(found) => targets.extend(found.into_iter().map(target)),
            Err(source) => last = DialError::Name { host: endpoint.host.clone(), source },
        }
    }
    if targets.is_empty() { Err(last) } else { Ok(targets) }
}

async fn addresses_of(endpoint: &Endpoint) -> io::Result<Vec<SocketAddr>> {
    let port = endpoint.port;
    let found: Vec<_> = match &endpoint.host {
        Host::Ip(ip) => vec![SocketAddr::new(*ip, port)],
        // A wildcard cannot be dialed. A member with such an address can only be on this machine.
        Host::Any => lookup_host(("localhost", port)).await?.collect(),
        Host::Name(name) => lookup_host((name.as_str(), port)).await?.collect(),
    };
    if found.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address"));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connect_skips_unreachable_endpoints_and_reports_why_all_failed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let dead = zabra_testkit::free_port().unwrap();
        let at = |host: &str, port| Endpoint::new(Host::new(host), port);
        let options =
            DialOptions { timeout: Duration::from_secs(20), security: Security::Plain, names: None };
        let connect = async |endpoints: &[Endpoint]| connect(ServerId::new(1), endpoints, &options).await;
        let both = [at("127.0.0.1", dead), at("no-such-host.invalid", port), at("127.0.0.1", port)];
        assert_eq!(connect(&both).await.unwrap().socket().peer_addr().unwrap().port(), port);

        let refused = connect(&both[..1]).await.unwrap_err();
        assert!(matches!(refused, DialError::Connect { address, .. } if address.port() == dead), "{refused}");
        let unknown = connect(&both[1..2]).await.unwrap_err();
        assert!(
            unknown.to_string().starts_with("the name no-such-host.invalid cannot be looked up"),
            "{unknown}"
        );
        assert!(matches!(connect(&[]).await, Err(DialError::NoAddress)));
    }
}
