//! Lifecycle events, which report why domains stopped.

use std::collections::HashSet;

use crate::domain::{Domain, decode_domain};
use crate::procedure_ids;
use crate::xdr::Decoder;

/// libvirt's `VIR_DOMAIN_EVENT_STOPPED` lifecycle event type: the domain has stopped.
const STOPPED: i32 = 5;
/// libvirt's `VIR_DOMAIN_EVENT_SHUTDOWN` lifecycle event type: the domain has finished its shutdown sequence.
const SHUTDOWN: i32 = 6;
/// libvirt's `VIR_DOMAIN_EVENT_SHUTDOWN_HOST` event detail: the shutdown was caused by the host, for example
/// by a signal.
const BY_HOST: i32 = 2;

/// An event for a domain that has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainEvent {
    /// The domain that stopped.
    pub domain: Domain,
    /// The reason why the domain stopped.
    pub end: DomainEnd,
}

/// The reason why a domain stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DomainEnd {
    /// The guest shut itself down.
    ShutDown,
    /// The domain was forcibly stopped through the daemon.
    Destroyed,
    /// The domain's hypervisor process exited on a signal, such as SIGTERM.
    Terminated,
    /// The guest or its hypervisor crashed.
    Crashed,
    /// Any other reason: the domain was migrated, was saved, or failed to start.
    Other,
}

/// A decoder for the domain lifecycle events received on one libvirt connection.
#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    /// The UUIDs of domains whose hypervisor process received a signal. They are tracked because libvirt's
    /// later `STOPPED` event does not distinguish this from a shutdown by the guest.
    signalled: HashSet<[u8; 16]>,
}

impl Lifecycle {
    /// Decodes an event. Returns `None` unless it reports that a domain stopped.
    pub(crate) fn read(&mut self, procedure: i32, body: &[u8]) -> Option<DomainEvent> {
        if procedure != procedure_ids::DOMAIN_EVENT_LIFECYCLE {
            return None;
        }
        let mut body = Decoder::new(body);
        let (domain, event, detail) = (decode_domain(&mut body).ok()?, body.int().ok()?, body.int().ok()?);
        if (event, detail) == (SHUTDOWN, BY_HOST) {
            self.signalled.insert(domain.uuid);
        }
        if event != STOPPED {
            return None;
        }
        let end = match (detail, self.signalled.remove(&domain.uuid)) {
            (0, true) => DomainEnd::Terminated,
            (0, false) => DomainEnd::ShutDown,
            (1, _) => DomainEnd::Destroyed,
            (2, _) => DomainEnd::Crashed,
            _ => DomainEnd::Other,
        };
        Some(DomainEvent { domain, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::xdr::Encoder;

    #[test]
    fn domain_stopped_by_signal_is_reported_as_terminated() {
        let mut lifecycle = Lifecycle::default();
        let mut read = |uuid, event, detail| {
            let body = Encoder::default().string("vm").fixed(&[uuid; 16]).int(1).int(event).int(detail);
            lifecycle.read(procedure_ids::DOMAIN_EVENT_LIFECYCLE, &body.into_bytes()).map(|event| event.end)
        };
        assert_eq!(read(1, SHUTDOWN, BY_HOST), None);
        assert_eq!(read(2, SHUTDOWN, 1), None);
        assert_eq!(read(2, STOPPED, 0), Some(DomainEnd::ShutDown));
        assert_eq!(read(1, STOPPED, 0), Some(DomainEnd::Terminated));
        assert_eq!(read(1, STOPPED, 0), Some(DomainEnd::ShutDown), "the next start got no signal");
    }
}
