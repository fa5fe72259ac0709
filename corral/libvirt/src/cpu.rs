//! Procedures for the host's CPU features and a domain's share of CPU time.

use crate::domain::encode_domain;
use crate::xdr::{Decoder, Encoder};
use crate::{Connection, Domain, Error, procedure_ids};

/// libvirt's `VIR_CONNECT_BASELINE_CPU_` flags `EXPAND_FEATURES` and `MIGRATABLE`.
const BASELINE_FLAGS: u32 = 1 | 2;
/// libvirt's `VIR_TYPED_PARAM_ULLONG` type tag.
const UNSIGNED_LONG: i32 = 4;

impl Connection {
    /// Returns the XML of `cpu` with an element for each migratable feature, also for those that its model implies. The
    /// other arguments are as in [`domain_capabilities`](Self::domain_capabilities).
    ///
    /// # Errors
    /// Fails if the daemon rejects the call or the connection breaks.
    pub async fn expand_cpu(
        &self,
        arch: &str,
        machine: &str,
        kind: &str,
        cpu: &str,
    ) -> Result<String, Error> {
        // Each of these arguments is optional. The first, the emulator's path, is absent.
        let arguments = [arch, machine, kind]
            .into_iter()
            .fold(Encoder::default().uint(0), |arguments, value| arguments.uint(1).string(value));
        let arguments = arguments.uint(1).string(cpu).uint(BASELINE_FLAGS);
        Decoder::new(&self.call(procedure_ids::BASELINE_HYPERVISOR_CPU, arguments).await?).string()
    }

    /// Sets the weight of a running domain's control group. libvirt passes the value to the kernel unchanged.
    ///
    /// # Errors
    /// Fails with [`INVALID_OPERATION`](crate::Refusal::INVALID_OPERATION) if libvirt does not use the `cpu` controller.
    /// Also fails if the value is out of range, the domain does not exist, or the connection breaks.
    pub async fn set_cpu_shares(&self, domain: &Domain, shares: u64) -> Result<(), Error> {
        let arguments = encode_domain(domain).uint(1).string("cpu_shares").int(UNSIGNED_LONG).hyper(shares);
        self.call(procedure_ids::DOMAIN_SET_SCHEDULER_PARAMETERS, arguments).await.map(drop)
    }
}
