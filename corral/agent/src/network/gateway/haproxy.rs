//! Renders HAProxy's configuration, and the runtime commands that change members and certificates without a reload.
//!
//! Each load balancer is a `listen` section named after its rule's id. Each server is named after its address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use corral_model::{Algorithm, BalancerProtocol, RuleId};
use zabra_system::proc_files::tcp_sockets;

use super::plan::{GatewayPlan, Member, Service};

pub(super) const PROGRAM: &str = "haproxy";

/// The runtime command whose output [`Servers::parse`] reads.
pub(super) const SHOW_SERVERS: &str = "show stat -1 4 -1";

/// The name of the runtime socket in a process's directory.
pub(super) const SOCKET: &str = "haproxy.sock";

/// The name of the empty directory that HAProxy uses as its chroot.
pub(super) const JAIL: &str = "empty";

/// The name of the directory that holds a process's certificates and keys.
pub(super) const CERTIFICATES: &str = "certificates";

/// Allows TLS 1.2 only with forward secrecy and authenticated encryption, and TLS 1.3.
const TLS_OPTIONS: &str = "ssl-min-ver TLSv1.2 ciphers ECDHE+AESGCM:ECDHE+CHACHA20";

/// The lines of a load balancer for HTTPS. Connections to members end with each response, because an idle one would delay
/// a drain. A member therefore cannot close an idle client, which would otherwise hold its connection for an hour.
const HTTP_OPTIONS: &str = "  mode http\n  option forwardfor\n  option http-server-close\n  timeout http-keep-alive 60s\n  \
    timeout http-request 60s\n  http-request set-header X-Forwarded-Proto https\n";

/// The start of the comment that records which certificate the running process has for a load balancer.
const CERTIFICATE_NOTE: &str = "  # certificate ";

/// The longest runtime command. HAProxy's buffer has 16 KiB, and part of it is reserved.
const COMMAND_MAX: usize = 15_000;

/// The column of [`SHOW_SERVERS`] with the result of the last health check, which is `INI` before the first one.
const CHECK_STATUS: usize = 36;

/// The state of a server in HAProxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The server receives new connections.
    Up,
    /// The server receives new connections, but its first health check has not finished.
    Unchecked,
    /// The server fails its health check.
    Down,
    /// The server failed its health check before a reload, and is disabled until the new process knows that.
    DownBeforeReload,
    /// The server is healthy, but receives no new connections.
    Drain,
    /// The server is disabled and is not checked.
    Maintenance,
}

/// The servers of a running HAProxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Servers(BTreeMap<(RuleId, Ipv4Addr), State>);

impl Servers {
    pub(super) fn parse(csv: &str) -> Self {
        let server = |line: &str| {
            let fields: Vec<_> = line.split(',').collect();
            // A status can have a suffix, as in `UP 1/2`.
            let state = match fields.get(17)?.split(' ').next()? {
                "UP" if fields.get(CHECK_STATUS).is_some_and(|status| status.ends_with("INI")) => {
                    State::Unchecked
                }
                // HAProxy shows this status briefly, after the deciding check has failed and before it marks
                // the server as down.
                "UP" if fields[17].starts_with("UP 0/") => State::Down,
                "UP" => State::Up,
                "DOWN" => State::Down,
                "DRAIN" => State::Drain,
                _ => State::Maintenance,
            };
            Some(((fields[0].parse().ok()?, fields[1].parse().ok()?), state))
        };
        Self(csv.lines().filter_map(server).collect())
    }

    /// Replaces the states with `shown`, but keeps the results of health checks that HAProxy forgot in a reload.
    pub(super) fn update(&mut self, mut shown: Self) {
        for (key, state) in &mut shown.0 {
            *state = match (*state, self.0.get(key)) {
                (State::Unchecked, Some(State::Up | State::Drain)) => State::Up,
                (State::Maintenance, Some(State::Down | State::DownBeforeReload)) => State::DownBeforeReload,
                (state, _) => state,
            };
        }
        *self = shown;
    }

    pub(super) fn state(&self, service: &Service, member: &Member) -> Option<State> {
        self.0.get(&(service.id, member.ip)).copied()
    }

    /// Returns whether the load balancer has a healthy backend VM that is not draining, and so can take over
    /// traffic from the VMs that are draining.
    fn has_healthy(&self, service: &Service) -> bool {
        let is_healthy = |member| matches!(self.state(service, member), Some(State::Up | State::Drain));
        service.members.iter().any(|member| !member.is_draining && is_healthy(member))
    }

    /// Returns the commands that make HAProxy's servers match the members of `services`. Servers are enabled before
    /// others are disabled, so that a load balancer is never empty in between.
    pub(super) fn commands(&self, plan: &GatewayPlan, services: &[Service]) -> Vec<String> {
        let (mut enabling, mut disabling) = (Vec::new(), Vec::new());
        for service in services {
            let has_healthy = self.has_healthy(service);
            for member in &service.members {
                let (name, state) = (format!("{}/{}", service.id, member.ip), self.state(service, member));
                let set = |change| format!("set server {name} {change}");
                if state.is_none() {
                    enabling.push(format!("add server {name} {}", server_options(service, member)));
                    enabling.push(format!("enable health {name}"));
                }
                match (state, member.is_draining && has_healthy) {
                    // HAProxy assumes that an enabled server is healthy, but the VM may still be booting.
                    (None | Some(State::Maintenance), false) if has_healthy => {
                        enabling.extend(["state drain", "health down", "state ready"].map(set));
                    }
                    (Some(State::DownBeforeReload), false) => {
                        enabling.extend(["state drain", "health down", "state ready"].map(set));
                    }
                    (None | Some(State::Maintenance | State::Drain), false) => {
                        enabling.push(set("state ready"))
                    }
                    (Some(State::Up | State::Unchecked), true) => disabling.push(set("state drain")),
                    _ => {}
                }
            }
        }
        for (&(id, ip), &state) in &self.0 {
            if services.iter().any(|it| it.id == id && it.members.iter().any(|member| member.ip == ip)) {
                continue;
            }
            if !matches!(state, State::Maintenance | State::DownBeforeReload) {
                disabling.push(format!("set server {id}/{ip} state maint"));
            }
            if !plan.guests().any(|(_, guest)| guest.is_running && guest.addresses().any(|own| own == ip)) {
                disabling.push(format!("shutdown sessions server {id}/{ip}"));
            }
            disabling.push(format!("del server {id}/{ip}"));
        }
        enabling.append(&mut disabling);
        enabling
    }
}

/// Returns whether HAProxy's `answer` to a runtime command is acceptable: either the command succeeded, or it
/// can be retried later.
pub(super) fn is_accepted(command: &str, answer: &str) -> bool {
    // HAProxy refuses to delete a server that still has connections.
    command.starts_with("del server")
        || ["", "New server registered.", "All sockets are already disabled."].contains(&answer.trim())
        || command.starts_with("set ssl cert") && answer.starts_with("Transaction ")
        || command.starts_with("commit ssl cert") && answer.trim_end().ends_with("Success!")
}

/// Returns the path from which the process in `directory` loads the certificate of a load balancer.
pub(super) fn certificate_file(directory: &Path, rule: RuleId) -> PathBuf {
    directory.join(format!("{CERTIFICATES}/{rule}.pem"))
}

/// Returns the runtime commands that replace the certificate that was loaded from `file`, unless `pem` is too long.
pub(super) fn replace_certificate(file: &Path, pem: &str) -> Option<[String; 2]> {
    // An empty line would end the payload, and HAProxy would execute the lines after it.
    let payload: String =
        pem.lines().filter(|line| !line.trim().is_empty()).flat_map(|line| [line, "\n"]).collect();
    let set = format!("set ssl cert {} <<\n{payload}", file.display());
    (set.len() <= COMMAND_MAX).then(|| [set, format!("commit ssl cert {}", file.display())])
}

/// Returns the services whose certificate differs from the one that `config` records.
pub(super) fn with_other_certificates<'a>(services: &'a [Service], config: &str) -> Vec<&'a Service> {
    let noted: BTreeSet<_> = config.lines().filter(|line| line.starts_with(CERTIFICATE_NOTE)).collect();
    services.iter().filter(|it| certificate_note(it).is_some_and(|note| !noted.contains(&*note))).collect()
}

fn certificate_note(service: &Service) -> Option<String> {
    service.certificate.map(|id| format!("{CERTIFICATE_NOTE}{id} of {}", service.id))
}

/// Renders a configuration with which `haproxy -c` checks certificate files.
pub(super) fn config_to_check<'a>(files: impl Iterator<Item = &'a str>) -> String {
    let binds: String =
        files.map(|file| format!("  bind 127.0.0.1:1 ssl crt {file} {TLS_OPTIONS}\n")).collect();
    format!("frontend check\n  timeout client 1s\n{binds}")
}

/// Renders HAProxy's configuration file. A backend VM is configured as disabled if its state in the
/// `previous` HAProxy process shows that it is not ready for connections.
pub(super) fn config(
    services: &[Service],
    previous: &Servers,
    directory: &Path,
    (uid, gid): (u32, u32),
) -> String {
    let sections: String = services.iter().map(|service| section(service, previous, directory)).collect();
    let directory = directory.display();
    format!(
        "global
  uid {uid}
  gid {gid}
  chroot {directory}/{JAIL}
  stats socket {directory}/{SOCKET} mode 600 level admin expose-fd listeners
  nbthread 1
  maxconn 4096
  hard-stop-after 1h
  max-spread-checks 1ms
defaults
  mode tcp
  retries 3
  option redispatch 1
  option clitcpka
  option srvtcpka
  timeout connect 2s
  timeout client 1h
  timeout server 1h
  timeout client-fin 1m
  timeout server-fin 1m
{sections}"
    )
}

/// Renders the lines that say where a load balancer listens, and what it accepts there.
fn listener(service: &Service, directory: &Path) -> String {
    let Service { id, ip, public_port, .. } = service;
    let options = match (service.protocol, service.certificate) {
        (BalancerProtocol::Ssl, Some(_)) => {
            format!(" ssl crt {} {TLS_OPTIONS}", certificate_file(directory, *id).display())
        }
        (BalancerProtocol::Ssl, None) => "\n  tcp-request connection reject".into(),
        _ => String::new(),
    };
    format!("listen {id}\n  bind {ip}:{public_port}{options}\n")
}

fn section(service: &Service, previous: &Servers, directory: &Path) -> String {
    let algorithm = match service.algorithm {
        Algorithm::RoundRobin => "roundrobin",
        Algorithm::LeastConnections => "leastconn",
        // Only consistent hashing allows servers to be added at runtime.
        Algorithm::Source => "source\n  hash-type consistent",
    };
    let (mut text, private_port) = (listener(service, directory), service.private_port);
    text += &format!("  balance {algorithm}\n");
    if service.is_http {
        text += HTTP_OPTIONS;
    }
    if let Some(check) = &service.health_check {
        let path = &check.path;
        text += &if check.sends_host {
            let host = format!("%[srv_name]:{private_port}");
            format!("  option httpchk\n  http-check send meth GET uri {path} ver HTTP/1.1 hdr Host {host}\n")
        } else {
            format!("  option httpchk GET {path}\n")
        };
        text += &format!("  timeout check {}s\n", seconds(check.timeout_s));
    }
    // Runtime commands cannot change these options, so a change must alter the result of `fixed_lines`.
    text += &format!("  # members: port {private_port} {}\n", check_options(service));
    text.extend(certificate_note(service).map(|note| note + "\n"));
    let has_healthy = previous.has_healthy(service);
    for member in &service.members {
        let is_trusted = match previous.state(service, member) {
            Some(State::Up | State::Drain) => true,
            Some(State::Down | State::DownBeforeReload) => false,
            Some(State::Unchecked | State::Maintenance) | None => !has_healthy,
        };
        let is_serving = service.serving().any(|serving| serving == member);
        let disabled = if is_serving && is_trusted { "" } else { " disabled" };
        text += &format!("  server {} {}{disabled}\n", member.ip, server_options(service, member));
    }
    text
}

/// Returns the lines of a configuration that only a reload can change.
pub(super) fn fixed_lines(config: &str) -> impl Iterator<Item = &str> {
    config.lines().filter(|line| !line.starts_with("  server ") && !line.starts_with(CERTIFICATE_NOTE))
}

/// Returns the text of each load balancer in a configuration.
pub(super) fn sections(config: &str) -> BTreeMap<RuleId, &str> {
    let starts: Vec<_> =
        config.match_indices("\nlisten ").map(|(at, _)| at + 1).chain([config.len()]).collect();
    let texts = starts.windows(2).map(|pair| &config[pair[0]..pair[1]]);
    texts.filter_map(|text| Some((text.split_whitespace().nth(1)?.parse().ok()?, text))).collect()
}

/// Returns whether the section `text` has the port and the protocol that `service` asks for.
pub(super) fn listens_like(text: &str, service: &Service, directory: &Path) -> bool {
    text.starts_with(&(listener(service, directory) + "  balance "))
}

fn server_options(service: &Service, member: &Member) -> String {
    // Consistent hashing uses the id, so a fixed one keeps each client's member across reloads and failovers.
    let id = (member.ip.to_bits() & 0xffff) + 1;
    format!("{}:{} id {id} {}", member.ip, service.private_port, check_options(service))
}

fn check_options(service: &Service) -> String {
    let proxy =
        if service.protocol == BalancerProtocol::TcpProxy { " send-proxy check-send-proxy" } else { "" };
    match &service.health_check {
        Some(check) => {
            let (rise, fall) = (check.rise.clamp(1, 1000), check.fall.clamp(1, 1000));
            format!("check inter {}s rise {rise} fall {fall}{proxy}", seconds(check.interval_s))
        }
        None => format!("check inter 2s fastinter 500ms downinter 500ms rise 1 fall 2{proxy}"),
    }
}

/// Limits a duration to the range that HAProxy accepts.
fn seconds(value: u32) -> u32 {
    value.clamp(1, 86_400)
}

/// Returns the remote ends of the open connections in a table such as `/proc/PID/net/tcp`.
///
/// Unlike HAProxy's statistics, that file includes the connections of the processes from before a reload.
pub(super) fn open_connections(table: &str) -> io::Result<BTreeSet<SocketAddr>> {
    // A socket without an inode has been closed by its process.
    Ok(tcp_sockets(table)?.iter().filter(|it| it.inode != 0).map(|it| it.remote_address).collect())
}
