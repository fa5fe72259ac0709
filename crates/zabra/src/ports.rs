//! Describes the server's open ports and their access rules, for the startup banner.

use std::fmt;
use std::net::SocketAddr;

use zabra_config::{ClientAuth, Config, Endpoint, Host, Mode};
use zabra_server::Server;

/// A listening port and its access rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OpenPort {
    /// The port number.
    pub(crate) port: u16,
    /// The interfaces that the port is reachable on.
    pub(crate) interfaces: String,
    /// A description of who connects to the port and what authentication is required, for the startup banner.
    pub(crate) access: String,
}

impl OpenPort {
    fn at(address: SocketAddr, to: impl Into<String>) -> Self {
        Self::of(&Endpoint::new(Host::Ip(address.ip()), address.port()), to)
    }

    fn of(endpoint: &Endpoint, to: impl Into<String>) -> Self {
        let from = match &endpoint.host {
            Host::Ip(ip) if ip.is_loopback() => "localhost only".to_owned(),
            Host::Name(name) if name == "localhost" => "localhost only".to_owned(),
            Host::Ip(ip) if ip.is_unspecified() => "all interfaces".to_owned(),
            Host::Any => "all interfaces".to_owned(),
            host => format!("bound to {host}"),
        };
        Self { port: endpoint.port, interfaces: from, access: to.into() }
    }
}

impl fmt::Display for OpenPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.port, self.interfaces, self.access)
    }
}

/// Returns all ports that a running server listens on.
pub(crate) fn open_ports(server: &Server) -> Vec<OpenPort> {
    let config = server.config();
    let mut ports = Vec::new();
    let login = describe_client_auth(config);
    if let Some(address) = server.client_address() {
        let tls = if config.listen.port_unification { ", TLS optional" } else { "" };
        ports.push(OpenPort::at(address, format!("clients{tls}, {login}")));
    }
    if let Some(address) = server.secure_client_address() {
        let who = match config.client_tls.client_auth {
            ClientAuth::Need => "clients, TLS with a client certificate".to_owned(),
            ClientAuth::Want | ClientAuth::None => format!("clients, TLS, {login}"),
        };
        ports.push(OpenPort::at(address, who));
    }
    ports.extend(ports_between_servers(config));
    if let Some(address) = server.admin_address() {
        let who = if config.admin.force_https && config.admin.need_client_auth {
            "admin server, client certificate required"
        } else {
            "admin server, status is public, snapshot and restore require authentication"
        };
        ports.push(OpenPort::at(address, who));
    }
    for address in server.metrics_address().into_iter().chain(server.secure_metrics_address()) {
        ports.push(OpenPort::at(address, "metrics"));
    }
    ports
}

fn describe_client_auth(config: &Config) -> String {
    match &config.access.enforced {
        Some(enforced) => format!("authentication required ({})", enforced.schemes.join(" or ")),
        None => "no authentication required".to_owned(),
    }
}

fn ports_between_servers(config: &Config) -> Vec<OpenPort> {
    let Mode::Ensemble(ensemble) = &config.mode else { return Vec::new() };
    let quorum = &config.quorum;
    let has_certificate = quorum.tls && !quorum.port_unification;
    let logs_in = quorum.auth.as_ref().is_some_and(|auth| auth.server_required);
    let who = match (has_certificate, logs_in) {
        (true, true) => "ensemble peers, certificate and SASL required",
        (true, false) => "ensemble peers, certificate required",
        (false, true) => "ensemble peers, SASL required",
        (false, false) => {
            "ensemble peers, no authentication; set sslQuorum or quorum.auth.* to require authentication"
        }
    };
    let own = ensemble.members.servers.get(&ensemble.id).map_or(&[][..], |own| &own.addresses);
    let endpoint = |host: &Host, port| {
        let host = if quorum.listen_on_all_ips { Host::Any } else { host.clone() };
        OpenPort::of(&Endpoint::new(host, port), who)
    };
    let both = own.iter().flat_map(|address| {
        [endpoint(&address.host, address.quorum_port), endpoint(&address.host, address.election_port)]
    });
    both.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_labelled_localhost_only_or_all_interfaces_by_its_bind_address() {
        let from = |host: &str| OpenPort::of(&Endpoint::new(Host::new(host), 1), "clients").interfaces;
        for host in ["127.0.0.1", "[::1]", "localhost"] {
            assert_eq!(from(host), "localhost only", "{host}");
        }
        assert_eq!((from("0.0.0.0"), from("::")), ("all interfaces".to_owned(), "all interfaces".to_owned()));
        assert_eq!(from("zk1"), "bound to zk1");
    }
}
