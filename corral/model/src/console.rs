//! The ticket with which a user opens a VM's console.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::fencing::Epoch;
use crate::id::{HostId, UserId, VmId};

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
}

impl ConsoleKind {
    /// Returns the name that the API uses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Vnc => "vnc",
            Self::Serial => "serial",
            Self::Log => "log",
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
    /// The VM.
    pub vm: VmId,
    /// The VM's epoch (start number).
    pub epoch: Epoch,
    /// The host on which the VM was last started.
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
    /// The time at which the ticket expires, in milliseconds since 1970.
    pub expires_ms: i64,
}
