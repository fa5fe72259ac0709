//! `corral findings`: lists what Corral has adopted after a restore of the cluster state, and what needs a decision.

use clap::Args;
use corral_daemon::Failure;
use corral_responses::RestoreFinding;

use crate::client::Client;
use crate::commands::vm::lifecycle::{Machines, switch};
use crate::output::{print_notice, table};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Prints JSON instead of a table
    #[arg(long)]
    json: bool,
    /// Starts the VMs that the backup records as running, and that were not running after the restore
    #[arg(long, conflicts_with = "json")]
    start_vms: bool,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let (findings, json) = (client.list::<RestoreFinding>(&[])?, arguments.json);
    if arguments.start_vms {
        if findings.iter().any(|it| it.state == "Waiting") {
            print_notice(format_args!(
                "some findings are waiting; repeat this command when `corral findings` lists none"
            ));
        }
        let stopped = findings.iter().filter(|it| it.kind == "stopped-vm");
        return start_vms(client, stopped.map(|it| it.name.clone()).collect());
    }
    table!(findings, json, |it| {
        "state" => it.state, "type" => it.kind, "name" => it.name, "description" => it.description,
    });
    Ok(())
}

fn start_vms(client: &Client, names: Vec<String>) -> Result<(), Failure> {
    if names.is_empty() {
        print_notice(format_args!("no VM that the backup records as running is stopped"));
        return Ok(());
    }
    switch(client, "startVirtualMachine", &Machines { names }, false)
}
