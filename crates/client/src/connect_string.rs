//! Parsing of connect strings of the form `host:port,host:port/chroot`.

use crate::core::hosts::Host;
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;
use zabra_types::{PathError, validate_path};

/// The port used when an entry does not specify one.
const PORT_DEFAULT: u16 = 2181;

/// A parsed connect string such as `h1:2181,[::1]:2182/app`: a list of servers and an optional chroot.
///
/// Mirrors `ConnectStringParser`: ports default to 2181, an IPv6 address with a port is enclosed in brackets,
/// empty entries and spaces around commas are ignored, and a chroot of `/` means no chroot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectString {
    /// The servers, in the order written. Contains at least one.
    pub hosts: Vec<Host>,
    /// The prefix for all paths, such as `/app`. Empty if there is no chroot.
    pub chroot: String,
}

/// An error from parsing a connect string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectStringError {
    /// The connect string contains no server.
    #[error("the connect string names no server; expected host:port,host:port/chroot")]
    NoHost,
    /// The text after an entry's last colon is not a valid port.
    #[error("invalid port in {entry:?}; expected host:port with a port up to 65535")]
    BadPort {
        /// The invalid entry.
        entry: String,
    },
    /// An entry is not a valid host.
    #[error("invalid host {entry:?}; expected host:port, or [address]:port for IPv6")]
    BadHost {
        /// The invalid entry.
        entry: String,
    },
    /// The chroot, which starts at the first slash, is not a valid path.
    #[error("invalid chroot path {chroot:?}")]
    BadChroot {
        /// The chroot as written.
        chroot: String,
        /// The reason the path is invalid.
        source: PathError,
    },
}

impl FromStr for ConnectString {
    type Err = ConnectStringError;

    fn from_str(text: &str) -> Result<Self, ConnectStringError> {
        let text = text.trim();
        let (servers, chroot) = text.find('/').map_or((text, ""), |at| text.split_at(at));
        let chroot = if chroot == "/" { "" } else { chroot };
        if !chroot.is_empty() {
            validate_path(chroot)
                .map_err(|source| ConnectStringError::BadChroot { chroot: chroot.to_owned(), source })?;
        }
        let hosts: Vec<Host> = servers
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(host)
            .collect::<Result<_, _>>()?;
        if hosts.is_empty() {
            return Err(ConnectStringError::NoHost);
        }
        Ok(Self { hosts, chroot: chroot.to_owned() })
    }
}

impl fmt::Display for ConnectString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, host) in self.hosts.iter().enumerate() {
            write!(f, "{}{host}", if at == 0 { "" } else { "," })?;
        }
        f.write_str(&self.chroot)
    }
}

fn host(entry: &str) -> Result<Host, ConnectStringError> {
    let bad_host = || ConnectStringError::BadHost { entry: entry.to_owned() };
    let (name, port) = if let Some(rest) = entry.strip_prefix('[') {
        let (name, rest) = rest.split_once(']').ok_or_else(bad_host)?;
        match rest.strip_prefix(':') {
            Some(port) => (name, port),
            None if rest.is_empty() => (name, ""),
            None => return Err(bad_host()),
        }
    } else {
        let (name, port) = entry.rsplit_once(':').unwrap_or((entry, ""));
        let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
        // The text after the last colon is the port. The exception is an IPv6 address without brackets, such
        // as `::3`, that would be invalid without its last group.
        if name.contains(':') && !is_ipv6(name) && is_ipv6(entry) { (entry, "") } else { (name, port) }
    };
    if name.is_empty() || (name.contains(':') && name.parse::<Ipv6Addr>().is_err()) {
        return Err(bad_host());
    }
    let port = match port {
        "" => PORT_DEFAULT,
        port => port.parse().map_err(|_| ConnectStringError::BadPort { entry: entry.to_owned() })?,
    };
    Ok(Host { name: name.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_connect_strings() {
        type Case = (&'static str, &'static [(&'static str, u16)], &'static str);
        let cases: &[Case] = &[
            ("h", &[("h", 2181)], ""),
            ("h:1,i:2", &[("h", 1), ("i", 2)], ""),
            (" h:1 , i ,", &[("h", 1), ("i", 2181)], ""),
            ("h:/", &[("h", 2181)], ""),
            ("h:1/a/b", &[("h", 1)], "/a/b"),
            ("[::1]:7,[::2],::3,::4:9", &[("::1", 7), ("::2", 2181), ("::3", 2181), ("::4", 9)], ""),
            ("127.0.0.1:65535/x", &[("127.0.0.1", 65535)], "/x"),
        ];
        for (text, hosts, chroot) in cases {
            let parsed: ConnectString = text.parse().unwrap();
            let found: Vec<(&str, u16)> = parsed.hosts.iter().map(|h| (h.name.as_str(), h.port)).collect();
            assert_eq!((found.as_slice(), parsed.chroot.as_str()), (*hosts, *chroot), "{text}");
            assert_eq!(parsed.to_string().parse(), Ok(parsed), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_connect_strings() {
        for text in ["", ",", "/a", ":1", "h:x", "h:70000", "h:1:2", "[::1", "[::1]x", "h//", "h/a/", "h/./a"]
        {
            assert!(text.parse::<ConnectString>().is_err(), "{text}");
        }
    }

    #[test]
    fn out_of_range_port_error_states_the_limit() {
        let message = "h:70000".parse::<ConnectString>().unwrap_err().to_string();
        assert!(message.contains("a port up to 65535"), "{message}");
    }
}
