//! Invents counters for simulated VMs and their host. Each VM's load swings slowly around its own level.

use std::collections::BTreeMap;

use corral_model::{
    DiskReading, Epoch, Facts, GuestState, HostReading, ROOT_DEVICE, Size, TrafficCounters, VmId, VmReading,
    path,
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::guests::{Counters, GuestSource};
use super::machine;
use crate::libvirt::xml;

/// The memory that a simulated host uses for itself, in bytes.
const HOST_MEMORY: u64 = 512 << 20;

#[derive(Debug)]
struct Simulation {
    started: Instant,
    guests: BTreeMap<VmId, Guest>,
    /// The work of the VMs that have stopped, so that the host's counters never fall.
    past_work: f64,
}

#[derive(Debug)]
struct Guest {
    epoch: Epoch,
    size: Size,
    started: Instant,
    /// The average CPU utilization, from 0.05 to 0.35.
    level: f64,
}

impl Guest {
    /// Returns the CPU seconds that the VM has used. All its counters are proportional to this value.
    fn work(&self, now: Instant) -> f64 {
        let (seconds, period) = ((now - self.started).as_secs_f64(), 20.0 + 200.0 * self.level);
        f64::from(self.size.cpus) * self.level * (seconds + 0.5 * period * (seconds / period).sin())
    }
}

fn traffic(work: f64) -> TrafficCounters {
    TrafficCounters { received: (work * 400e3) as u64, sent: (work * 1200e3) as u64 }
}

#[derive(Debug)]
pub(crate) struct SimulatedCounters(Mutex<Simulation>);

impl Default for SimulatedCounters {
    fn default() -> Self {
        Self(Mutex::new(Simulation::new(Instant::now())))
    }
}

impl Counters for SimulatedCounters {
    fn vms<'a>(&'a self, source: &'a GuestSource) -> BoxFuture<'a, Option<BTreeMap<VmId, VmReading>>> {
        Box::pin(async move {
            let running: BTreeMap<_, _> = {
                let world = source.cache.world();
                let guests = world.hosts.status(source.host).into_iter().flat_map(|report| &report.guests);
                guests
                    .filter(|(_, it)| it.state == GuestState::Running)
                    .map(|(&id, it)| (id, it.epoch))
                    .collect()
            };
            let new = self.0.lock().keep_only(&running, Instant::now());
            // The host's plan does not have the number of CPUs.
            let paths: Vec<_> = new.iter().map(|&id| path::vm(source.zone, id)).collect();
            let records = source.store.read(paths).await.unwrap_or_default();
            let mut simulation = self.0.lock();
            for (id, vm) in records.vms.specs() {
                simulation.start(id, running[&id], vm.size, Instant::now());
            }
            Some(simulation.vms(Instant::now()))
        })
    }

    fn host(&self, source: &GuestSource) -> Option<HostReading> {
        let world = source.cache.world();
        let facts = world.hosts.get(&source.host).and_then(|host| host.facts.as_ref());
        facts.map(|facts| self.0.lock().host(facts, Instant::now())).or_else(machine::read)
    }

    /// The API does not query simulated hosts.
    fn serve_queries<'a>(&'a self, _: &'a GuestSource) -> BoxFuture<'a, corral_store::Error> {
        Box::pin(std::future::pending())
    }
}

impl Simulation {
    const fn new(now: Instant) -> Self {
        Self { started: now, guests: BTreeMap::new(), past_work: 0.0 }
    }

    /// Forgets the VMs that are not `running`, and returns those that have yet to be started.
    fn keep_only(&mut self, running: &BTreeMap<VmId, Epoch>, now: Instant) -> Vec<VmId> {
        self.guests.retain(|id, guest| {
            let is_running = running.get(id) == Some(&guest.epoch);
            self.past_work += if is_running { 0.0 } else { guest.work(now) };
            is_running
        });
        running.keys().copied().filter(|id| !self.guests.contains_key(id)).collect()
    }

    fn start(&mut self, id: VmId, epoch: Epoch, size: Size, now: Instant) {
        let level = 0.05 + 0.3 * f64::from(id.as_bytes()[0]) / 255.0;
        self.guests.insert(id, Guest { epoch, size, started: now, level });
    }

    fn vms(&self, now: Instant) -> BTreeMap<VmId, VmReading> {
        let read = |guest: &Guest| {
            let (work, memory_kib) = (guest.work(now), u64::from(guest.size.memory_mib) * 1024);
            // A guest reads its disk while it boots.
            let (reads, writes) = (900 + (work * 20.0) as u64, 30 + (work * 60.0) as u64);
            let root = DiskReading {
                device: Some(ROOT_DEVICE),
                read: reads * 32_768,
                written: writes * 8192,
                reads,
                writes,
                read_ns: reads * 400_000,
                write_ns: writes * 900_000,
            };
            VmReading {
                instance: (guest.started - self.started).as_micros() as u64,
                cpus: guest.size.cpus.into(),
                cpu_ns: (work * 1e9) as u64,
                memory_kib,
                resident_kib: Some((memory_kib as f64 * (0.4 + guest.level)) as u64),
                network: Some(traffic(work)),
                disks: [(xml::disk_target(ROOT_DEVICE), root)].into(),
            }
        };
        self.guests.iter().map(|(&id, guest)| (id, read(guest))).collect()
    }

    fn host(&self, facts: &Facts, now: Instant) -> HostReading {
        let seconds = (now - self.started).as_secs_f64();
        let work = self.past_work + self.guests.values().map(|guest| guest.work(now)).sum::<f64>();
        let (busy, memory) = (work + 0.05 * seconds, facts.memory_mib << 20);
        let resident: u64 = self.vms(now).values().filter_map(|vm| vm.resident_kib).sum();
        HostReading {
            cpus: facts.cpus.into(),
            busy_ms: (busy * 1e3) as u64,
            idle_ms: ((f64::from(facts.cpus) * seconds - busy) * 1e3) as u64,
            load: 0.05 + self.guests.values().map(|it| it.level * f64::from(it.size.cpus)).sum::<f64>(),
            memory,
            memory_used: (HOST_MEMORY + resident * 1024).min(memory),
            network: traffic(work),
        }
    }
}
