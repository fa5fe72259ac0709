//! `corral snapshot`: snapshots of volumes, and their schedules.

use clap::{Subcommand, ValueEnum as _};
use corral_model::SnapshotId;
use serde_json::{Value, json};

use super::schedule::{self, Interval};
use super::size;
use super::volume::{self, find_volume};
use crate::client::Client;
use crate::failure::Failure;
use crate::image;
use crate::lookup::{all, field, find, find_machine};
use crate::output::print_table;
use crate::terminal::escape_value;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Takes a crash-consistent snapshot of a volume, also while its VM runs
    Create {
        /// The volume's name or ID, or a VM's name for its root volume
        volume: String,
        /// The snapshot's name (default: the volume's name and the time)
        name: Option<String>,
    },
    /// Lists snapshots
    Ls {
        /// Lists only the snapshots of this volume
        volume: Option<String>,
        /// Includes the snapshots of other accounts
        #[arg(long)]
        all: bool,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Replaces a volume's contents with a snapshot, which discards all later writes. The VM must be stopped
    Revert {
        /// The snapshot's name or ID
        snapshot: String,
    },
    /// Creates a data volume from a snapshot
    ToVolume {
        /// The snapshot's name or ID
        snapshot: String,
        /// The new volume's name
        name: String,
        /// Attaches the volume to this VM
        #[arg(long, value_name = "VM")]
        attach: Option<String>,
    },
    /// Creates an image from a snapshot, for use with `corral run`
    ToImage {
        /// The snapshot's name or ID
        snapshot: String,
        /// The new image's name
        name: String,
    },
    /// Permanently deletes a snapshot
    Rm {
        /// The snapshot's name or ID
        snapshot: String,
    },
    /// Takes snapshots of a volume regularly, and deletes the oldest ones
    Schedule {
        /// The volume's name or ID, or a VM's name for its root volume
        volume: String,
        /// How often to take a snapshot. A volume can have one schedule for each interval
        #[arg(ignore_case = true)]
        interval: Interval,
        /// The time of day, or the minute for an hourly schedule (default: 00:00)
        #[arg(long, value_name = "HH:MM")]
        at: Option<String>,
        /// The day of the week or of the month (default: sunday, or 1)
        #[arg(long, value_name = "DAY")]
        on: Option<String>,
        /// The number of snapshots to keep
        #[arg(long, value_name = "N", default_value_t = 7)]
        keep: u32,
        /// The time zone, such as Europe/Berlin
        #[arg(long, value_name = "ZONE", default_value = "UTC")]
        timezone: String,
    },
    /// Lists the snapshot schedules
    Schedules {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Removes a volume's schedules, and keeps their snapshots
    Unschedule {
        /// The volume's name or ID, or a VM's name for its root volume
        volume: String,
        /// Removes only the schedule with this interval
        #[arg(ignore_case = true)]
        interval: Option<Interval>,
    },
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create { volume, name } => create(client, &volume, name.as_deref())?,
        Command::Ls { volume, all: of_all, json } => list(client, volume.as_deref(), of_all, json)?,
        Command::Revert { snapshot } => {
            let reverted = client.wait("revertSnapshot", &[("id", &find_snapshot(client, &snapshot)?)])?;
            say!("{}  reverted to {snapshot}", escape_value(field(&reverted["snapshot"], "volumename")));
        }
        Command::ToVolume { snapshot, name, attach } => {
            volume::check_name_is_free(client, &name)?;
            let vm = attach.map(|vm| find_machine(client, &vm)).transpose()?;
            let snapshot = find_snapshot(client, &snapshot)?;
            volume::create(client, &[("name", &name), ("snapshotid", &snapshot)], vm.as_deref())?;
        }
        Command::ToImage { snapshot, name } => {
            image::add_from_snapshot(client, &name, &find_snapshot(client, &snapshot)?)?;
        }
        Command::Rm { snapshot } => {
            client.wait("deleteSnapshot", &[("id", &find_snapshot(client, &snapshot)?)])?;
            say!("{snapshot}  gone");
        }
        Command::Schedule { volume: name, interval, at, on, keep, timezone } => {
            let when = schedule::encode(interval, at.as_deref(), on.as_deref()).map_err(Failure::Refused)?;
            let volume = find_volume(client, &name)?;
            let parameters = [
                ("volumeid", field(&volume, "id")),
                ("intervaltype", interval.api_name()),
                ("schedule", &when),
                ("maxsnaps", &keep.to_string()),
                ("timezone", &timezone),
            ];
            client.call("createSnapshotPolicy", &parameters)?;
            say!("{name}  {} {timezone}, keeping {keep}", schedule::describe(Some(interval), &when));
        }
        Command::Schedules { json } => list_schedules(client, json)?,
        Command::Unschedule { volume, interval } => unschedule(client, &volume, interval)?,
    }
    Ok(())
}

fn create(client: &Client, volume: &str, name: Option<&str>) -> Result<(), Failure> {
    // The API accepts duplicate names, but the other commands could then select the snapshot only by ID.
    if let Some(name) = name
        && all(client, "listSnapshots", "snapshot", &[("name", name)])?.iter().any(|it| it["name"] == name)
    {
        return Err(Failure::Refused(format!("a snapshot named {name} already exists; choose another name")));
    }
    let volume = find_volume(client, volume)?;
    let mut parameters = vec![("volumeid", field(&volume, "id"))];
    parameters.extend(name.map(|name| ("name", name)));
    let snapshot = &client.wait("createSnapshot", &parameters)?["snapshot"];
    say!("{}  {}", escape_value(field(snapshot, "name")), size::show(&snapshot["virtualsize"]));
    Ok(())
}

fn list(client: &Client, volume: Option<&str>, of_all: bool, json: bool) -> Result<(), Failure> {
    let (volume, listall) = (volume.map(|name| find_volume(client, name)).transpose()?, of_all.to_string());
    let mut filters = vec![("listall", &*listall)];
    filters.extend(volume.as_ref().map(|volume| ("volumeid", field(volume, "id"))));
    let mut rows = all(client, "listSnapshots", "snapshot", &filters)?;
    for row in rows.iter_mut().filter(|_| !json) {
        row["size"] = size::show(&row["virtualsize"]).into();
    }
    let mut columns = vec!["name", "state", "size", "volumename", "created"];
    columns.extend(["account", "id"].into_iter().filter(|_| of_all));
    print_table(&rows, json, &columns);
    Ok(())
}

fn interval_of(policy: &Value) -> Option<Interval> {
    Interval::value_variants().get(usize::try_from(policy["intervaltype"].as_u64()?).ok()?).copied()
}

fn list_schedules(client: &Client, json: bool) -> Result<(), Failure> {
    let policies = all(client, "listSnapshotPolicies", "snapshotpolicy", &[])?;
    let volumes = volume::volumes(client, &[])?;
    let row = |policy: &Value| {
        let volume = volumes.iter().find(|volume| volume["id"] == policy["volumeid"]);
        json!({
            "volume": volume.map_or(&policy["volumeid"], |volume| &volume["name"]),
            "schedule": schedule::describe(interval_of(policy), field(policy, "schedule")),
            "timezone": policy["timezone"],
            "keep": policy["maxsnaps"],
        })
    };
    let rows = if json { policies } else { policies.iter().map(row).collect() };
    print_table(&rows, json, &["volume", "schedule", "timezone", "keep"]);
    Ok(())
}

fn unschedule(client: &Client, name: &str, interval: Option<Interval>) -> Result<(), Failure> {
    let volume = find_volume(client, name)?;
    let policies =
        all(client, "listSnapshotPolicies", "snapshotpolicy", &[("volumeid", field(&volume, "id"))])?;
    let chosen = policies.iter().filter(|policy| interval.is_none() || interval_of(policy) == interval);
    let ids: Vec<_> = chosen.map(|policy| field(policy, "id")).collect();
    if ids.is_empty() {
        return Err(Failure::Refused(format!(
            "{name} has no such schedule; see `corral snapshot schedules`"
        )));
    }
    client.call("deleteSnapshotPolicies", &[("ids", &ids.join(","))])?;
    say!("{name}  unscheduled");
    Ok(())
}

/// Returns the ID of a snapshot. A name matches only the caller's own snapshots.
fn find_snapshot(client: &Client, name: &str) -> Result<String, Failure> {
    let by_id = name.parse::<SnapshotId>().ok().map(|_| ("id", name));
    find(client, "listSnapshots", "snapshot", name, by_id.as_slice())
}
