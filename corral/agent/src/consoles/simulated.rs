//! The consoles of simulated VMs. Each API server answers for them itself, so the ticket selects them, not the host.

use corral_model::{ConsoleKind, ConsoleTicket, SSH_SIMULATED};

use super::{Consoles, Device};
use crate::compute::has_namespace_guests;

const GREETING: &[u8] = b"This VM is simulated and runs nothing. Its console echoes the input.\r\n";

pub(super) async fn open(consoles: &Consoles, ticket: &ConsoleTicket) -> Result<Device, &'static str> {
    consoles.claim(ticket)?;
    match ticket.kind {
        ConsoleKind::Log => {
            // A real VM gets its log when it starts, but a follower of a simulated one would wait forever.
            let log = consoles.open_log(ticket.vm).await?;
            Ok(if ticket.follows { consoles.follow_log(*ticket, None) } else { log })
        }
        ConsoleKind::Serial => Ok(Device::Echo(GREETING)),
        ConsoleKind::Vnc => Err("the VM is simulated and has no screen"),
        ConsoleKind::Ssh if has_namespace_guests() => consoles.open_ssh(ticket).await,
        ConsoleKind::Ssh => Err(SSH_SIMULATED),
    }
}
