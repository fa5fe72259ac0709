//! The state and resource usage of this process, read from `/proc`. Unavailable values are `None`.

use std::fs;

use crate::proc_files::{Machine, stat, ticks};

/// Memory figures, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The process's resident set size.
    pub resident: Option<u64>,
    /// The machine's total memory.
    pub max: Option<u64>,
    /// The machine's available memory.
    pub free: Option<u64>,
}

/// File descriptor usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileDescriptors {
    /// Number of open file descriptors.
    pub open: Option<u64>,
    /// The soft limit on open file descriptors.
    pub max: Option<u64>,
}

/// Returns the memory figures of the process and the machine.
pub fn memory() -> Memory {
    let machine = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    Memory {
        resident: kilobytes(&status, "VmRSS:"),
        max: kilobytes(&machine, "MemTotal:"),
        free: kilobytes(&machine, "MemAvailable:"),
    }
}

/// Returns whether the process ignores the signal with this number, as a script's background job ignores SIGINT.
pub fn ignores_signal(number: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask >> (number - 1) & 1 == 1)
}

/// Returns the process's resident memory in bytes, without the mapped files that the kernel can reclaim.
pub fn anonymous_memory() -> Option<u64> {
    kilobytes(&fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// Returns the number of CPUs that the process may run on, regardless of any CPU quota.
pub fn allowed_cpus() -> Option<usize> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed:"))?;
    let allowed = mask.chars().filter_map(|digit| digit.to_digit(16)).map(|bits| bits.count_ones() as usize);
    // The mask can include CPUs that are offline.
    Some(Machine::read().ok()?.cpus.min(allowed.sum()))
}

/// Returns the process's file descriptor count and limit.
pub fn file_descriptors() -> FileDescriptors {
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    FileDescriptors {
        open: fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64),
        max: limits
            .lines()
            .find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next()?.parse().ok()),
    }
}

/// The process's CPU time, start time and virtual memory size.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// CPU time in seconds.
    pub cpu_seconds: f64,
    /// Start time in seconds since the Unix epoch.
    pub start_seconds: f64,
    /// Virtual memory size in bytes.
    pub virtual_bytes: f64,
}

/// Returns the process's resource usage, or `None` if `/proc` is unavailable.
pub fn usage() -> Option<Usage> {
    let own = stat("self").ok()?;
    Some(Usage {
        cpu_seconds: seconds(own.utime + own.stime),
        start_seconds: Machine::read().ok()?.boot_seconds as f64 + seconds(own.starttime),
        virtual_bytes: own.vsize as f64,
    })
}

/// The process's CPU time and resident memory. Cheap to read, so suitable for frequent sampling.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Footprint {
    /// CPU time used so far, in seconds.
    pub cpu_seconds: f64,
    /// Resident set size in bytes.
    pub resident: Option<u64>,
}

/// Returns the process's CPU time and resident memory, or `None` if `/proc` is unavailable.
pub fn footprint() -> Option<Footprint> {
    let own = stat("self").ok()?;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let cpu_seconds = seconds(own.utime + own.stime);
    Some(Footprint { cpu_seconds, resident: kilobytes(&status, "VmRSS:") })
}

/// `Duration::as_secs_f64` would add a rounding error, which the metrics would print.
fn seconds(count: u64) -> f64 {
    ticks(count).as_millis() as f64 / 1000.0
}

/// Finds a line of the form `Name:   123 kB` and returns its value in bytes.
pub fn kilobytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_kilobyte_value_is_found_by_name_and_converted_to_bytes() {
        let text = "MemTotal:       16 kB\nMemAvailable:    2 kB\nBroken: x kB\n";
        assert_eq!(kilobytes(text, "MemTotal:"), Some(16 * 1024));
        assert_eq!(kilobytes(text, "MemAvailable:"), Some(2048));
        assert_eq!(kilobytes(text, "Broken:"), None);
        assert_eq!(kilobytes(text, "Absent:"), None);
        assert_eq!(kilobytes(&format!("VmRSS:\t{} kB", u64::MAX), "VmRSS:"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn memory_usage_and_file_descriptor_counts_of_the_current_process_are_plausible() {
        let descriptors = file_descriptors();
        assert!(descriptors.open.unwrap() > 0 && descriptors.max.unwrap() >= descriptors.open.unwrap());
        let memory = memory();
        assert!(memory.resident.unwrap() < memory.max.unwrap());
        let usage = usage().unwrap();
        assert!(usage.virtual_bytes > memory.resident.unwrap() as f64 && usage.start_seconds > 1e9);
    }
}
