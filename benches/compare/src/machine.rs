//! A description of the benchmark machine.

use crate::Failure;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use zabra_load::{micros, sync_time};

/// The hardware, software versions and disk latency of the benchmark machine.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    cores: usize,
    processor: String,
    memory_mib: u64,
    kernel: String,
    java: String,
    commit: String,
    sync_us: f64,
}

impl Machine {
    /// Inspects this machine and measures fdatasync latency in `data_root`.
    pub(crate) fn detect(data_root: &Path) -> Result<Self, Failure> {
        let file = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let meminfo = file("/proc/meminfo");
        let memory_kib = meminfo
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse().ok());
        let cpuinfo = file("/proc/cpuinfo");
        let processor = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
        Ok(Self {
            cores: std::thread::available_parallelism()?.get(),
            processor: processor.map_or_else(String::new, |(_, name)| name.to_owned()),
            memory_mib: memory_kib.unwrap_or(0_u64) / 1024,
            kernel: file("/proc/sys/kernel/osrelease").trim().to_owned(),
            java: first_output_line("java", &["-version"]),
            commit: first_output_line(
                "git",
                &["-C", env!("CARGO_MANIFEST_DIR"), "describe", "--always", "--dirty"],
            ),
            sync_us: micros(sync_time(data_root)?),
        })
    }

    /// Returns the description for the JSON results file.
    pub(crate) fn json(&self) -> Value {
        json!({
            "cores": self.cores, "processor": self.processor, "memory_mib": self.memory_mib,
            "kernel": self.kernel, "java": self.java, "commit": self.commit, "fdatasync_us": self.sync_us,
        })
    }
}

/// Runs a program and returns the first line of its stdout, or of its stderr if stdout is empty.
pub(crate) fn first_output_line(program: impl AsRef<OsStr>, arguments: &[&str]) -> String {
    let said = Command::new(program).args(arguments).output().ok();
    let said = said.map_or_default(|output| [output.stdout, output.stderr].concat());
    String::from_utf8_lossy(&said).lines().next().unwrap_or("?").to_owned()
}
