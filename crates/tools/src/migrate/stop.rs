//! `zabra migrate stop`: stops a server that no service manager controls.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;
use zabra_system::processes::ServerProcess;

use super::installation::{Installation, Selection};
use crate::progress;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Arguments of `zabra migrate stop`.
#[derive(Args, Debug)]
#[command(after_help = "\
Sends SIGTERM, and waits until the server has released its files and ports. Succeeds if no such server runs.
If a service manager runs the server, use its command instead, because it would restart the server.")]
pub struct StopArguments {
    /// The server's zoo.cfg, or its data directory
    #[arg(value_name = "CONFIG")]
    config: PathBuf,
}

pub(super) fn run(StopArguments { config }: &StopArguments) -> Result<(), Failure> {
    // The way back must also work after the server has failed to start.
    if config.exists() && !ServerProcess::all().iter().any(|server| server.may_run_with(config)) {
        print_stderr(&format!("no server runs with {}", config.display()));
        return Ok(());
    }
    let installation = Installation::find(&Selection { config: Some(config.clone()), pid: None })?;
    // This refuses a server in a container, whose file only has the same path.
    installation.enter()?;
    let process = installation.process;
    let failed = |why: String| Failure::new(Code::Unexpected, format!("cannot stop {process}: {why}"));
    let pid = i32::try_from(process.pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| failed("invalid process id".to_owned()))?;
    kill_process(pid, Signal::TERM).map_err(|error| failed(error.to_string()))?;
    let (spinner, started) = (progress::spinner("waiting for the server to end"), Instant::now());
    while !has_ended(process.pid) {
        if started.elapsed() > TIMEOUT {
            return Err(failed(format!("it still runs {} s after SIGTERM; see its log", TIMEOUT.as_secs())));
        }
        sleep(Duration::from_millis(20));
    }
    drop(spinner);
    print_stderr(&format!("stopped {process}"));
    Ok(())
}

/// A zombie with one thread has closed its files, and only waits for its parent.
fn has_ended(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status.is_empty() || status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
}
