//! The limit on the number of connections that one process can open.

use rustix::process::{Resource, getrlimit, setrlimit};
use std::io;

/// The number of file descriptors reserved for uses other than connections.
const OTHER_FILES: u64 = 200;

/// Raises the soft limit on open files to the hard limit, and returns the maximum number of simultaneous
/// connections. The result applies to this process and to each server process that it starts later.
pub(crate) fn connections_max() -> usize {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // A failure to raise the limit can be ignored, because the effective limit is read again below.
        let raised = rustix::process::Rlimit { current: limit.maximum, maximum: limit.maximum };
        let _ = setrlimit(Resource::Nofile, raised);
    }
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files.saturating_sub(OTHER_FILES)).unwrap_or(usize::MAX)
}

/// Checks that this process can open `count` connections.
///
/// # Errors
/// Fails if the limit on open files is too low. The error says how to raise it.
pub(crate) fn require_connections(count: usize) -> io::Result<()> {
    let most = connections_max();
    if count <= most {
        return Ok(());
    }
    let files = count as u64 + OTHER_FILES;
    Err(io::Error::other(format!(
        "{count} connections need {files} open files, but the open file limit allows only {most} connections: raise `ulimit -Hn` to {files}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_for_available_connections_fails_only_above_the_open_file_limit() {
        let most = connections_max();
        require_connections(most).unwrap();
        if let Some(more) = most.checked_add(1) {
            let error = require_connections(more).unwrap_err().to_string();
            assert!(error.contains("ulimit -Hn"), "{error}");
        }
    }
}
