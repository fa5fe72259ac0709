//! `corral findings`: lists what Corral has adopted after a restore of the cluster state, and what needs a decision.

use clap::Args;
use corral_daemon::Failure;
use corral_responses::RestoreFinding;

use crate::client::Client;
use crate::output::table;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Prints JSON instead of a table
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let (findings, json) = (client.list::<RestoreFinding>(&[])?, arguments.json);
    table!(findings, json, |it| {
        "state" => it.state, "type" => it.kind, "name" => it.name, "description" => it.description,
    });
    Ok(())
}
