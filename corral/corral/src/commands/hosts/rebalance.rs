//! `corral rebalance`: shows a plan that evens out the load of the hosts, and runs it after confirmation.

use std::io::{self, IsTerminal as _, Write as _};

use clap::Args;
use corral_daemon::Failure;
use serde_json::Value;
use zabra_cli::escape::one_field;

use crate::client::lookup::{all, field, id_by_name};
use crate::client::{Client, poll};
use crate::output::{aligned, print_table, say};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The cluster whose hosts are balanced (default: each cluster)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// The maximum number of migrations in each cluster
    #[arg(long, value_name = "N", default_value_t = 50)]
    max: u32,
    /// Runs the plan without asking
    #[arg(long)]
    yes: bool,
    /// Prints JSON and never asks: the plans, or with --yes their results
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let plans = generate(client, arguments)?;
    if !arguments.json {
        if plans.is_empty() {
            say!("There is nothing to move: the hosts are balanced, or no migration would help.");
            return Ok(());
        }
        print_plans(&plans);
    }
    if !arguments.yes {
        if arguments.json {
            print_table(&plans, true, &[]);
            return Ok(());
        }
        if !confirm()? {
            return Ok(());
        }
    }
    let results = plans.iter().map(|plan| execute(client, plan, !arguments.json));
    let results = results.collect::<Result<Vec<_>, _>>()?;
    if arguments.json {
        print_table(&results, true, &[]);
    }
    let steps = || results.iter().flat_map(|plan| rows(plan, "migrations"));
    match steps().filter(|step| step["jobstatus"] == "FAILED").count() {
        0 => Ok(()),
        failed => Err(Failure::Refused(format!(
            "{failed} of {} migrations failed; run `corral rebalance` again for a new plan",
            steps().count()
        ))),
    }
}

fn rows<'a>(plan: &'a Value, key: &str) -> &'a [Value] {
    plan[key].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the plans of the chosen clusters that contain migrations.
fn generate(client: &Client, arguments: &Arguments) -> Result<Vec<Value>, Failure> {
    let clusters = all(client, "listClusters", "cluster", &[])?;
    let ids = match &arguments.cluster {
        Some(name) => vec![id_by_name(&clusters, "cluster", name)?],
        None => clusters.iter().map(|cluster| field(cluster, "id").to_owned()).collect(),
    };
    let mut plans = Vec::new();
    for id in ids {
        let answer = client
            .call("generateClusterDrsPlan", &[("id", &id), ("migrations", &arguments.max.to_string())])?;
        let plan = &answer["generateclusterdrsplanresponse"];
        plans.extend((!rows(plan, "migrations").is_empty()).then(|| plan.clone()));
    }
    Ok(plans)
}

fn print_plans(plans: &[Value]) {
    let mut steps = vec![["vm", "from", "to"].map(str::to_owned).to_vec()];
    let mut hosts = vec![["host", "load now", "load after"].map(str::to_owned).to_vec()];
    for plan in plans {
        let names = ["virtualmachinename", "sourcehostname", "destinationhostname"];
        steps.extend(
            rows(plan, "migrations")
                .iter()
                .map(|step| names.map(|name| field(step, name).to_owned()).to_vec()),
        );
        hosts.extend(rows(plan, "hosts").iter().map(|host| {
            vec![
                field(host, "name").to_owned(),
                format!("{}%", host["loadbefore"]),
                format!("{}%", host["loadafter"]),
            ]
        }));
    }
    say!("{}\n\n{}\n", aligned(&steps), aligned(&hosts));
}

/// Asks whether to run the plan. Without a terminal, the answer is no.
fn confirm() -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        say!("Nothing was moved. To run the plan, pass --yes.");
        return Ok(false);
    }
    let _ = write!(io::stderr(), "Run these migrations? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Failure::local)?;
    let is_confirmed = ["y", "yes"].contains(&&*answer.trim().to_lowercase());
    if !is_confirmed {
        say!("Nothing was moved.");
    }
    Ok(is_confirmed)
}

/// Runs exactly the migrations of `plan`, and returns the complete plan with their results.
fn execute(client: &Client, plan: &Value, shows_progress: bool) -> Result<Value, Failure> {
    let pairs = rows(plan, "migrations").iter().enumerate().flat_map(|(index, step)| {
        [("vm", "virtualmachineid"), ("host", "destinationhostid")]
            .map(|(name, source)| (format!("migrateto[{index}].{name}"), field(step, source)))
    });
    let pairs: Vec<_> = pairs.collect();
    let mut parameters = vec![("id", field(plan, "clusterid"))];
    parameters.extend(pairs.iter().map(|(name, value)| (name.as_str(), *value)));
    let (begun, mut shown) = (client.wait("executeClusterDrsPlan", &parameters)?, 0);
    poll(|| {
        let listed = client.call("listClusterDrsPlan", &[("id", field(&begun["drsPlan"], "id"))])?;
        let current = &listed["drsPlan"][0];
        let has_ended = |step: &&Value| step["jobstatus"] == "SUCCEEDED" || step["jobstatus"] == "FAILED";
        for step in
            rows(current, "migrations").iter().skip(shown).take_while(has_ended).filter(|_| shows_progress)
        {
            let outcome = match step["errortext"].as_str() {
                Some(error) => format!("not moved: {error}"),
                None => format!("on {}", field(step, "destinationhostname")),
            };
            say!("{}  {}", one_field(field(step, "virtualmachinename")), one_field(&outcome));
            shown += 1;
        }
        Ok((current["status"] == "COMPLETED").then(|| current.clone()))
    })
}
