//! Commands for QEMU's monitor that libvirt passes through.

use crate::domain::encode_domain;
use crate::xdr::Decoder;
use crate::{Connection, Domain, Error, procedure_ids};

impl Connection {
    /// Sends a QMP command in JSON to a domain's QEMU, and returns the response, which may hold an error. libvirt
    /// does not learn of the command's effects, and marks the domain as tainted in its log.
    ///
    /// # Errors
    /// Fails if the domain is not running, the daemon rejects the call, or the connection breaks.
    pub async fn monitor_command(&self, domain: &Domain, command: &str) -> Result<String, Error> {
        let arguments = encode_domain(domain).string(command).uint(0);
        Decoder::new(&self.call_qemu(procedure_ids::QEMU_MONITOR_COMMAND, arguments).await?).string()
    }
}
