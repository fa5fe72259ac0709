//! `corral volume`: data volumes and the root volumes of VMs.

use std::path::PathBuf;

use clap::Subcommand;
use corral_daemon::Failure;
use corral_model::VolumeId;
use serde_json::Value;
use zabra_cli::escape::one_field;

use super::image::Source;
use super::{download, pool};
use crate::client::Client;
use crate::client::lookup::{all, field, find, find_machine, id_by_name, zone};
use crate::output::{print_table, say};
use crate::size;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates an empty data volume
    Create {
        /// The volume's name
        #[arg(value_parser = parse_name)]
        name: String,
        /// The size, such as 20G. Omit it if the disk offering has a fixed size
        #[arg(value_parser = size::parse_volume_gib, required_unless_present = "offering")]
        size: Option<u64>,
        /// Attaches the volume to this VM
        #[arg(long, value_name = "VM")]
        attach: Option<String>,
        /// The disk offering, which selects the kind of storage (default: custom)
        #[arg(long, value_name = "NAME")]
        offering: Option<String>,
        /// The storage pool (default: chosen by the scheduler). Only for administrators
        #[arg(long, value_name = "NAME")]
        pool: Option<String>,
    },
    /// Lists volumes
    Ls {
        /// Includes the volumes of other accounts
        #[arg(long)]
        all: bool,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Attaches a data volume to a running or stopped VM
    Attach {
        /// The volume's name or ID
        volume: String,
        /// The VM's name or ID
        vm: String,
    },
    /// Detaches a data volume from its VM. Unmount it in the guest first
    Detach {
        /// The volume's name or ID
        volume: String,
    },
    /// Makes a volume larger
    #[command(alias = "resize")]
    Grow {
        /// The volume's name or ID, or a VM's name for its root volume
        volume: String,
        /// The new total size, such as 40G
        #[arg(value_parser = size::parse_volume_gib)]
        size: u64,
    },
    /// Moves a volume to other storage, also while its VM runs
    Move {
        /// The volume's name or ID, or a VM's name for its root volume
        volume: String,
        /// A storage pool, or a host for its local storage
        #[arg(value_name = "POOL-OR-HOST")]
        to: String,
    },
    /// Chooses a volume's disk after a restore from a backup, and deletes the volume's other disk. Only for
    /// administrators
    Adopt {
        /// The volume's name or ID, or a VM's name for its root volume
        volume: String,
        /// The disk's ID, as `corral why` prints it, or the name of its file or RBD image
        disk: String,
        /// The storage pool or host that has the disk (default: the one that `corral why` names, or else the volume's)
        #[arg(long, value_name = "POOL-OR-HOST")]
        on: Option<String>,
    },
    /// Creates a data volume from a disk image: qcow2 or raw, optionally compressed
    Upload {
        /// The volume's name
        #[arg(value_parser = parse_name)]
        name: String,
        /// The image's URL, or a file on the host that serves the API
        #[arg(value_name = "FILE-OR-URL")]
        source: String,
        /// The file's expected digest, as for `corral image add`
        #[arg(long, value_name = "DIGEST")]
        checksum: Option<String>,
    },
    /// Saves a volume as a qcow2 file. The volume must be detached, or its VM stopped
    Download {
        /// The volume's name or ID, or a VM's name for its root volume
        volume: String,
        /// The file to create
        file: PathBuf,
    },
    /// Destroys a detached data volume. It keeps its data and can be recovered, unless you pass --expunge
    Rm {
        /// The volume's name or ID
        volume: String,
        /// Deletes the data permanently and frees its space
        #[arg(long)]
        expunge: bool,
    },
    /// Makes a destroyed volume usable again
    Recover {
        /// The volume's name or ID
        volume: String,
    },
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create { name, size, attach, offering, pool } => {
            check_name_is_free(client, &name)?;
            let vm = attach.map(|vm| find_machine(client, &vm)).transpose()?;
            let pool = pool.map(|pool| pool::find_pool(client, &pool)).transpose()?;
            let offering = match offering {
                Some(name) => find(client, "listDiskOfferings", "diskoffering", &name, &[])?,
                None => custom_offering(client)?,
            };
            let size = size.map(|gib| gib.to_string());
            let mut parameters = vec![("name", &*name), ("diskofferingid", &offering)];
            parameters.extend(size.as_deref().map(|size| ("size", size)));
            parameters.extend(pool.as_deref().map(|pool| ("storageid", pool)));
            create(client, &parameters, vm.as_deref())?;
        }
        Command::Ls { all: of_all, json } => list(client, of_all, json)?,
        Command::Attach { volume, vm } => {
            let (volume, vm) = (find_volume(client, &volume)?, find_machine(client, &vm)?);
            print(&client.wait("attachVolume", &[("id", field(&volume, "id")), ("virtualmachineid", &vm)])?);
        }
        Command::Detach { volume } => {
            print(&client.wait("detachVolume", &[("id", field(&find_volume(client, &volume)?, "id"))])?);
        }
        Command::Grow { volume, size } => grow(client, &find_volume(client, &volume)?, size)?,
        Command::Move { volume, to } => {
            let (volume, to) = (find_volume(client, &volume)?, pool::find_location(client, &to)?);
            let parameters =
                [("volumeid", field(&volume, "id")), ("storageid", &to), ("livemigrate", "true")];
            let moved = &client.wait("migrateVolume", &parameters)?["volume"];
            say!("{}  on {}", one_field(field(moved, "name")), one_field(field(moved, "storage")));
        }
        Command::Adopt { volume, disk, on } => {
            let volume = find_volume(client, &volume)?;
            let on = on.map(|on| pool::find_location(client, &on)).transpose()?;
            let mut parameters = vec![("id", field(&volume, "id")), ("diskid", disk_id(&disk))];
            parameters.extend(on.as_deref().map(|on| ("storageid", on)));
            let adopted = &client.wait("adoptVolumeDisk", &parameters)?["volume"];
            let [name, disk, storage] = ["name", "path", "storage"].map(|it| one_field(field(adopted, it)));
            say!("{name}  disk {disk}  on {storage}");
        }
        Command::Upload { name, source, checksum } => {
            check_name_is_free(client, &name)?;
            let (source, zone) = (Source::new(&source, checksum.as_deref())?, zone(client)?);
            let mut parameters = vec![("name", &*name), ("zoneid", &zone)];
            parameters.extend(source.parameters());
            print(&finish_creation(client, &client.call("uploadVolume", &parameters)?)?);
        }
        Command::Download { volume, file } => {
            let (volume, zone) = (find_volume(client, &volume)?, zone(client)?);
            let parameters = [("id", field(&volume, "id")), ("mode", "HTTP_DOWNLOAD"), ("zoneid", &zone)];
            let bytes = download::save(client, &file, || {
                Ok(field(&client.wait("extractVolume", &parameters)?["volume"], "url").to_owned())
            })?;
            say!("{}  {}  qcow2", file.display(), size::show(&bytes.into()));
        }
        Command::Rm { volume: name, expunge } => {
            let volume = find_volume(client, &name)?;
            client
                .wait("destroyVolume", &[("id", field(&volume, "id")), ("expunge", &expunge.to_string())])?;
            if expunge {
                say!("{name}  gone");
            } else {
                say!(
                    "{name}  destroyed; `corral volume recover` brings it back, and --expunge frees its space"
                );
            }
        }
        Command::Recover { volume } => {
            print(&client.call("recoverVolume", &[("id", field(&find_volume(client, &volume)?, "id"))])?);
        }
    }
    Ok(())
}

/// Refuses a name that would be invisible in lists.
pub(super) fn parse_name(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || name.trim() != name {
        return Err("a name must not be empty, or begin or end with a space");
    }
    Ok(name.into())
}

/// Calls `createVolume`, and attaches the new volume to `vm`.
pub(super) fn create(client: &Client, parameters: &[(&str, &str)], vm: Option<&str>) -> Result<(), Failure> {
    let zone = zone(client)?;
    let mut parameters = parameters.to_vec();
    parameters.push(("zoneid", &zone));
    parameters.extend(vm.map(|vm| ("virtualmachineid", vm)));
    print(&finish_creation(client, &client.call("createVolume", &parameters)?)?);
    Ok(())
}

/// Waits for the job that creates a volume. Deletes the volume if the job fails, so that the same command
/// can be run again.
fn finish_creation(client: &Client, started: &Value) -> Result<Value, Failure> {
    client.result(started).inspect_err(|failure| {
        if let (Failure::Refused(_), Some(id)) = (failure, started["id"].as_str()) {
            let _ = client.wait("destroyVolume", &[("id", id), ("expunge", "true")]);
        }
    })
}

/// The API accepts duplicate names, but the other commands could then select the volume only by ID.
pub(super) fn check_name_is_free(client: &Client, name: &str) -> Result<(), Failure> {
    match volumes(client, &[])?.iter().find(|volume| volume["name"] == name || is_root_of(volume, name)) {
        Some(volume) if volume["name"] != name => Err(Failure::Refused(format!(
            "a VM is named {name}, and that name stands for its root volume; choose another name"
        ))),
        Some(volume) if volume["state"] == "UploadOp" => Err(Failure::Refused(format!(
            "an upload to the volume {name} is still running, even if its command was interrupted; \
             `corral volume ls` shows when it is ready"
        ))),
        Some(volume) if volume["state"] == "Destroy" => Err(Failure::Refused(format!(
            "a destroyed volume is named {name}; choose another name, or run `corral volume rm {name} --expunge`"
        ))),
        Some(_) => {
            Err(Failure::Refused(format!("a volume named {name} already exists; choose another name")))
        }
        None => Ok(()),
    }
}

/// Returns the ID of a disk offering that allows any size and any shared storage.
fn custom_offering(client: &Client) -> Result<String, Failure> {
    let offerings = all(client, "listDiskOfferings", "diskoffering", &[])?;
    let advice = if offerings.is_empty() {
        "this cloud has no disk offerings; if it was upgraded, enable volumes with `corral set storage.volumes true`"
    } else {
        "this cloud has no disk offering for any size; choose one with --offering (`corral api listDiskOfferings`)"
    };
    custom_like(&offerings, &serde_json::json!({"storagetype": "shared"}))
        .ok_or_else(|| Failure::Refused(advice.into()))
}

/// Returns the ID of a custom-size disk offering that selects the same storage as `offering`.
fn custom_like(offerings: &[Value], offering: &Value) -> Option<String> {
    let storage =
        |it: &Value| (it["storagetype"].clone(), it["tags"].as_str().unwrap_or_default().to_owned());
    let found = offerings.iter().find(|it| it["iscustomized"] == true && storage(it) == storage(offering));
    found.map(|it| field(it, "id").to_owned())
}

fn grow(client: &Client, volume: &Value, gib: u64) -> Result<(), Failure> {
    // A volume with a fixed-size offering can take another size only together with a custom-size offering.
    let offerings = all(client, "listDiskOfferings", "diskoffering", &[])?;
    let current = offerings.iter().find(|offering| offering["id"] == volume["diskofferingid"]);
    let custom = current.filter(|it| it["iscustomized"] != true).and_then(|it| custom_like(&offerings, it));
    let size = gib.to_string();
    let mut parameters = vec![("id", field(volume, "id")), ("size", &size)];
    parameters.extend(custom.as_deref().map(|custom| ("diskofferingid", custom)));
    print(&client.wait("resizeVolume", &parameters)?);
    Ok(())
}

/// Lists volumes, including destroyed ones.
pub(super) fn volumes(client: &Client, filters: &[(&str, &str)]) -> Result<Vec<Value>, Failure> {
    all(client, "listVolumes", "volume", filters)
}

fn list(client: &Client, of_all: bool, json: bool) -> Result<(), Failure> {
    let mut rows = volumes(client, &[("listall", &of_all.to_string())])?;
    for row in rows.iter_mut().filter(|_| !json) {
        row["size"] = size::show_unless_zero(&row["size"]).into();
        match field(row, "state") {
            "UploadOp" => row["state"] = "Uploading".into(),
            "Destroy" => row["state"] = "Destroyed".into(),
            _ => {}
        }
    }
    let mut columns = vec!["name", "state", "size", "vmname"];
    columns.extend(rows.iter().any(|row| row["storage"].is_string()).then_some("storage"));
    columns.extend(["account", "id"].into_iter().filter(|_| of_all));
    print_table(&rows, json, &columns);
    Ok(())
}

/// Prints the volume in a command's result.
pub(super) fn print(result: &Value) {
    let volume = &result["volume"];
    let vm = volume["vmname"].as_str().map_or("not attached".into(), |vm| format!("attached to {vm}"));
    let name = one_field(field(volume, "name"));
    say!("{name}  {}  {vm}", size::show(&volume["size"]));
}

fn is_root_of(volume: &Value, vm: &str) -> bool {
    volume["type"] == "ROOT" && volume["vmname"] == vm
}

/// Finds a volume by name or ID. The name of a VM selects its root volume. Names match only the caller's own
/// volumes.
pub(super) fn find_volume(client: &Client, name: &str) -> Result<Value, Failure> {
    let by_id = name.parse::<VolumeId>().ok().map(|_| ("id", name));
    let rows = volumes(client, by_id.as_slice())?;
    let meant: Vec<_> = rows.iter().filter(|row| row["name"] == name || is_root_of(row, name)).collect();
    let id = match meant[..] {
        [] => id_by_name(&rows, "volume", name)?,
        [only] => field(only, "id").to_owned(),
        _ => {
            let line = |row: &&Value| {
                let kind = if is_root_of(row, name) { "the root volume of the VM" } else { "the volume" };
                format!("\n  {}  {kind} {name}, created {}", field(row, "id"), field(row, "created"))
            };
            let lines: String = meant.iter().map(line).collect();
            return Err(Failure::Refused(format!(
                "the name {name} is ambiguous; use one of these IDs:{lines}"
            )));
        }
    };
    Ok(rows.into_iter().find(|row| row["id"] == id).unwrap_or_default())
}

/// Returns the ID in the path of a disk's file or RBD image, or else `text` itself.
fn disk_id(text: &str) -> &str {
    let name = text.rsplit('/').next().unwrap_or(text);
    let mut candidates =
        (0..name.len()).filter_map(|start| name.get(start..start + uuid::fmt::Hyphenated::LENGTH));
    candidates.find(|id| uuid::Uuid::try_parse(id).is_ok()).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_can_be_named_by_its_file_or_image() {
        let (id, other) = ("0a1b2c3d-0000-4000-8000-00000000abcd", uuid::Uuid::nil());
        for text in [id.to_owned(), format!("/srv/{other}/{id}.qcow2"), format!("rbd/corral-{id}")] {
            assert_eq!(disk_id(&text), id);
        }
        assert_eq!(disk_id("wébserver"), "wébserver");
    }
}
