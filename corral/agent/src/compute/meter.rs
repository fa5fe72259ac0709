//! Measures the resource usage of a host's VMs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corral_libvirt::Statistics;
use corral_model::{
    CurrentUsage, DiskReading, MAX_DEVICE, ROOT_DEVICE, Reading, TrafficCounters, Usage, VmId, VmReading,
};
use tokio::time::sleep;

use crate::connection::LibvirtOptions;
use crate::error::Error;
use crate::xml;

/// The sampling interval for CPU usage.
const CPU_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Measures VM resource usage over a separate libvirt connection, so that measuring never delays the start of
/// a VM.
#[derive(Debug)]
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
        let (earlier, began) =
            (Reading { vms: Some(self.counters().await?), ..Reading::default() }, Instant::now());
        sleep(CPU_SAMPLE_INTERVAL).await;
        let later = Reading { vms: Some(self.counters().await?), ..Reading::default() };
        let current = CurrentUsage::between(&earlier, &later, began.elapsed().as_millis() as u64);
        Ok(current.vms.keys().filter_map(|&vm| Some((vm, current.totals(vm)?))).collect())
    }

    /// Returns libvirt's counters for each of Corral's VMs.
    pub(crate) async fn counters(&self) -> Result<BTreeMap<VmId, VmReading>, Error> {
        let statistics = self.0.connect().await?.statistics().await?;
        let guests = statistics.iter().filter_map(|of| {
            let vm = Some(VmId::from_bytes(of.domain.uuid)).filter(|vm| xml::name(*vm) == of.domain.name)?;
            Some((vm, reading(of)?))
        });
        Ok(guests.collect())
    }
}

fn reading(of: &Statistics) -> Option<VmReading> {
    let count = |name: &str| of.counts.get(name).copied();
    // The counters of disks are missing while libvirt is busy with the VM.
    let disk = |index: usize, name: &String| {
        let count = |name: &str| count(&format!("block.{index}.{name}"));
        let disk = DiskReading {
            device: (ROOT_DEVICE..=MAX_DEVICE).find(|&device| xml::disk_target(device) == *name),
            read: count("rd.bytes")?,
            written: count("wr.bytes")?,
            reads: count("rd.reqs")?,
            writes: count("wr.reqs")?,
            read_ns: count("rd.times").unwrap_or(0),
            write_ns: count("wr.times").unwrap_or(0),
        };
        Some((name.clone(), disk))
    };
    let names = (0_usize..).map_while(|index| of.texts.get(&format!("block.{index}.name")));
    Some(VmReading {
        instance: of.domain.id.unsigned_abs().into(),
        cpus: count("vcpu.current")?,
        // Per-vCPU time may be unavailable without KVM, and total CPU time without cgroups.
        cpu_ns: count("cpu.time").unwrap_or(0).max(of.total("vcpu", "time")),
        memory_kib: count("balloon.current")?,
        resident_kib: count("balloon.rss"),
        network: count("net.0.rx.bytes").map(|_| TrafficCounters {
            received: of.total("net", "rx.bytes"),
            sent: of.total("net", "tx.bytes"),
        }),
        disks: names.enumerate().filter_map(|(index, name)| disk(index, name)).collect(),
    })
}
