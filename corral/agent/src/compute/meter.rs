//! Measures the resource usage of a host's VMs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corral_libvirt::Statistics;
use corral_model::{Usage, VmId};
use tokio::time::sleep;

use crate::connection::LibvirtOptions;
use crate::error::Error;
use crate::xml;

/// The sampling interval for CPU usage.
const CPU_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Measures VM resource usage over a separate libvirt connection, so that measuring never delays the start of
/// a VM.
pub(crate) struct Meter(pub(crate) LibvirtOptions);

impl Meter {
    /// Returns the usage of each VM that can be measured, as JSON. `traffic` has the received and sent bytes of the
    /// VMs whose taps libvirt cannot see.
    pub(crate) async fn read(&self, traffic: &BTreeMap<VmId, (u64, u64)>) -> Vec<u8> {
        let measured = self
            .measure()
            .await
            .inspect_err(|error| tracing::warn!(%error, "failed to measure the resource usage of VMs"));
        let mut measured = measured.unwrap_or_default();
        for (vm, usage) in &mut measured {
            (usage.received, usage.sent) = traffic.get(vm).copied().unwrap_or((usage.received, usage.sent));
        }
        serde_json::to_vec(&measured).expect("VM ids should serialize as strings")
    }

    async fn measure(&self) -> Result<BTreeMap<VmId, Usage>, Error> {
        let libvirt = self.0.connect().await?;
        let (earlier, began) = (libvirt.statistics().await?, Instant::now());
        sleep(CPU_SAMPLE_INTERVAL).await;
        let (later, window) = (libvirt.statistics().await?, began.elapsed());
        let guests = later.iter().filter_map(|now| {
            let vm =
                Some(VmId::from_bytes(now.domain.uuid)).filter(|vm| xml::name(*vm) == now.domain.name)?;
            Some((vm, usage(earlier.iter().find(|before| before.domain == now.domain)?, now, window)?))
        });
        Ok(guests.collect())
    }
}

/// Computes a VM's usage from two samples. Returns `None` if counters are missing, which happens while
/// libvirt is busy with the VM.
fn usage(before: &Statistics, now: &Statistics, window: Duration) -> Option<Usage> {
    now.counts.get("block.0.rd.reqs")?;
    // Per-vCPU time may be unavailable without KVM, and total CPU time without cgroups.
    let time =
        |of: &Statistics| of.total("vcpu", "time").max(of.counts.get("cpu.time").copied().unwrap_or(0));
    let busy = Duration::from_nanos(time(now).saturating_sub(time(before)));
    let cpus = *now.counts.get("vcpu.current")? as f64;
    Some(Usage {
        cpu_percent: (100.0 * busy.div_duration_f64(window) / cpus).min(100.0),
        memory_kib: *now.counts.get("balloon.current")?,
        received: now.total("net", "rx.bytes"),
        sent: now.total("net", "tx.bytes"),
        read: now.total("block", "rd.bytes"),
        written: now.total("block", "wr.bytes"),
        reads: now.total("block", "rd.reqs"),
        writes: now.total("block", "wr.reqs"),
    })
}
