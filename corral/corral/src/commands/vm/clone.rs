//! `corral clone`: creates a VM from a snapshot of another one.

use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use corral_daemon::Failure;
use corral_responses::{QueuedJob, VirtualMachine, VmSnapshot};
use serde::de::IgnoredAny;

use super::run::{await_deployment, explain_stop_on_lan, print_row};
use crate::client::lookup::{find_machine, pick};
use crate::client::{Client, Parameters, Row, poll};
use crate::commands::network::net;
use crate::output::{Cell as _, print_json, print_notice};
use crate::{interrupt, progress};

const CREATE: &str = "createVMFromVMSnapshot";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The name or ID of the VM to copy
    #[arg(value_name = "VM")]
    source: String,
    /// The new VM's name
    name: String,
    /// Copies this VM snapshot instead of the current volumes
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// A network to join, optionally with a fixed address. Repeat it for several NICs (default: the networks of VM)
    #[arg(long, value_name = "NAME[=ADDRESS]")]
    net: Vec<String>,
    /// Starts the new VM even on a LAN network, where a static address in the guest would collide with the source's
    #[arg(long, conflicts_with = "no_start")]
    start: bool,
    /// Leaves the new VM stopped
    #[arg(long)]
    no_start: bool,
    /// Prints the new VM as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { name, start, no_start, .. } = arguments;
    let source = find_machine(client, &arguments.source)?;
    let nics = net::deployment_parameters(client, &arguments.net)?;
    let mut parameters = vec![("name", name.as_str())];
    parameters.extend(nics.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    parameters.extend((*start || *no_start).then_some(("startvm", if *start { "true" } else { "false" })));
    let vm = match &arguments.snapshot {
        Some(wanted) => {
            let snapshot: Row<VmSnapshot> = pick(client.list(&[("virtualmachineid", &source)])?, wanted)?;
            parameters.push(("vmsnapshotid", &snapshot.id));
            await_deployment(client, &client.start(CREATE, &parameters)?)?
        }
        None => through_temporary_snapshot(client, &source, name, &parameters)?,
    };
    if arguments.json {
        print_json(&vm);
    } else {
        print_row(&vm);
    }
    if vm.state == "Stopped" && !no_start {
        explain_stop_on_lan(name);
    }
    Ok(())
}

/// Refuses a name that the API would refuse only after the snapshot, which can take long.
fn check_name(client: &Client, source: &str, name: &str) -> Result<(), Failure> {
    corral_api::check_host_name(name).map_err(Failure::Refused)?;
    let source = client.get::<VirtualMachine>(source)?;
    // A VM that could not be deployed has given up its name.
    let has_name = |vm: &Row<VirtualMachine>| {
        vm.name.eq_ignore_ascii_case(name) && vm.state != "Error" && vm.owner == source.owner
    };
    if client.list::<VirtualMachine>(&[("keyword", name)])?.iter().any(has_name) {
        return Err(Failure::Refused(format!("a VM named {name} already exists; choose another name")));
    }
    Ok(())
}

/// Requests the snapshot's deletion right after the clone. The controller delays the deletion until the copies are
/// complete, so both finish even if this process ends.
fn through_temporary_snapshot(
    client: &Client,
    source: &str,
    name: &str,
    parameters: &Parameters,
) -> Result<Row<VirtualMachine>, Failure> {
    check_name(client, source, name)?;
    let interrupted = interrupt::catch_signals().map_err(Failure::local)?;
    let label = format!("clone-{}", &uuid::Uuid::new_v4().to_string()[..8]);
    let description = format!("Temporary, for the clone {name}");
    let taking = [("virtualmachineid", source), ("name", &label), ("description", &description)];
    let taking = client.start("createVMSnapshot", &taking)?;
    print_notice(format_args!("creating {name} from the temporary VM snapshot {label}"));
    let id = taking.id.text();
    let snapshot = [("vmsnapshotid", &*id)];
    let creating = await_end(client, &taking, &interrupted, "no VM was created")
        .and_then(|()| client.result::<IgnoredAny>(&taking))
        .and_then(|_| client.start(CREATE, &[parameters, &snapshot].concat()));
    let deleting = client.start("deleteVMSnapshot", &snapshot);
    let vm = creating.and_then(|job| {
        await_end(client, &job, &interrupted, &format!("{name} is still being created"))?;
        await_deployment(client, &job)
    });
    let deleted = deleting.and_then(|job| {
        // After an interruption, the deletion goes on without this process.
        await_end(client, &job, &interrupted, "").map_or(Ok(IgnoredAny), |()| client.result(&job))
    });
    if let Err(failure) = deleted {
        print_notice(format_args!(
            "the temporary snapshot may remain ({failure}); delete it with `corral snapshot vm rm {source} {label}`"
        ));
    }
    vm
}

/// Waits until a job has ended. After a signal, fails with a message that names the `consequence`.
fn await_end(
    client: &Client,
    job: &QueuedJob,
    interrupted: &AtomicBool,
    consequence: &str,
) -> Result<(), Failure> {
    let _clock = progress::waiting("the clone");
    poll(|| {
        let has_ended = client.job(&job.jobid)?.jobstatus != 0;
        if interrupted.load(Ordering::Relaxed) {
            return Err(Failure::Refused(format!("interrupted; {consequence}")));
        }
        Ok(has_ended.then_some(()))
    })
}
