//! Waits until a guest answers, and connects to its SSH port.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use corral_daemon::Failure;
use corral_model::ConsoleKind;
use corral_model::released_text::is_booting;
use corral_responses::VirtualMachine;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::connection::{Input, Machine, Output, block_on};
use super::lan;
use crate::client::Client;
use crate::output::print_notice;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a wait lasts before the user is told about it.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

/// How long an SSH server may take to send its version. systemd can accept connections before it starts the server.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// The text that `hello` prints on its serial port once it serves HTTP.
const HELLO_READY: &str = " is ready, boot ";

/// Returns whether a VM runs the built-in image `hello`, which has the ID of its zone.
pub(super) fn is_hello(vm: &VirtualMachine) -> bool {
    vm.zoneid.as_ref() == Some(&vm.templateid)
}

/// Returns whether a VM runs, or false while it starts. Fails if it will not run by itself.
fn is_running(vm: &VirtualMachine) -> Result<bool, Failure> {
    let name = &vm.name;
    match &*vm.state {
        "Running" | "Migrating" | "Stopping" => Ok(true),
        "Starting" => Ok(false),
        "Stopped" => Err(Failure::Refused(format!("{name} is stopped; start it with `corral start {name}`"))),
        state => Err(Failure::Refused(format!(
            "{name} is in the state {state}; `corral why {name}` gives the reason"
        ))),
    }
}

/// Returns the time at which a wait ends.
pub(super) fn deadline(limit: Duration) -> Instant {
    Instant::now() + limit.min(Duration::from_secs(u32::MAX.into()))
}

/// Runs `wait`, and says on stderr what it waits for if that takes a while.
pub(super) fn with_notice<T>(name: &str, wait: impl FnOnce() -> T) -> T {
    let (_running, finished) = mpsc::channel::<()>();
    let notice = format!("waiting for {name} to answer; `corral log {name}` shows its boot");
    std::thread::spawn(move || {
        if finished.recv_timeout(NOTICE_DELAY) == Err(RecvTimeoutError::Timeout) {
            print_notice(format_args!("{notice}"));
        }
    });
    wait()
}

/// Waits until a VM has started, and returns it.
pub(super) fn wait_for_start(
    client: &Client,
    id: &str,
    deadline: Instant,
) -> Result<VirtualMachine, Failure> {
    loop {
        let vm = client.get::<VirtualMachine>(id)?;
        if is_running(&vm)? {
            return Ok(VirtualMachine::clone(&vm));
        }
        if Instant::now() >= deadline {
            let name = &vm.name;
            return Err(Failure::Refused(format!(
                "{name} is still starting; `corral why {name}` gives the reason"
            )));
        }
        crate::client::outage::check_work()?;
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A connection to the SSH port of a VM.
pub(super) enum SshConnection {
    Tunnel(Box<(Output, Input)>),
    Direct(TcpStream),
}

/// Connects to the SSH port of a VM, and waits for a VM that is still booting.
pub(super) async fn connect_ssh(
    client: &Client,
    id: &str,
    deadline: Instant,
) -> Result<SshConnection, Failure> {
    loop {
        let vm = wait_for_start(client, id, deadline)?;
        if lan::is_on_lan(&vm) {
            let name = &vm.name;
            if vm.corralsimulated == Some(true) {
                return Err(Failure::Refused(format!(
                    "{name} is simulated, so it runs no guest and has no SSH server"
                )));
            }
            match lan::connect(&vm).await {
                Ok(stream) => return Ok(SshConnection::Direct(stream)),
                Err(reason) if Instant::now() >= deadline => {
                    return Err(Failure::Refused(format!(
                        "{reason}. Check the guest with `corral log {name}`, or wait longer with --timeout"
                    )));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
            continue;
        }
        match Machine::of(client, &vm).open(ConsoleKind::Ssh, false).await {
            Err(failure) if is_booting(&failure.to_string()) && Instant::now() >= deadline => {
                return Err(Failure::Refused(format!(
                    "{failure}. Check the guest with `corral log {}`, or wait longer with --timeout",
                    vm.name
                )));
            }
            Err(failure) if is_booting(&failure.to_string()) => tokio::time::sleep(POLL_INTERVAL).await,
            opened => return opened.map(|tunnel| SshConnection::Tunnel(Box::new(tunnel))),
        }
    }
}

/// Returns whether a guest answers: its SSH server, or for `hello` its web server. A simulated VM has no guest to
/// wait for. One check can take several seconds.
pub(crate) fn answers(client: &Client, vm: &VirtualMachine) -> Result<bool, Failure> {
    if !is_running(vm)? {
        return Ok(false);
    }
    if vm.corralsimulated == Some(true) {
        return Ok(true);
    }
    let machine = Machine::of(client, vm);
    block_on(async {
        if is_hello(vm) {
            let ((mut output, _input), mut log) = (machine.open(ConsoleKind::Log, false).await?, Vec::new());
            while let Some(data) = output.next().await? {
                log.extend_from_slice(&data);
            }
            return Ok(String::from_utf8_lossy(&log).contains(HELLO_READY));
        }
        if lan::is_on_lan(vm) {
            let Ok(mut stream) = lan::connect(vm).await else { return Ok(false) };
            return Ok(matches!(timeout(GREETING_TIMEOUT, stream.read_u8()).await, Ok(Ok(_))));
        }
        match machine.open(ConsoleKind::Ssh, false).await {
            Ok((mut output, _input)) => {
                Ok(matches!(timeout(GREETING_TIMEOUT, output.next()).await, Ok(Ok(Some(_)))))
            }
            Err(failure) if is_booting(&failure.to_string()) => Ok(false),
            Err(failure) => Err(failure),
        }
    })
}

/// Waits until the guest of a new VM [answers].
pub(crate) fn wait_for_guest(client: &Client, name: &str, limit: Duration) -> Result<(), Failure> {
    let (vm, deadline) = (client.find_any::<VirtualMachine>(name)?, deadline(limit));
    with_notice(&vm.name, || {
        while !answers(client, &wait_for_start(client, &vm.id, deadline)?)? {
            if Instant::now() >= deadline {
                let (name, seconds) = (&vm.name, limit.as_secs());
                return Err(Failure::Refused(format!(
                    "{name} is running, but has not answered within {seconds} s. `corral log {name}` shows its boot"
                )));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    })
}
