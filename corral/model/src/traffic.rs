//! The protocols and ports that rules match.

use serde::{Deserialize, Serialize};

/// An inclusive range of TCP or UDP ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ports {
    /// The lowest port of the range.
    pub first: u16,
    /// The highest port of the range.
    pub last: u16,
}

/// A transport protocol that has ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transport {
    /// The TCP protocol.
    Tcp,
    /// The UDP protocol.
    Udp,
}

impl Transport {
    /// Returns the protocol's name in lower case.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// The protocol, and the ports or ICMP messages, that a filtering rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Traffic {
    /// Packets of every protocol.
    All,
    /// TCP or UDP packets.
    Ports {
        /// The protocol of the matching packets.
        transport: Transport,
        /// The destination ports, or `None` for all ports.
        ports: Option<Ports>,
    },
    /// ICMP messages.
    Icmp {
        /// The ICMP type, or `None` for all types.
        kind: Option<u8>,
        /// The ICMP code, or `None` for all codes.
        code: Option<u8>,
    },
    /// Packets with an IP protocol number other than those of TCP, UDP and ICMP.
    Protocol(u8),
}
