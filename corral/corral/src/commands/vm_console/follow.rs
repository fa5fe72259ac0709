//! `corral log --follow`: prints a VM's serial log as it grows, on whichever host the VM runs.

use std::io::{self, ErrorKind, Write as _};
use std::time::Duration;

use corral_agent::{LogChunk, LogCursor};
use corral_daemon::Failure;
use corral_model::released_text::{has_never_run, may_be_simulated};
use corral_responses::VirtualMachine;
use tokio::time::timeout;

use super::connection::{Machine, block_on};
use super::terminal::PlainText;
use crate::client::Client;
use crate::output::print_notice;

/// How long a host may send nothing before it counts as lost. A host sends a chunk every second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before each new connection.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum length of a chunk's JSON in bytes.
const LINE_MAX: usize = 1 << 20;

/// The reason why a connection has ended without an error.
enum End {
    /// The VM has left the host, which has sent all of its output.
    Left,
    Stdout(io::Error),
}

#[derive(Default)]
struct Follower {
    cursor: Option<LogCursor>,
    text: PlainText,
    /// The reported reason why the log cannot be read at the moment.
    problem: Option<String>,
}

/// Follows the log until the VM is deleted or stdout is closed.
pub(crate) fn run(client: &Client, name: &str) -> Result<(), Failure> {
    let (machine, mut follower) = (Machine::find(client, name)?, Follower::default());
    loop {
        match block_on(follower.copy(&machine)) {
            Ok(End::Left) => {}
            Ok(End::Stdout(error)) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
            Ok(End::Stdout(error)) => return Err(Failure::file("write to", "stdout")(error)),
            Err(failure) => {
                let problem = failure.to_string();
                let is_waiting = follower.cursor.is_some() || follower.problem.is_some();
                if may_be_simulated(&problem) || !is_waiting && !has_never_run(&problem) {
                    return Err(failure);
                }
                match client.first::<VirtualMachine>(&[("id", &machine.id)]) {
                    Ok(Some(_)) | Err(Failure::Unreachable { .. }) => {}
                    Ok(None) => {
                        print_notice(format_args!("{name} has been deleted"));
                        return Ok(());
                    }
                    Err(refusal) => return Err(refusal),
                }
                if follower.problem.as_ref() != Some(&problem) {
                    print_notice(format_args!("waiting for the log: {problem}"));
                    follower.problem = Some(problem);
                }
            }
        }
        std::thread::sleep(RETRY_DELAY);
    }
}

impl Follower {
    /// Connects to the VM's host, and prints the output after the cursor.
    async fn copy(&mut self, machine: &Machine) -> Result<End, Failure> {
        let (mut output, mut input) = machine.follow_log().await?;
        input.send(format!("{}\n", serde_json::json!(self.cursor)).into_bytes()).await;
        let (mut received, mut end) = (Vec::new(), None);
        let invalid =
            || Failure::Refused(format!("the host of {} has sent no valid log; try again", machine.name));
        let silent = |_| Failure::Refused(format!("the host of {} does not respond", machine.name));
        while let Some(data) = timeout(SILENCE_TIMEOUT, output.next()).await.map_err(silent)?? {
            received.extend_from_slice(&data);
            while let Some(at) = received.iter().position(|byte| *byte == b'\n') {
                let chunk = serde_json::from_slice::<LogChunk>(&received[..at]).ok();
                let (bytes, chunk) = chunk.and_then(|it| Some((it.output()?, it))).ok_or_else(invalid)?;
                received.drain(..=at);
                if chunk.follows_gap {
                    print_notice(format_args!(
                        "some output is missing here, because the host has discarded it"
                    ));
                }
                let mut stdout = io::stdout();
                if let Err(error) = write!(stdout, "{}", self.text.push(&bytes)).and_then(|()| stdout.flush())
                {
                    return Ok(End::Stdout(error));
                }
                (self.cursor, self.problem, end) = (Some(chunk.cursor), None, Some(End::Left));
            }
            if received.len() > LINE_MAX {
                return Err(invalid());
            }
        }
        end.ok_or_else(invalid)
    }
}
