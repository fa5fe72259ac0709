//! Runs the benchmark in PID, mount and network namespaces of its own.
//!
//! The kernel then removes all servers, links and data however the benchmark ends, and runs cannot collide.

use std::path::PathBuf;
use std::process::{self, Command, Stdio};
use std::{env, io, thread};

use crate::Failure;

/// `ip netns` also keeps its names below this directory.
const PRIVATE_DIR: &str = "/run";

/// Runs this program again inside the namespaces, with the same arguments and `--sandboxed`.
pub(super) fn run_inside() -> Result<(), Failure> {
    let mut child = Command::new("unshare")
        .args(["--net", "--pid", "--mount-proc", "--fork", "--kill-child"])
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .arg("--sandboxed")
        .stdin(Stdio::piped())
        .spawn()
        .map_err(|error| format!("cannot run `unshare`: {error}; install util-linux"))?;
    // `unshare` forwards no signals, so the child watches this pipe. `wait` would close it.
    let _pipe = child.stdin.take();
    if child.wait()?.success() { Ok(()) } else { Err("the benchmark did not pass".into()) }
}

/// Prepares the namespaces from inside, and returns a private directory in memory.
pub(super) fn enter() -> Result<PathBuf, Failure> {
    if process::id() != 1 {
        return Err("--sandboxed is for internal use; leave it out".into());
    }
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(1);
    });
    if !Command::new("mount").args(["-t", "tmpfs", "tmpfs", PRIVATE_DIR]).status()?.success() {
        return Err(format!("cannot mount a tmpfs on {PRIVATE_DIR}; run the benchmark as root").into());
    }
    Ok(PRIVATE_DIR.into())
}
