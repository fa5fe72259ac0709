//! Tests of the zone, pods, clusters and the hosts in them.
//!
//! Test tags: slow, suite=clients

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::clients::play;
use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::{User, text};

#[test]
fn pods_and_clusters_group_hosts_and_decide_where_vms_start() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (zone, host) = (admin.zone(), admin.send("listHosts")["host"][0].clone());
    let (host_id, home, default_pod) = (id(&host), text(&host["clusterid"]), text(&host["podid"]));
    assert_eq!((&host["podname"], &host["clustername"]), (&json!("default"), &json!("default")));
    admin.refused(&format!("deleteCluster id={home}"), 431, "new hosts join it");
    admin.refused(&format!("deletePod id={default_pod}"), 431, "new hosts join it");

    cloud.line_ok("pod create rack");
    cloud.line_ok("cluster create fast --pod rack");
    assert_eq!(cloud.line_ok("host list"), cloud.line_ok("hosts"));
    assert!(cloud.line_err("cluster create default").contains("already exists"));
    assert!(cloud.line_err("pod rm rack").contains("still has the cluster fast"));
    let fast = admin.send("listClusters name=fast")["cluster"][0].clone();
    let (fast, rack) = (id(&fast), text(&fast["podid"]));
    admin.refused(&format!("createPod name=Rack zoneid={zone}"), 431, "rack already exists");
    admin.refused(&format!("updateCluster id={home} clustername=Fast"), 431, "fast already exists");
    let padded = admin.call("updateCluster", &[("id", home), ("clustername", " fast")]);
    assert!(padded.unwrap_err().1.contains("with a space"));
    for name in ["Fast", "fast"] {
        admin.send(&format!("updateCluster id={fast} clustername={name}"));
    }
    let vm = id(&admin.deploy(&[("name", "web"), ("startvm", "false")]));
    let job = admin.call("startVirtualMachine", &[("id", &vm), ("clusterid", &fast)]).unwrap();
    let failure = eventually("the job fails", || {
        let job = admin.call("queryAsyncJobResult", &[("jobid", text(&job["jobid"]))]).unwrap();
        job["jobresult"]["errortext"].as_str().map(str::to_owned)
    });
    assert!(failure.contains("1 host is outside the requested pod or cluster"), "{failure}");
    admin.refused(
        &format!("startVirtualMachine id={vm} clusterid={fast} podid={default_pod}"),
        431,
        "another pod",
    );

    cloud.line_ok(&format!("cluster assign fast {host_id}"));
    admin.send(&format!("startVirtualMachine id={vm} clusterid={fast} podid={rack}"));
    for list in [
        "listHosts",
        "listVirtualMachines",
        "listVolumes",
        "listStoragePools scope=HOST",
        "listCapacity type=0",
    ] {
        let counts = [("clusterid", &*fast), ("podid", rack), ("clusterid", home), ("podid", default_pod)]
            .map(|(filter, id)| admin.count(&format!("{list} {filter}={id}")));
        assert_eq!(counts, [1, 1, 0, 0], "{list}");
    }
    let clusters: Value = serde_json::from_str(&cloud.line_ok("cluster ls --json")).unwrap();
    assert_eq!([&clusters[0]["hosts"], &clusters[1]["hosts"]], [0, 1]);
    assert!(cloud.line_err("cluster rm fast").contains("still has the host"));

    for (kind, name) in [("pod", "rack"), ("cluster", "fast"), ("host", host_id.as_str())] {
        assert!(cloud.line_ok(&format!("{kind} disable {name}")).contains("Disabled"));
        assert!(cloud.line_err("run hello").contains("1 host is disabled"), "{kind}");
        assert_eq!(cloud.line_ok("hosts").contains(&format!("{kind} {name} is disabled")), kind != "host");
        // The VM's disk is on the host, so the VM may still start there.
        admin.send(&format!("stopVirtualMachine id={vm}"));
        admin.send(&format!("startVirtualMachine id={vm}"));
        cloud.line_ok(&format!("{kind} enable {name}"));
    }

    let result = admin.send(&format!("reconnectHost id={host_id}"));
    assert_eq!(result["host"]["state"], "Up");
    assert_eq!(admin.send(&format!("rebootVirtualMachine id={vm}"))["virtualmachine"]["state"], "Running");

    let user = admin.create_account("user");
    let deploy = admin.tiny_vm().map(|(name, id)| format!("{name}={id}")).join(" ");
    assert_eq!(["listPods", "listClusters", "listPhysicalNetworks"].map(|list| user.count(list)), [0; 3]);
    user.refused(&format!("deployVirtualMachine {deploy} clusterid={fast}"), 531, "root administrators");
    admin.send(&format!("updateZone id={zone} allocationstate=Disabled"));
    user.refused(&format!("deployVirtualMachine {deploy}"), 531, "is disabled");
    admin.deploy(&[("podid", rack)]);

    cloud.line_ok(&format!("cluster assign default {host_id}"));
    cloud.line_ok("cluster rm fast");
    cloud.line_ok("pod rm rack");
    cloud.line_ok("pod create rack");
    admin.send(&format!("updateCluster id={home} clustername=main"));
    cloud.line_ok("cluster create default");
    assert_eq!(admin.send("listHosts")["host"][0]["clustername"], "main");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn running_the_ansible_topology_playbook_a_second_time_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for (wanted, changes) in [("present", 6), ("present", 0), ("absent", 4), ("absent", 0)] {
        let output = play(&cloud, data.path(), "topology.yml", &format!("wanted={wanted}"));
        assert!(
            output.contains(&format!("changed={changes} ")) && output.contains("failed=0"),
            "{wanted}: {output}"
        );
    }
}
