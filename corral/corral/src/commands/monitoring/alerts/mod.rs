//! `corral alerts`: lists and archives alerts.

mod webhook;

use clap::{Args, Subcommand};
use corral_daemon::Failure;
use serde_json::Value;
use zabra_cli::escape::one_field;

use crate::client::Client;
use crate::client::lookup::{all, field};
use crate::output::{print_table, say};

/// The number of characters of an alert's ID that are shown.
const SHORT_ID: usize = 8;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    /// Includes cleared and archived alerts
    #[arg(long)]
    all: bool,
    /// Prints JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Hides an alert from the list of current alerts
    Archive {
        /// The alert's ID, or its first characters
        alert: String,
    },
    /// Manages the webhooks that receive alerts
    #[command(subcommand)]
    Webhook(webhook::Command),
}

pub(crate) fn run(client: &Client, arguments: Arguments) -> Result<(), Failure> {
    match arguments.command {
        Some(Command::Archive { alert }) => archive(client, &alert),
        Some(Command::Webhook(command)) => webhook::run(client, command),
        None => list(client, arguments.all, arguments.json),
    }
}

fn short_id(alert: &Value) -> String {
    field(alert, "id").chars().take(SHORT_ID).collect()
}

fn list(client: &Client, with_history: bool, json: bool) -> Result<(), Failure> {
    let mut alerts = all(client, if with_history { "listAlertHistory" } else { "listAlerts" }, "alert", &[])?;
    if json {
        print_table(&alerts, true, &[]);
    } else if alerts.is_empty() {
        say!("There are no alerts.");
    } else if with_history {
        alerts.iter_mut().for_each(|alert| alert["id"] = short_id(alert).into());
        print_table(&alerts, false, &["id", "state", "kind", "sent", "cleared", "summary"]);
    } else {
        alerts.sort_by_key(|alert| alert["severity"] != "critical");
        for alert in &alerts {
            let [severity, kind, sent] = ["severity", "kind", "sent"].map(|name| field(alert, name));
            say!("{}  {severity}  {kind}  since {sent}", short_id(alert));
            for text in ["summary", "advice"].into_iter().filter_map(|name| alert[name].as_str()) {
                say!("  {}", one_field(text));
            }
        }
    }
    Ok(())
}

fn archive(client: &Client, prefix: &str) -> Result<(), Failure> {
    let mut alerts = all(client, "listAlerts", "alert", &[])?;
    alerts.retain(|alert| !prefix.is_empty() && field(alert, "id").starts_with(&prefix.to_ascii_lowercase()));
    let [alert] = &alerts[..] else {
        let count = if alerts.is_empty() { "no" } else { "more than one" };
        return Err(Failure::Refused(format!(
            "{count} current alert has an ID that begins with {prefix}; `corral alerts` lists the IDs"
        )));
    };
    client.call("archiveAlerts", &[("ids", field(alert, "id"))])?;
    say!("{}  archived", short_id(alert));
    Ok(())
}
