//! `corral size` and `corral disk-offering`: the offerings for VMs and for data volumes.

use clap::{Args, Subcommand};
use corral_daemon::Failure;
use corral_responses::{DiskOffering, DiskRates, ServiceOffering};

use crate::client::{Client, given};
use crate::input::parse_name;
use crate::output::{is_terminal, say, table};
use crate::size;

#[derive(Debug, Subcommand)]
pub(crate) enum SizeCommand {
    /// Adds a size, for use with `corral run --size`. Only for root administrators
    #[command(alias = "create")]
    Add(NewSize),
    /// Lists sizes
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Removes a size. VMs that use it keep their CPUs and memory
    Rm {
        /// The size's name or ID
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NewSize {
    /// The number of virtual CPUs
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    cpus: u32,
    /// The memory, such as 512M or 4G
    #[arg(long, value_name = "SIZE", value_parser = size::parse_memory_mib)]
    memory: u32,
    /// The size of the root volume, such as 40G (default: the size of the image)
    #[arg(long, value_name = "SIZE", value_parser = size::parse_volume_gib)]
    disk: Option<u64>,
    /// The speed that each CPU reserves on its host
    #[arg(long, value_name = "MHZ", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    mhz: u32,
    /// The rate of each NIC in Mbit/s (default: the setting vm.network.throttling.rate)
    #[arg(long, value_name = "MBITS", value_parser = clap::value_parser!(u32).range(1..))]
    network_rate: Option<u32>,
    /// Leaves the VMs stopped after a crash or the loss of their host
    #[arg(long)]
    no_ha: bool,
    /// Comma-separated tags that a VM's host must have
    #[arg(long, value_name = "TAGS", value_parser = parse_name)]
    host_tags: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// Adds a disk offering, for use with `corral volume create --offering`. Only for root administrators
    #[command(alias = "create")]
    Add {
        #[command(flatten)]
        common: Common,
        /// The fixed size of the volumes, such as 20G (default: users choose the size)
        #[arg(long, value_name = "SIZE", value_parser = size::parse_volume_gib)]
        size: Option<u64>,
        /// Lets storage hosts cache writes until the guest flushes. Writes are faster, but a crash or reboot of the
        /// storage host restarts the VMs
        #[arg(long, conflicts_with = "local")]
        write_back: bool,
    },
    /// Lists disk offerings
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Removes a disk offering. Volumes that use it keep their size
    Rm {
        /// The offering's name or ID
        name: String,
    },
}

// The options of both kinds of offering.
#[derive(Debug, Args)]
pub(crate) struct Common {
    /// The offering's name
    #[arg(value_parser = parse_name)]
    name: String,
    /// Comma-separated tags that a volume's storage pool must have
    #[arg(long, value_name = "TAGS", value_parser = parse_name)]
    storage_tags: Option<String>,
    /// Puts the volumes on the local storage of the VM's host, instead of in a pool
    #[arg(long)]
    local: bool,
    /// The read operations, and the write operations, that each volume may do per second (default: the cloud's setting)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    disk_iops: Option<u32>,
    /// The MB that each volume may read, and write, per second (default: the cloud's setting)
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    disk_rate: Option<u32>,
    /// A description, which the web console and other clients show
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

impl Common {
    fn create(&self, client: &Client, command: &str, own: &[(&str, Option<&str>)]) -> Result<(), Failure> {
        let iops = self.disk_iops.map(|count| count.to_string());
        let bytes = self.disk_rate.map(|mb| (u64::from(mb) * 1_000_000).to_string());
        let common = [
            ("bytesreadrate", bytes.as_deref()),
            ("byteswriterate", bytes.as_deref()),
            ("iopsreadrate", iops.as_deref()),
            ("iopswriterate", iops.as_deref()),
            ("name", Some(&*self.name)),
            ("displaytext", self.description.as_deref()),
            ("tags", self.storage_tags.as_deref()),
            ("storagetype", self.local.then_some("local")),
        ];
        client.call(command, &given(&[&common, own].concat()))?;
        say!("{}  added", self.name);
        Ok(())
    }
}

/// Returns whether a table gets a column for disk limits. A piped table keeps the columns of earlier releases.
fn shows_rates<'a>(mut rates: impl Iterator<Item = &'a DiskRates>) -> bool {
    is_terminal() && rates.any(|it| size::show_rates(it).is_some())
}

/// Formats a size in GiB. The API reports 0 for a size that the offering leaves open.
fn fixed_size(gib: u64) -> String {
    size::show_unless_zero(gib.saturating_mul(1 << 30))
}

pub(crate) fn run_size(client: &Client, command: SizeCommand) -> Result<(), Failure> {
    match command {
        SizeCommand::Add(NewSize { cpus, memory, disk, mhz, network_rate, no_ha, host_tags, common }) => {
            let [cpus, memory, mhz] = [cpus, memory, mhz].map(|number| number.to_string());
            let (disk, has_ha) = (disk.map(|gib| gib.to_string()), (!no_ha).to_string());
            let network_rate = network_rate.map(|rate| rate.to_string());
            let parameters = [
                ("networkrate", network_rate.as_deref()),
                ("cpunumber", Some(&*cpus)),
                ("cpuspeed", Some(&*mhz)),
                ("memory", Some(&*memory)),
                ("offerha", Some(&*has_ha)),
                ("rootdisksize", disk.as_deref()),
                ("hosttags", host_tags.as_deref()),
            ];
            common.create(client, "createServiceOffering", &parameters)?;
        }
        SizeCommand::Ls { json } => {
            let sizes = client.list::<ServiceOffering>(&[])?;
            let has_rates = sizes.iter().any(|it| it.networkrate.is_some());
            let has_disk_rates = shows_rates(sizes.iter().map(|it| &it.disk_rates));
            table!(sizes, json, |it| {
                "name" => it.name, "cpus" => it.cpunumber, "memory" => size::show(u64::from(it.memory) << 20),
                "disk" => fixed_size(it.rootdisksize), "ha" => it.offerha, "storage" => it.storagetype,
                "hosttags" => it.hosttags, "storagetags" => it.storagetags,
                "networkrate" if has_rates => it.networkrate.map(|rate| format!("{rate} Mbit/s")),
                "disk limits" if has_disk_rates => size::show_rates(&it.disk_rates),
            });
        }
        SizeCommand::Rm { name } => {
            client.call("deleteServiceOffering", &[("id", &client.find_id::<ServiceOffering>(&name)?)])?;
            say!("{name}  gone");
        }
    }
    Ok(())
}

pub(crate) fn run_disk(client: &Client, command: DiskCommand) -> Result<(), Failure> {
    match command {
        DiskCommand::Add { common, size, write_back } => {
            let gib = size.map(|gib| gib.to_string());
            let parameters = [
                ("disksize", gib.as_deref()),
                ("customized", gib.is_none().then_some("true")),
                ("cachemode", write_back.then_some("writeback")),
            ];
            common.create(client, "createDiskOffering", &parameters)?;
        }
        DiskCommand::Ls { json } => {
            let offerings = client.list::<DiskOffering>(&[])?;
            let has_rates = shows_rates(offerings.iter().map(|it| &it.disk_rates));
            let has_write_back = is_terminal() && offerings.iter().any(|it| it.corralwriteback.is_some());
            table!(offerings, json, |it| {
                "name" => it.name, "size" => if it.iscustomized { "any".into() } else { fixed_size(it.disksize) },
                "storage" => it.storagetype, "storagetags" => it.tags,
                "cache" if has_write_back => it.corralwriteback.map(|_| "write-back".to_owned()),
                "disk limits" if has_rates => size::show_rates(&it.disk_rates),
            });
        }
        DiskCommand::Rm { name } => {
            client.call("deleteDiskOffering", &[("id", &client.find_id::<DiskOffering>(&name)?)])?;
            say!("{name}  gone");
        }
    }
    Ok(())
}
