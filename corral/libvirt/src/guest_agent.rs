//! Calls that libvirt passes to the QEMU guest agent. The guest controls the results and the texts of errors.

use crate::domain::encode_domain;
use crate::xdr::Decoder;
use crate::{Connection, Domain, Error, procedure_ids};

impl Connection {
    /// Sets how long libvirt waits for each response of a domain's guest agent. The default is forever.
    ///
    /// # Errors
    /// Fails if the domain no longer exists, the daemon rejects the call, or the connection breaks.
    pub async fn set_agent_timeout(&self, domain: &Domain, seconds: u8) -> Result<(), Error> {
        let arguments = encode_domain(domain).int(seconds.into()).uint(0);
        self.call(procedure_ids::DOMAIN_AGENT_SET_RESPONSE_TIMEOUT, arguments).await.map(drop)
    }

    /// Freezes all file systems of a guest, and returns their number. The caller must limit the time.
    ///
    /// # Errors
    /// Fails if the guest agent is absent, refuses or does not respond. The guest may freeze nevertheless.
    pub async fn freeze(&self, domain: &Domain) -> Result<i32, Error> {
        self.call_for_all_file_systems(procedure_ids::DOMAIN_FSFREEZE, domain).await
    }

    /// Thaws the file systems of a guest, and returns how many were frozen. The caller must limit the time.
    ///
    /// # Errors
    /// Fails if the guest agent is absent, refuses or does not respond.
    pub async fn thaw(&self, domain: &Domain) -> Result<i32, Error> {
        self.call_for_all_file_systems(procedure_ids::DOMAIN_FSTHAW, domain).await
    }

    async fn call_for_all_file_systems(&self, procedure: i32, domain: &Domain) -> Result<i32, Error> {
        // The list of mount points is empty.
        Decoder::new(&self.call_without_timeout(procedure, encode_domain(domain).uint(0).uint(0)).await?)
            .int()
    }
}
