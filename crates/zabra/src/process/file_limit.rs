//! Manages the open file limit, which also limits the number of connections.

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{debug, warn};

/// The open file limit below which a server with many clients may run out of file descriptors.
const LOW_FILE_LIMIT: u64 = 4096;

/// The number of file descriptors that the kernel's table has room for from the start, at 8 bytes each.
const RESERVED_DESCRIPTORS: u64 = 32_768;

/// Grows the kernel's table of file descriptors. Call this before starting threads: in a process with several
/// threads, Linux blocks `accept` for an RCU grace period, many milliseconds, each time that the table doubles.
pub(crate) fn reserve_descriptors() {
    let count = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(RESERVED_DESCRIPTORS);
    // The table keeps its size when the duplicate is closed.
    if let Err(error) = fcntl_dupfd_cloexec(std::io::stderr(), count as i32 - 1) {
        debug!(%error, "cannot reserve file descriptors");
    }
}

/// Raises the soft limit on open files to the hard limit, as the JVM does, and warns if it is still low.
pub(crate) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            debug!(%error, "cannot raise the open file limit");
        }
    }
    match getrlimit(Resource::Nofile).current {
        Some(files) if files < LOW_FILE_LIMIT => warn!(
            files,
            "the open file limit is low, and each connection needs a file descriptor: raise the hard limit (ulimit -Hn, LimitNOFILE=)"
        ),
        files => debug!(files, "open file limit"),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn descriptor_table_keeps_the_reserved_size() {
        reserve_descriptors();
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size: u64 =
            status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap().trim().parse().unwrap();
        assert!(size >= getrlimit(Resource::Nofile).current.unwrap().min(RESERVED_DESCRIPTORS));
    }
}
