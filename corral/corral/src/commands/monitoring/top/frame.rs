//! One frame of `corral top`: the rows of hosts and VMs, and their layout.

use std::cmp::Reverse;

use clap::ValueEnum;
use corral_responses::{HostMetrics, VirtualMachineMetrics};
use serde::Serialize;

use crate::client::Row;
use crate::output::{Cell as _, aligned, natural_key};
use crate::size;

/// The column by which rows are sorted. All but names are sorted from high to low.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Order {
    Cpu,
    Memory,
    Network,
    Disk,
    Name,
}

impl Order {
    pub(super) const fn of_key(key: u8) -> Option<Self> {
        match key {
            b'c' => Some(Self::Cpu),
            b'm' => Some(Self::Memory),
            b'n' => Some(Self::Network),
            b'd' => Some(Self::Disk),
            b'a' => Some(Self::Name),
            _ => None,
        }
    }
}

/// The fields of both hosts and VMs. A value that could not be measured is `None`.
#[derive(Debug, Serialize)]
struct Common {
    id: String,
    name: String,
    state: String,
    cpus: Option<u32>,
    cpu_percent: Option<f64>,
    memory_bytes: Option<u64>,
    memory_used_bytes: Option<u64>,
    received_bytes_per_second: Option<u64>,
    sent_bytes_per_second: Option<u64>,
}

#[derive(Debug, Serialize)]
struct HostRow {
    #[serde(flatten)]
    common: Common,
    vms: Option<u64>,
    load: Option<f64>,
    disk_available_bytes: Option<u64>,
}

#[derive(Debug, Serialize)]
struct VmRow {
    #[serde(flatten)]
    common: Common,
    account: String,
    host: Option<String>,
    read_bytes_per_second: Option<u64>,
    written_bytes_per_second: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Frame {
    hosts: Vec<HostRow>,
    vms: Vec<VmRow>,
    /// Whether to use the units and the order of names that the other tables have on a terminal.
    #[serde(skip)]
    pub(super) is_for_terminal: bool,
}

fn percent(text: &str) -> Option<f64> {
    text.trim_end_matches('%').parse().ok()
}

impl HostRow {
    fn new(metrics: &HostMetrics) -> Self {
        let host = &metrics.host;
        let common = Common {
            id: host.id.clone(),
            name: host.name.clone(),
            state: host.state.clone(),
            cpus: host.cpunumber,
            cpu_percent: metrics.cpuused.as_deref().and_then(percent),
            memory_bytes: host.memorytotal,
            memory_used_bytes: metrics.memoryused,
            received_bytes_per_second: metrics.corralnetworkreadrate,
            sent_bytes_per_second: metrics.corralnetworkwriterate,
        };
        let vms = metrics.instances.as_ref().and_then(|counts| counts.split(' ').next()?.parse().ok());
        Self { common, vms, load: metrics.cpuloadaverage, disk_available_bytes: metrics.corraldiskavailable }
    }
}

impl VmRow {
    fn new(metrics: &VirtualMachineMetrics) -> Self {
        let vm = &metrics.vm;
        let common = Common {
            id: vm.id.clone(),
            name: vm.name.clone(),
            state: vm.state.clone(),
            cpus: Some(vm.cpunumber),
            cpu_percent: metrics.usage.as_ref().and_then(|usage| percent(&usage.cpuused)),
            memory_bytes: (vm.memory > 0).then(|| u64::from(vm.memory) << 20),
            memory_used_bytes: metrics.corralmemoryresidentkbs.map(|kib| kib.saturating_mul(1024)),
            received_bytes_per_second: metrics.corralnetworkreadrate,
            sent_bytes_per_second: metrics.corralnetworkwriterate,
        };
        Self {
            common,
            account: vm.owner.as_ref().map_or_default(|owner| owner.text()),
            host: vm.hostname.clone(),
            read_bytes_per_second: metrics.corraldiskreadrate,
            written_bytes_per_second: metrics.corraldiskwriterate,
        }
    }
}

impl Common {
    /// Returns the key by which a row is sorted. `disk` is its value for [`Order::Disk`].
    fn rank(
        &self,
        order: Order,
        disk: Option<u64>,
        is_natural: bool,
    ) -> (Reverse<Option<u64>>, String, String) {
        let value = match order {
            Order::Cpu => self.cpu_percent.map(|percent| (percent * 100.0) as u64),
            Order::Memory => self.memory_used_bytes,
            Order::Network => sum(self.received_bytes_per_second, self.sent_bytes_per_second),
            Order::Disk => disk,
            Order::Name => None,
        };
        let name = if is_natural { natural_key(&self.name) } else { self.name.clone() };
        (Reverse(value), name, self.id.clone())
    }

    fn cells(&self, bytes: fn(Option<u64>) -> String) -> Vec<String> {
        vec![
            self.name.clone(),
            self.state.clone(),
            cell(self.cpu_percent.map(|percent| format!("{percent:.1}%"))),
            format!("{}/{}", bytes(self.memory_used_bytes), bytes(self.memory_bytes)),
            bytes(self.received_bytes_per_second),
            bytes(self.sent_bytes_per_second),
        ]
    }
}

fn sum(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    Some(a?.saturating_add(b?))
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

/// Formats bytes in powers of 1024, as `ls -h` does.
fn short_bytes(bytes: Option<u64>) -> String {
    cell(bytes.map(|bytes| {
        let power = (bytes.max(1).ilog2() / 10).min(4);
        let value = bytes as f64 / (1_u64 << (10 * power)) as f64;
        let places = usize::from(power > 0 && value < 10.0);
        format!("{value:.places$}{}", ["", "K", "M", "G", "T"][power as usize])
    }))
}

/// Formats bytes with the units of the other commands.
fn spelled_bytes(bytes: Option<u64>) -> String {
    match bytes {
        Some(bytes @ ..1024) => format!("{bytes} B"),
        Some(bytes @ ..0x10_0000) => format!("{} KiB", bytes >> 10),
        _ => size::show(bytes),
    }
}

impl Frame {
    /// Builds a frame from the rows of `listHostsMetrics` and `listVirtualMachinesMetrics`. Leaves out the VMs
    /// that are off.
    pub(super) fn new(hosts: &[Row<HostMetrics>], vms: &[Row<VirtualMachineMetrics>]) -> Self {
        let on = vms
            .iter()
            .filter(|row| ["Starting", "Running", "Migrating", "Stopping"].contains(&&*row.vm.state));
        Self {
            hosts: hosts.iter().map(|row| HostRow::new(row)).collect(),
            vms: on.map(|row| VmRow::new(row)).collect(),
            is_for_terminal: false,
        }
    }

    /// Sorts the rows. Hosts that are down come first, so that they stay on the screen.
    pub(super) fn sort(&mut self, order: Order) {
        let is_natural = self.is_for_terminal;
        self.hosts.sort_by_cached_key(|HostRow { common, disk_available_bytes, .. }| {
            (
                common.state == "Up",
                common.rank(order, disk_available_bytes.map(|free| u64::MAX - free), is_natural),
            )
        });
        self.vms.sort_by_cached_key(|vm| {
            vm.common.rank(order, sum(vm.read_bytes_per_second, vm.written_bytes_per_second), is_natural)
        });
    }

    /// Lays the frame out in at most `height` lines. Hosts get a third of them, and more if VMs leave room.
    pub(super) fn lines(&self, height: usize) -> Vec<String> {
        let bytes = if self.is_for_terminal { spelled_bytes } else { short_bytes };
        let mut lines = Vec::new();
        if !self.hosts.is_empty() {
            let rows = self.hosts.iter().map(|host| {
                let load = host.load.map(|load| format!("{load:.2}"));
                [host.common.cells(bytes), vec![bytes(host.disk_available_bytes), cell(load), cell(host.vms)]]
                    .concat()
            });
            let room = (height / 3).max(height.saturating_sub(self.vms.len() + 2));
            lines = table(
                &["host", "state", "cpu", "memory", "in/s", "out/s", "disk free", "load", "vms"],
                rows,
                room,
            );
            lines.push(String::new());
        }
        let rows = self.vms.iter().map(|vm| {
            let disk = [vm.read_bytes_per_second, vm.written_bytes_per_second].map(bytes);
            [vm.common.cells(bytes), disk.into(), vec![cell(vm.host.as_ref()), vm.account.clone()]].concat()
        });
        let titles =
            ["vm", "state", "cpu", "memory", "in/s", "out/s", "read/s", "write/s", "host", "account"];
        lines.extend(table(&titles, rows, height.saturating_sub(lines.len())));
        lines.truncate(height);
        lines
    }
}

/// Lays out the rows that fit in `height` lines, and says how many do not.
fn table(titles: &[&str], rows: impl ExactSizeIterator<Item = Vec<String>>, height: usize) -> Vec<String> {
    let count = rows.len();
    let shown = if count < height { count } else { height.saturating_sub(2) };
    let titles = titles.iter().map(|&title| title.to_owned()).collect();
    let cells: Vec<_> = std::iter::once(titles).chain(rows.take(shown)).collect();
    let more = (shown < count).then(|| format!("and {} more", count - shown));
    aligned(&cells).lines().map(str::to_owned).chain(more).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn frame() -> Frame {
        let hosts = [
            json!({"name": "h1", "state": "Up", "cpuused": "12.50%", "memoryused": 3 << 29, "memorytotal": 1_u64 << 34,
                   "instances": "2 / 2", "cpuloadaverage": 0.5, "corralnetworkreadrate": 999, "corralnetworkwriterate": 20480}),
            json!({"name": "h2", "state": "Disconnected"}),
        ];
        let vm = |name: &str, state: &str, cpu: &str| json!({"name": name, "state": state, "cpuused": cpu, "account": "a"});
        let vms = [vm("a\x1b[2J", "Running", "9%"), vm("off", "Stopped", ""), vm("web", "Running", "10%")];
        Frame::new(&hosts.map(|it| from_value(it).unwrap()), &vms.map(|it| from_value(it).unwrap()))
    }

    #[test]
    fn frame_shows_lost_hosts_and_busy_vms_first_and_escapes_names() {
        let mut frame = frame();
        frame.sort(Order::Cpu);
        let expected = "\
host  state         cpu    memory    in/s  out/s  disk free  load  vms
h2    Disconnected  -      -/-       -     -      -          -     -
h1    Up            12.5%  1.5G/16G  999   20K    -          0.50  2

vm          state    cpu    memory  in/s  out/s  read/s  write/s  host  account
web         Running  10.0%  -/-     -     -      -       -        -     a
a\\u001b[2J  Running  9.0%   -/-     -     -      -       -        -     a";
        assert_eq!(frame.lines(usize::MAX).join("\n"), expected);
        frame.sort(Order::Name);
        assert_eq!(frame.vms[1].common.name, "web");
    }

    #[test]
    fn frame_fits_every_height_and_counts_the_hidden_rows() {
        assert!((0..10).all(|height| frame().lines(height).len() <= height));
        assert_eq!(frame().lines(7), frame().lines(usize::MAX));
        assert_eq!(frame().lines(6)[1], "and 2 more");
    }
}
