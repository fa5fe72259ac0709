//! The ticket with which a user opens a VM's console.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::fencing::Epoch;
use crate::id::{HostId, UserId, VmId};

/// The refusal of an SSH tunnel to a guest that may still be booting. Clients recognize it, and try again.
pub const SSH_NO_ANSWER: &str = "the VM does not answer on its SSH port";

/// The refusal of an SSH tunnel while the VM's network is not ready. Clients recognize it, and try again.
pub const SSH_NO_ROUTE: &str = "the VM cannot be reached, because its network is not ready";

/// The refusal of an SSH tunnel to a simulated VM.
pub const SSH_SIMULATED: &str = "the VM is simulated, so it runs no guest and has no SSH server";

/// One of the consoles of a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConsoleKind {
    /// The screen, keyboard and mouse, through VNC.
    Vnc,
    /// The first serial port.
    Serial,
    /// The earlier output of the first serial port.
    Log,
    /// A TCP connection to the SSH port of the VM's default NIC.
    Ssh,
}

impl ConsoleKind {
    /// Returns the name that the API uses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Vnc => "vnc",
            Self::Serial => "serial",
            Self::Log => "log",
            Self::Ssh => "ssh",
        }
    }
}

/// The permission to open one console once. Tickets are never stored: an API server signs them, any API server
/// checks the signature, and the VM's host remembers which ones have been used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleTicket {
    /// A random value that identifies the ticket.
    pub id: Uuid,
    /// The user who requested the ticket.
    pub user: UserId,
    /// The user's [`revoked_ms`](crate::User::revoked_ms) at that time. `None` in a ticket of release 0.1.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked_ms: Option<i64>,
    /// The VM.
    pub vm: VmId,
    /// The VM's epoch (start number).
    pub epoch: Epoch,
    /// The host on which the VM was last started. For SSH into an isolated network, the host of the network's gateway.
    pub host: HostId,
    /// The ZooKeeper session of that host. A host forgets the used tickets when it restarts, and it then has
    /// another session.
    pub session: i64,
    /// Whether the host only simulates its VMs.
    pub is_simulated: bool,
    /// The console to open.
    pub kind: ConsoleKind,
    /// Whether to disconnect another user of the serial console.
    pub is_forced: bool,
    /// Whether the log stays open for the VM's later output. A host of an earlier release ignores this.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub follows: bool,
    /// The time at which the ticket expires, in milliseconds since 1970.
    pub expires_ms: i64,
}
