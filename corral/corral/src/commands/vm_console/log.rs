//! `corral log`: prints the serial log of a VM on any host.

use std::path::Path;

use corral_daemon::Failure;
use corral_model::ConsoleKind;
use corral_responses::{Host, VirtualMachine};

use super::connection::{Machine, block_on};
use super::serial_log;
use super::terminal::plain_log;
use crate::client::Client;
use crate::output::{print_notice, say};

pub(crate) fn run(client: &Client, data: &Path, name: &str) -> Result<(), Failure> {
    let machine = Machine::find(client, name)?;
    let listed = client.get::<VirtualMachine>(&machine.id)?;
    let own_id = std::fs::read_to_string(data.join("host.id"));
    // With sudo, this command can read parts of the log that a host without root cannot.
    let is_here = own_id.is_ok_and(|own| match listed.hostid.as_deref() {
        Some(host) => host == own.trim(),
        // The API names no host for a stopped VM.
        None => client.list::<Host>(&[]).is_ok_and(|hosts| hosts.len() == 1),
    });
    let local = || serial_log::read(data, &machine.id).ok().flatten();
    let text = match is_here.then(local).flatten().map_or_else(|| block_on(download(&machine)), Ok) {
        Ok(text) => text,
        Err(failure) => {
            let Some(text) = local() else { return Err(failure) };
            print_notice(format_args!(
                "{failure}. This is the log from the last time that {name} ran on this host"
            ));
            text
        }
    };
    say!("{}", plain_log(&String::from_utf8_lossy(&text)).trim_end());
    Ok(())
}

async fn download(machine: &Machine) -> Result<Vec<u8>, Failure> {
    let ((mut output, _input), mut text) = (machine.open(ConsoleKind::Log, false).await?, Vec::new());
    while let Some(data) = output.next().await? {
        text.extend_from_slice(&data);
    }
    Ok(text)
}
