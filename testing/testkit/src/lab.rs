//! A private network for partition tests: one network namespace per server, joined by a bridge.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Output, Stdio};

/// An error from creating or changing a [`Lab`], the private network used for partition tests.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// A system command failed.
    #[error("`{command}` failed: {stderr}")]
    Refused {
        /// The command line.
        command: String,
        /// The standard error output of the command.
        stderr: String,
    },
    /// A system command could not be started.
    #[error("`{command}` cannot be run; namespaces need root and iproute2")]
    Missing {
        /// The command line.
        command: String,
        /// The cause.
        source: io::Error,
    },
    /// A command to add or remove a network fault, such as a blocked route or a bandwidth limit, had no
    /// effect.
    #[error("{0}")]
    NoEffect(String),
}

/// One host (network namespace) of a [`Lab`] test network. The index starts at 0; `Display` shows the server
/// id, which starts at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub usize);

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0 + 1)
    }
}

/// A private test network: one network namespace per server, joined by a bridge. The namespaces and the
/// bridge are removed on drop.
///
/// The namespace and bridge names derive from the process id, so a process can have only one `Lab` at a time.
#[derive(Debug)]
pub struct Lab {
    tag: String,
    subnet: u8,
    hosts: usize,
}

impl Lab {
    /// Creates the test network: `hosts` network namespaces, and a bridge that connects them to each other
    /// and to this process.
    ///
    /// # Errors
    /// The process is not root, or iproute2 is not installed.
    pub fn build(hosts: usize) -> Result<Self, LabError> {
        let process = std::process::id();
        // Derive the names and subnet from the process id, so that concurrent test processes do not collide.
        // Two processes still share a subnet with a probability of 1 in 200.
        let lab = Self { tag: format!("zc{process}"), subnet: (process % 200) as u8 + 20, hosts };
        lab.create_network()?;
        Ok(lab)
    }

    fn create_network(&self) -> Result<(), LabError> {
        let bridge = self.bridge();
        ip(&["link", "add", &bridge, "type", "bridge"])?;
        ip(&["addr", "add", &format!("{}/24", self.gateway()), "dev", &bridge])?;
        ip(&["link", "set", &bridge, "up"])?;
        for host in (0..self.hosts).map(Host) {
            let (space, outside) = (self.namespace(host), format!("{}v{host}", self.tag));
            ip(&["netns", "add", &space])?;
            ip(&["link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &space])?;
            ip(&["link", "set", &outside, "master", &bridge, "up"])?;
            let address = format!("{}/24", self.address(host));
            ip(&["-n", &space, "addr", "add", &address, "dev", "eth0"])?;
            ip(&["-n", &space, "link", "set", "eth0", "up"])?;
            ip(&["-n", &space, "link", "set", "lo", "up"])?;
        }
        Ok(())
    }

    /// Returns all hosts.
    pub fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        (0..self.hosts).map(Host)
    }

    /// Returns the IP address of `host`.
    pub fn address(&self, host: Host) -> Ipv4Addr {
        Ipv4Addr::new(10, 99, self.subnet, host.0 as u8 + 1)
    }

    fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 99, self.subnet, 254)
    }

    fn bridge(&self) -> String {
        format!("{}br", self.tag)
    }

    fn namespace(&self, host: Host) -> String {
        format!("{}n{host}", self.tag)
    }

    /// Returns a command that runs `program` in the network namespace of `host`. `ip netns exec` replaces
    /// itself with the program, so signals sent to the child process reach the program.
    pub fn command(&self, host: Host, program: &std::ffi::OsStr) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(host)]).arg(program);
        command
    }

    /// Drops all packets from `from` to `to`, or restores the route if `cut` is false.
    ///
    /// # Errors
    /// The command fails or has no effect.
    pub fn cut(&self, from: Host, to: Host, cut: bool) -> Result<(), LabError> {
        let route = format!("{}/32", self.address(to));
        let verb = if cut { "add" } else { "del" };
        ip(&["-n", &self.namespace(from), "route", verb, "blackhole", &route])?;
        if self.is_cut(from, to)? == cut {
            Ok(())
        } else {
            let state = if cut { "still has" } else { "has no" };
            Err(LabError::NoEffect(format!("server {from} {state} a route to server {to}")))
        }
    }

    /// Returns whether the route from host `from` to host `to` is blocked.
    fn is_cut(&self, from: Host, to: Host) -> Result<bool, LabError> {
        let address = self.address(to).to_string();
        Ok(!run("ip", &["-n", &self.namespace(from), "route", "get", &address])?.status.success())
    }

    /// Makes `to` drop `percent` of the packets from `from`. Unlike with [`Lab::cut`], the sender gets no error.
    ///
    /// # Errors
    /// The command fails, or nftables is not installed.
    pub fn lose(&self, from: Host, to: Host, percent: u8) -> Result<(), LabError> {
        let (chain, source) = (format!("ip loss from{from}"), self.address(from));
        let mut script = format!(
            "add table ip loss; add chain {chain} {{ type filter hook input priority 0; }}; flush chain {chain}"
        );
        if let Some(last) = percent.checked_sub(1) {
            script += &format!("; add rule {chain} ip saddr {source} numgen random mod 100 le {last} drop");
        }
        ip(&["netns", "exec", &self.namespace(to), "nft", &script])
    }

    /// Limits the outgoing traffic of `host` to 256 kbit/s, or lifts the limit if `slow` is false.
    ///
    /// # Errors
    /// The command fails or has no effect.
    pub fn slow(&self, host: Host, slow: bool) -> Result<(), LabError> {
        let space = self.namespace(host);
        let change: &[&str] = if slow {
            // A packet of a few hundred bytes takes about 10 ms, and a full-size packet about 50 ms.
            &["replace", "dev", "eth0", "root", "tbf", "rate", "256kbit", "burst", "2kb", "latency", "2s"]
        } else {
            &["del", "dev", "eth0", "root"]
        };
        checked("tc", &[&["-n", &space, "qdisc"], change].concat())?;
        let shown = checked("tc", &["-n", &space, "qdisc", "show", "dev", "eth0"])?;
        if String::from_utf8_lossy(&shown.stdout).contains("tbf") == slow {
            Ok(())
        } else {
            Err(LabError::NoEffect(format!(
                "the link of server {host} is not {}",
                if slow { "slow" } else { "fast" }
            )))
        }
    }

    /// Returns whether `from` can open a TCP connection to `to` within a second.
    pub fn reaches(&self, from: Host, to: SocketAddr) -> bool {
        let dial = format!("exec 3<>/dev/tcp/{}/{}", to.ip(), to.port());
        self.command(from, "timeout".as_ref())
            .args(["1", "bash", "-c", &dial])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Errors are ignored because the namespaces and bridge may not all exist if setup failed.
        for host in self.hosts() {
            let _ = run("ip", &["netns", "del", &self.namespace(host)]);
        }
        let _ = run("ip", &["link", "del", &self.bridge()]);
    }
}

fn ip(arguments: &[&str]) -> Result<(), LabError> {
    checked("ip", arguments).map(drop)
}

fn checked(program: &str, arguments: &[&str]) -> Result<Output, LabError> {
    let output = run(program, arguments)?;
    if output.status.success() {
        Ok(output)
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(LabError::Refused { command: format!("{program} {}", arguments.join(" ")), stderr })
    }
}

fn run(program: &str, arguments: &[&str]) -> Result<Output, LabError> {
    Command::new(program)
        .args(arguments)
        .output()
        .map_err(|source| LabError::Missing { command: format!("{program} {}", arguments.join(" ")), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn error_for_a_failed_command_includes_the_command() {
        let failed = checked("sh", &["-c", "echo no >&2; exit 1"]).unwrap_err();
        assert_eq!(failed.to_string(), "`sh -c echo no >&2; exit 1` failed: no");
        assert!(matches!(checked("/nonexistent/ip", &[]), Err(LabError::Missing { .. })));
    }

    #[test]
    #[ignore = "needs root and iproute2"]
    fn test_lab_injects_network_faults_and_removes_its_namespaces_when_dropped() {
        let lab = Lab::build(2).unwrap();
        let (one, two) = (Host(0), Host(1));
        let listener = TcpListener::bind((lab.gateway(), 0)).unwrap();
        assert!(lab.hosts().all(|host| lab.reaches(host, listener.local_addr().unwrap())));

        lab.cut(one, two, true).unwrap();
        assert!(lab.is_cut(one, two).unwrap() && !lab.is_cut(two, one).unwrap());
        lab.cut(one, two, false).unwrap();
        lab.slow(one, true).unwrap();
        lab.slow(one, false).unwrap();

        let (namespace, bridge) = (lab.namespace(one), lab.bridge());
        drop(lab);
        assert!(ip(&["-n", &namespace, "link"]).is_err());
        assert!(ip(&["link", "show", &bridge]).is_err());
    }
}
