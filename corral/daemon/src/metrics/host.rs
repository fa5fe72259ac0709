//! The metrics that a host measures itself.

use corral_agent::BalancerStatistics;
use corral_api::{DURATION_BUCKETS, RequestCounts};
use corral_model::{DirectoryUse, Reading, VmReading};
use corral_store::ControllerStatistics;
use zabra_system::process;

use super::catalog as m;
use super::exposition::Exposition;

fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}

pub(super) fn add_process(out: &mut Exposition, controller: &ControllerStatistics, requests: &RequestCounts) {
    out.add(m::BUILD_INFO, &[env!("CARGO_PKG_VERSION")], 1);
    out.add(m::CONTROLLER_ROUNDS, &[], controller.rounds());
    out.add(m::CONTROLLER_PLANNING, &[], controller.planning().as_secs_f64());
    out.add(m::CONTROLLER_TRANSACTIONS, &[], controller.committed());
    out.add(m::CONTROLLER_INTERRUPTED, &[], controller.interrupted());
    for ((command, status), count) in &requests.answered {
        out.add(m::API_REQUESTS, &[command, &status.to_string()], count);
    }
    let buckets: Vec<_> = DURATION_BUCKETS.into_iter().zip(requests.durations).collect();
    out.histogram(m::API_DURATION, &buckets, requests.answered.values().sum(), requests.time.as_secs_f64());
    if let Some(usage) = process::usage() {
        out.add(m::PROCESS_CPU, &[], usage.cpu_seconds);
        out.add(m::PROCESS_START, &[], usage.start_seconds);
    }
    if let Some(resident) = process::memory().resident {
        out.add(m::PROCESS_MEMORY, &[], resident);
    }
}

pub(super) fn add_reading(out: &mut Exposition, reading: &Reading, has_agent: bool) {
    if let Some(host) = reading.host {
        out.add(m::NODE_CPU, &["busy"], host.busy_ms as f64 / 1e3);
        out.add(m::NODE_CPU, &["idle"], host.idle_ms as f64 / 1e3);
        out.add(m::NODE_CPUS, &[], host.cpus);
        out.add(m::NODE_LOAD, &[], host.load);
        out.add(m::NODE_MEMORY, &[], host.memory);
        out.add(m::NODE_MEMORY_USED, &[], host.memory_used);
        out.add(m::NODE_RECEIVED, &[], host.network.received);
        out.add(m::NODE_SENT, &[], host.network.sent);
    }
    for (purpose, space) in &reading.file_systems {
        let directory = match purpose {
            DirectoryUse::Data => "data",
            DirectoryUse::Disks => "disks",
            DirectoryUse::Pool => "pool",
        };
        out.add(m::NODE_SPACE, &[directory], space.size);
        out.add(m::NODE_SPACE_AVAILABLE, &[directory], space.available);
    }
    if has_agent {
        out.add(m::NODE_HYPERVISOR_UP, &[], u8::from(reading.vms.is_some()));
    }
    for (id, vm) in reading.vms.iter().flatten() {
        add_vm(out, &id.to_string(), vm);
    }
}

fn add_vm(out: &mut Exposition, id: &str, vm: &VmReading) {
    out.add(m::VM_CPU, &[id], seconds(vm.cpu_ns));
    out.add(m::VM_CPUS, &[id], vm.cpus);
    out.add(m::VM_MEMORY, &[id], vm.memory_kib.saturating_mul(1024));
    if let Some(resident_kib) = vm.resident_kib {
        out.add(m::VM_RESIDENT, &[id], resident_kib.saturating_mul(1024));
    }
    if let Some(network) = vm.network {
        out.add(m::VM_RECEIVED, &[id], network.received);
        out.add(m::VM_SENT, &[id], network.sent);
    }
    for (device, disk) in &vm.disks {
        let labels = &[id, device];
        out.add(m::VM_READ, labels, disk.read);
        out.add(m::VM_WRITTEN, labels, disk.written);
        out.add(m::VM_READS, labels, disk.reads);
        out.add(m::VM_WRITES, labels, disk.writes);
        out.add(m::VM_READ_TIME, labels, seconds(disk.read_ns));
        out.add(m::VM_WRITE_TIME, labels, seconds(disk.write_ns));
    }
}

pub(super) fn add_balancer(out: &mut Exposition, balancer: &BalancerStatistics) {
    let (id, clients) = (&*balancer.id.to_string(), balancer.clients);
    out.add(m::LB_OPEN, &[id], clients.open);
    out.add(m::LB_CONNECTIONS, &[id], clients.total);
    out.add(m::LB_RECEIVED, &[id], clients.received);
    out.add(m::LB_SENT, &[id], clients.sent);
    out.add(m::LB_ERRORS, &[id], balancer.errors);
    for (address, member) in &balancer.members {
        let labels = &[id, &*address.to_string()];
        out.add(m::LB_MEMBER_OPEN, labels, member.connections.open);
        out.add(m::LB_MEMBER_CONNECTIONS, labels, member.connections.total);
        out.add(m::LB_MEMBER_FAILED_CHECKS, labels, member.failed_checks);
    }
}
