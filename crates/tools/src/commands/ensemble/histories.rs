//! `zabra ensemble histories`: compares the members' histories, and keeps the one that the operator chooses.

mod accept;
mod comparison;
mod keep;

use clap::{ArgGroup, Args};
use serde_json::json;
use zabra_admin_api::problems::problems_of_lineage;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::{print, print_stderr};

use self::comparison::Comparison;
use crate::shared::confirm::confirm;
use crate::shared::remote::{Remote, ServerArguments};

/// Arguments of `zabra ensemble histories`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("decision"), after_help = "\
A member has another history if its data comes from another ensemble, or if the ensemble was rebuilt without it. Such a
member keeps its data, but does not vote or serve clients. Without --keep, the command changes nothing, and exits with 1
if histories differ. With --keep, the other history's files stay on disk, where `zabra restore` can read them.

If voters have lost their data, the election can wait for a voter that is down, or the ensemble can report missing
transactions. --accept-loss ends both. If all voters answer, --keep also ends the wait.

Example: zabra ensemble histories --keep 1 -s zk1:2181,zk2:2181,zk3:2181")]
pub struct HistoriesArguments {
    /// Give all members the history of this member
    #[arg(long, value_name = "ID", group = "decision")]
    keep: Option<i64>,
    /// Continue with the data that is left
    #[arg(long, group = "decision")]
    accept_loss: bool,
    /// Do not ask for confirmation
    #[arg(long, short, requires = "decision")]
    yes: bool,
    /// Print a JSON object instead of a table
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    remote: ServerArguments,
}

pub(super) fn run(arguments: &HistoriesArguments) -> Result<(), Failure> {
    let resolve = if arguments.keep.is_some() { Remote::new } else { Remote::ignoring_chroot };
    let remote = resolve(&arguments.remote)?;
    let (members, problems) = remote.histories()?;
    problems.iter().for_each(|problem| print_stderr(&format!("warning: {problem}")));
    let comparison = Comparison::new(&members);
    let split = comparison.split().map(|text| Failure::new(Code::Unexpected, text));
    if arguments.accept_loss {
        print_stderr(&comparison.text());
        split.map_or(Ok(()), Err)?;
        let outcome = accept::run(&remote, &members, arguments.yes)?;
        return print(&if arguments.json { json!(outcome).to_string() } else { outcome.text().to_owned() });
    }
    let Some(id) = arguments.keep else {
        print(&if arguments.json { json!(comparison).to_string() } else { comparison.text() })?;
        split.map_or(Ok(()), Err)?;
        if comparison.has_conflicts() {
            let text = "the members have different histories; choose one with --keep ID";
            return Err(Failure::new(Code::Unexpected, text));
        }
        let mut statuses = members.iter().map(|member| &member.report.status);
        let troubled = statuses.find(|it| it.waiting.is_some() || it.loss.is_some());
        for problem in troubled.into_iter().flat_map(problems_of_lineage) {
            print_stderr(&format!("{} {}", problem.what, problem.advice));
        }
        return Ok(());
    };
    print_stderr(&comparison.text());
    split.map_or(Ok(()), Err)?;
    let plan = keep::Plan::new(&members, id)
        .map_err(|why| Failure::new(Code::Invocation, format!("nothing was changed: {why}")))?;
    if let Some(effect) = plan.effect() {
        print_stderr(&effect);
        if !arguments.yes {
            confirm()?;
        }
    }
    let outcome = plan.execute(&remote)?;
    print(&if arguments.json { json!(outcome).to_string() } else { outcome.text() })
}
