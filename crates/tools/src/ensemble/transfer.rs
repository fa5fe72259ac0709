//! `zabra ensemble transfer-leader`: makes another voter the leader.

use clap::Args;
use serde_json::json;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print;

use crate::remote::{Remote, ServerArguments};

/// Arguments of `zabra ensemble transfer-leader`.
#[derive(Args, Debug)]
#[command(after_help = "\
Clients keep their connections. Name all members with -s, because only the leader accepts the request.

Example: zabra ensemble transfer-leader 2 -s zk1:2181,zk2:2181,zk3:2181")]
pub struct TransferArguments {
    /// Id of the next leader [default: the follower that is least behind]
    #[arg(value_name = "ID")]
    to: Option<i64>,
    #[command(flatten)]
    remote: ServerArguments,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(arguments: &TransferArguments) -> Result<(), Failure> {
    let query = arguments.to.map(|to| format!("?to={to}")).unwrap_or_default();
    let mut problems = Vec::new();
    for (server, answer) in
        Remote::new(&arguments.remote)?.command_each(&format!("transfer_leader{query}"), true)
    {
        match answer {
            Ok((_, answer)) if arguments.json => {
                return print(&json!({ "leader": answer["leader_id"] }).to_string());
            }
            Ok((_, answer)) => return print(&format!("Server {} is the leader.", answer["leader_id"])),
            Err(problem) => problems.push(format!("{server}: {problem}")),
        }
    }
    Err(Failure::new(Code::Unexpected, problems.join("\n")))
}
