//! Manages the open file limit, which also limits the number of connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{debug, warn};

/// The open file limit below which a server with many clients may run out of file descriptors.
const LOW_FILE_LIMIT: u64 = 4096;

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
