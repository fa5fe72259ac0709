//! `corral pod` and `corral cluster`: groups of hosts.

use clap::Subcommand;
use corral_daemon::Failure;
use serde_json::Value;
use zabra_cli::escape::one_field;

use crate::client::Client;
use crate::client::lookup::{all, field, find, id_by_name, zone};
use crate::output::{print_table, say};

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

/// The names that the API uses for one kind of group.
struct Kind {
    key: &'static str,
    list: &'static str,
    update: &'static str,
    delete: &'static str,
    /// The field of a host that holds the group's ID.
    host_field: &'static str,
    columns: &'static [&'static str],
}

const POD: Kind = Kind {
    key: "pod",
    list: "listPods",
    update: "updatePod",
    delete: "deletePod",
    host_field: "podid",
    columns: &["name", "allocationstate", "hosts"],
};

const CLUSTER: Kind = Kind {
    key: "cluster",
    list: "listClusters",
    update: "updateCluster",
    delete: "deleteCluster",
    host_field: "clusterid",
    columns: &["name", "podname", "allocationstate", "hosts"],
};

pub(crate) fn run_pod(client: &Client, command: PodCommand) -> Result<(), Failure> {
    match command {
        PodCommand::Create { name } => {
            client.call("createPod", &[("name", &name), ("zoneid", &zone(client)?)])?;
            say!("{name}  created");
            Ok(())
        }
        PodCommand::Common(command) => run_common(client, &POD, command),
    }
}

pub(crate) fn run_cluster(client: &Client, command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Create { name, pod } => {
            let pods = all(client, POD.list, POD.key, &[])?;
            // The default pod is listed first, whatever its name.
            let default = pods.first().map_or("default", |pod| field(pod, "id"));
            let pod = id_by_name(&pods, POD.key, pod.as_deref().unwrap_or(default))?;
            client
                .call("addCluster", &[("clustername", &name), ("podid", &pod), ("zoneid", &zone(client)?)])?;
            say!("{name}  created");
        }
        ClusterCommand::Assign { name, hosts } => assign(client, &name, &hosts)?,
        ClusterCommand::Common(command) => run_common(client, &CLUSTER, command)?,
    }
    Ok(())
}

fn assign(client: &Client, name: &str, hosts: &[String]) -> Result<(), Failure> {
    let known = all(client, "listHosts", "host", &[])?;
    let ids = hosts.iter().map(|host| id_by_name(&known, "host", host)).collect::<Result<Vec<_>, _>>()?;
    let id = find(client, CLUSTER.list, CLUSTER.key, name, &[])?;
    let cluster = &client.call(CLUSTER.list, &[("id", &id)])?[CLUSTER.key][0];
    let (pod, zone) = (field(cluster, "podid"), field(cluster, "zoneid"));
    for (host, host_id) in hosts.iter().zip(ids) {
        client.call("addHost", &[("url", &host_id), ("clusterid", &id), ("podid", pod), ("zoneid", zone)])?;
        say!("{host}  in {}", field(cluster, "name"));
    }
    Ok(())
}

fn run_common(client: &Client, kind: &Kind, command: CommonCommand) -> Result<(), Failure> {
    let set_state = |name: &str, state: &str| {
        let id = find(client, kind.list, kind.key, name, &[])?;
        client.call(kind.update, &[("id", &id), ("allocationstate", state)])?;
        say!("{name}  {state}");
        Ok(())
    };
    match command {
        CommonCommand::Ls { json } => {
            let hosts = all(client, "listHosts", "host", &[])?;
            let mut groups = all(client, kind.list, kind.key, &[])?;
            for group in &mut groups {
                let count = hosts.iter().filter(|host| host[kind.host_field] == group["id"]).count();
                group["hosts"] = Value::from(count);
            }
            print_table(&groups, json, kind.columns);
            Ok(())
        }
        CommonCommand::Disable { name } => set_state(&name, "Disabled"),
        CommonCommand::Enable { name } => set_state(&name, "Enabled"),
        CommonCommand::Rm { name } => {
            client.call(kind.delete, &[("id", &find(client, kind.list, kind.key, &name, &[])?)])?;
            say!("{name}  gone");
            Ok(())
        }
    }
}

/// Prints the disabled pods and clusters that contain any of `hosts`.
pub(crate) fn print_disabled(client: &Client, hosts: &[Value]) {
    for kind in [POD, CLUSTER] {
        // A server of an earlier release may lack the list.
        for group in all(client, kind.list, kind.key, &[]).unwrap_or_default() {
            let members = hosts.iter().filter(|host| host[kind.host_field] == group["id"]);
            let names = members.map(|host| field(host, "name")).collect::<Vec<_>>().join(", ");
            if group["allocationstate"] == "Disabled" && !names.is_empty() {
                let (name, names) = (one_field(field(&group, "name")), one_field(&names));
                say!("{} {name} is disabled, so no new VMs are placed on {names}", kind.key);
            }
        }
    }
}

/// Enables or disables a host.
pub(crate) fn set_host_state(client: &Client, host: &str, state: &str) -> Result<(), Failure> {
    let id = find(client, "listHosts", "host", host, &[])?;
    let updated = &client.call("updateHost", &[("id", &id), ("allocationstate", state)])?["host"];
    say!("{}  {}", field(updated, "name"), field(updated, "resourcestate"));
    Ok(())
}
