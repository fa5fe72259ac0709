//! `corral pod` and `corral cluster`: groups of hosts.

use clap::Subcommand;
use corral_daemon::Failure;
use corral_responses::{Cluster, Host, HostLocation, Pod};
use zabra_cli::escape::one_field;

use crate::client::lookup::{pick, zone};
use crate::client::{Client, Listed, Named, Row};
use crate::output::{say, table};

#[derive(Debug, Subcommand)]
pub(crate) enum PodCommand {
    /// Creates a pod
    Create {
        /// The pod's name
        name: String,
    },
    #[command(flatten)]
    Common(CommonCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Creates a cluster
    Create {
        /// The cluster's name
        name: String,
        /// The pod that holds the cluster (default: the default pod)
        #[arg(long, value_name = "NAME")]
        pod: Option<String>,
    },
    /// Moves hosts into a cluster. Their VMs keep running
    Assign {
        /// The cluster's name or ID
        name: String,
        /// The names or IDs of the hosts
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
    },
    #[command(flatten)]
    Common(CommonCommand),
}

/// The subcommands of both pods and clusters.
#[derive(Debug, Subcommand)]
pub(crate) enum CommonCommand {
    /// Lists the groups and their number of hosts
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Stops placing new VMs on the group's hosts. VMs that run there stay
    Disable {
        /// The group's name or ID
        name: String,
    },
    /// Places new VMs on the group's hosts again
    Enable {
        /// The group's name or ID
        name: String,
    },
    /// Deletes an empty group
    Rm {
        /// The group's name or ID
        name: String,
    },
}

/// A pod or a cluster.
trait Group: Listed + Named {
    /// The word for the group in the names of API commands.
    const API_NAME: &str;

    /// Returns the allocation state, and the pod of a cluster.
    fn state_and_pod(&self) -> (&str, Option<&str>);

    fn id_in(location: &HostLocation) -> &str;

    fn members<'a>(&self, hosts: &'a [Row<Host>]) -> Vec<&'a str> {
        let is_member =
            |host: &&Row<Host>| host.location.as_ref().is_some_and(|at| Self::id_in(at) == self.id());
        hosts.iter().filter(is_member).map(|host| &*host.name).collect()
    }
}

impl Group for Pod {
    const API_NAME: &str = "Pod";

    fn state_and_pod(&self) -> (&str, Option<&str>) {
        (&self.allocationstate, None)
    }

    fn id_in(location: &HostLocation) -> &str {
        &location.podid
    }
}

impl Group for Cluster {
    const API_NAME: &str = "Cluster";

    fn state_and_pod(&self) -> (&str, Option<&str>) {
        (&self.allocationstate, Some(&self.podname))
    }

    fn id_in(location: &HostLocation) -> &str {
        &location.clusterid
    }
}

pub(crate) fn run_pod(client: &Client, command: PodCommand) -> Result<(), Failure> {
    match command {
        PodCommand::Create { name } => {
            client.call("createPod", &[("name", &name), ("zoneid", &zone(client)?)])?;
            say!("{name}  created");
            Ok(())
        }
        PodCommand::Common(command) => run_common::<Pod>(client, command),
    }
}

pub(crate) fn run_cluster(client: &Client, command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Create { name, pod } => {
            let pods = client.list::<Pod>(&[])?;
            // The default pod is listed first, whatever its name.
            let pod = pod.unwrap_or_else(|| pods.first().map_or("default", |pod| &pod.id).to_owned());
            let pod = &pick(pods, &pod)?.id;
            client
                .call("addCluster", &[("clustername", &name), ("podid", pod), ("zoneid", &zone(client)?)])?;
            say!("{name}  created");
        }
        ClusterCommand::Assign { name, hosts } => assign(client, &name, &hosts)?,
        ClusterCommand::Common(command) => run_common::<Cluster>(client, command)?,
    }
    Ok(())
}

fn assign(client: &Client, name: &str, hosts: &[String]) -> Result<(), Failure> {
    let ids = hosts.iter().map(|host| client.find_id::<Host>(host)).collect::<Result<Vec<_>, _>>()?;
    let Cluster { id, name, podid, zoneid, .. } = &*client.find::<Cluster>(name)?;
    for (host, host_id) in hosts.iter().zip(ids) {
        client
            .call("addHost", &[("url", &host_id), ("clusterid", id), ("podid", podid), ("zoneid", zoneid)])?;
        say!("{host}  in {name}");
    }
    Ok(())
}

fn run_common<T: Group>(client: &Client, command: CommonCommand) -> Result<(), Failure> {
    let set_state = |name: &str, state: &str| {
        let id = client.find_id::<T>(name)?;
        client.call(&format!("update{}", T::API_NAME), &[("id", &id), ("allocationstate", state)])?;
        say!("{name}  {state}");
        Ok(())
    };
    match command {
        CommonCommand::Ls { json } => {
            let (hosts, mut groups) = (client.list::<Host>(&[])?, client.list::<T>(&[])?);
            for group in &mut groups {
                let count = group.members(&hosts).len();
                group.add_field("hosts", count);
            }
            table!(groups, json, |it| {
                "name" => it.name(), "pod" if T::NOUN == Cluster::NOUN => it.state_and_pod().1,
                "allocationstate" => it.state_and_pod().0, "hosts" => it.members(&hosts).len(),
            });
            Ok(())
        }
        CommonCommand::Disable { name } => set_state(&name, "Disabled"),
        CommonCommand::Enable { name } => set_state(&name, "Enabled"),
        CommonCommand::Rm { name } => {
            client.call(&format!("delete{}", T::API_NAME), &[("id", &client.find_id::<T>(&name)?)])?;
            say!("{name}  gone");
            Ok(())
        }
    }
}

/// Prints the disabled pods and clusters that contain any of `hosts`.
pub(crate) fn print_disabled(client: &Client, hosts: &[Row<Host>]) -> Result<(), Failure> {
    fn print<T: Group>(client: &Client, hosts: &[Row<Host>]) -> Result<(), Failure> {
        for group in client.list::<T>(&[])? {
            let (name, members) = (one_field(group.name()), one_field(&group.members(hosts).join(", ")));
            if group.state_and_pod().0 == "Disabled" && !members.is_empty() {
                say!("{} {name} is disabled, so no new VMs are placed on {members}", T::NOUN);
            }
        }
        Ok(())
    }
    print::<Pod>(client, hosts)?;
    print::<Cluster>(client, hosts)
}

/// Enables or disables a host.
pub(crate) fn set_host_state(client: &Client, host: &str, state: &str) -> Result<(), Failure> {
    let id = client.find_id::<Host>(host)?;
    let updated: Host = client.call_for("updateHost", &[("id", &id), ("allocationstate", state)])?;
    say!("{}  {}", updated.name, updated.resourcestate);
    Ok(())
}
