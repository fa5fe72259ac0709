//! `corral events`: lists the event log.

use clap::Args;
use corral_daemon::Failure;
use serde_json::Value;

use crate::client::Client;
use crate::client::lookup::{all, field, id_by_name};
use crate::output::{print_notice, print_table};

/// The API's largest page.
const PAGE_MAX: usize = 500;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Shows only the events of this resource: the name of a VM, which may be deleted, or any ID
    resource: Option<String>,
    /// Shows only this type of event, such as VM.STOP
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Shows only the events that this user caused. Corral itself is the user system
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Shows only this level
    #[arg(long, value_parser = ["info", "warn", "error"], ignore_case = true)]
    level: Option<String>,
    /// Shows only the events from this time on, in UTC, such as 2026-01-31 or '2026-01-31 12:00:00'
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// How many of the newest events to show
    #[arg(short = 'n', long, value_name = "N", default_value_t = 50)]
    count: usize,
    /// Shows the archived events instead
    #[arg(long)]
    archived: bool,
    /// Includes the events of other accounts
    #[arg(long)]
    all: bool,
    /// Prints JSON instead of a table
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let find = |name: &String| match uuid::Uuid::try_parse(name) {
        Ok(_) => Ok(name.clone()),
        Err(_) => find_vm(client, name, arguments),
    };
    let (resource, size) = (arguments.resource.as_ref().map(find).transpose()?, PAGE_MAX.to_string());
    let optional = [
        ("resourceid", resource.as_deref()),
        ("type", arguments.kind.as_deref()),
        ("level", arguments.level.as_deref()),
        ("startdate", arguments.since.as_deref()),
        ("archived", arguments.archived.then_some("true")),
        ("listall", arguments.all.then_some("true")),
        ("pagesize", Some(size.as_str())),
    ];
    let filters: Vec<_> = optional.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let (mut events, mut seen) = (Vec::<Value>::new(), std::collections::BTreeSet::new());
    for page in 1_u32.. {
        let page = page.to_string();
        let answer = client.call("listEvents", &[&filters[..], &[("page", page.as_str())]].concat())?;
        let rows = answer["event"].as_array().map_or(&[][..], Vec::as_slice);
        let is_wanted = |row: &&Value| arguments.user.as_ref().is_none_or(|user| row["username"] == **user);
        // New events move the rows of one page to the next.
        events
            .extend(rows.iter().filter(is_wanted).filter(|row| seen.insert(row["id"].to_string())).cloned());
        if rows.len() < PAGE_MAX || events.len() > arguments.count {
            break;
        }
    }
    if let Some(kind) = arguments.kind.as_deref().filter(|kind| events.is_empty() || kind.is_empty()) {
        require_known_type(client, kind)?;
    }
    if events.len() > arguments.count {
        print_notice(format_args!("showing only the newest {} events; use -n for more", arguments.count));
    }
    if events.is_empty() && !arguments.all && (arguments.user.is_some() || resource.is_some()) {
        print_notice(format_args!("your account has no such events; --all includes those of other accounts"));
    }
    events.truncate(arguments.count);
    events.reverse();
    print_table(&events, arguments.json, &["created", "level", "type", "username", "account", "description"]);
    Ok(())
}

/// Returns the ID of the caller's VM with this name, or else of the VM that had the name in the newest event.
fn find_vm(client: &Client, name: &str, arguments: &Arguments) -> Result<String, Failure> {
    let vms = all(client, "listVirtualMachines", "virtualmachine", &[])?;
    if !vms.iter().any(|vm| vm["name"] == name) {
        let mut filters = vec![("resourcetype", "VirtualMachine")];
        filters.extend(arguments.all.then_some(("listall", "true")));
        filters.extend(arguments.archived.then_some(("archived", "true")));
        let events = all(client, "listEvents", "event", &filters)?;
        if let Some(event) = events.iter().find(|event| event["resourcename"] == name) {
            return Ok(field(event, "resourceid").to_owned());
        }
    }
    id_by_name(&vms, "virtualmachine", name)
}

fn require_known_type(client: &Client, kind: &str) -> Result<(), Failure> {
    let listed = client.call("listEventTypes", &[])?;
    let mut types = listed["eventtype"].as_array().into_iter().flatten();
    if types.any(|row| field(row, "name").eq_ignore_ascii_case(kind)) {
        return Ok(());
    }
    Err(Failure::Refused(format!(
        "{kind:?} is not a type of event; `corral api listEventTypes` lists the types"
    )))
}
