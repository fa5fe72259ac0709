//! An ordinary account creates large resources, up to its quota of cluster state.
//!
//! In the first test, it deletes them in a random order, and the controller keeps working. By default, the account creates just enough to exceed the size of a transaction. `ZABRA_TEST_ROUNDS` multiplies the
//! numbers, and at 25 the account reaches its limits. `ZABRA_TEST_SEED` selects another order.
//!
//! Test tags: slow

use serde_json::Value;
use zabra_testkit::{eventually, rounds};

use crate::cloud::Cloud;
use crate::networks::{id, split};
use crate::user::{User, text};

/// The error codes of a quota and of a fixed limit.
const LIMIT_CODES: [u64; 2] = [535, 532];

/// Returns the command that gives resources as many and as long tags as possible, which take 50 KiB for each.
pub(crate) fn longest_tags(kind: &str, ids: &str) -> String {
    let tags: Vec<_> =
        (0..50).map(|it| format!("tags[{it}].key={it:0255} tags[{it}].value={it:0255}")).collect();
    format!(
        "createTags resourcetype={kind} resourceids={ids} {} customer={}",
        tags.join(" "),
        "c".repeat(255)
    )
}

/// An account, with the commands that delete its resources.
struct Tenant {
    user: User,
    deletions: Vec<String>,
}

impl Tenant {
    /// Runs a command and waits for its job. Fails with the error code and text.
    fn attempt(&self, line: &str) -> Result<Value, (u64, String)> {
        let (command, parameters) = line.split_once(' ').unwrap();
        let answer = self.user.call(command, &split(parameters))?;
        let Some(job) = answer["jobid"].as_str() else { return Ok(answer) };
        let ended = eventually(&format!("the job of {command} ends"), || {
            Some(self.user.call("queryAsyncJobResult", &[("jobid", job)]).unwrap())
                .filter(|it| it["jobstatus"] != 0)
        });
        let result = &ended["jobresult"];
        match result["errorcode"].as_u64() {
            Some(code) => Err((code, text(&result["errortext"]).into())),
            None => Ok(result.clone()),
        }
    }

    /// Creates resources until there are `count`, or a limit is reached. Returns their IDs.
    fn fill(
        &mut self,
        count: usize,
        (tag_type, delete): (&str, &str),
        create: impl Fn(usize) -> String,
    ) -> Vec<String> {
        let mut ids = Vec::new();
        for number in 0..count {
            let created = match self.attempt(&create(number)) {
                Ok(result) => id(result.as_object().unwrap().values().next().unwrap()),
                Err((code, _)) if number > 0 && LIMIT_CODES.contains(&code) => break,
                Err(error) => panic!("{tag_type} {number}: {error:?}"),
            };
            self.user.send(&longest_tags(tag_type, &created));
            self.deletions.push(format!("{delete} id={created}"));
            ids.push(created);
        }
        ids
    }
}

#[test]
fn controller_keeps_working_while_a_full_account_deletes_its_resources() {
    let seed = std::env::var("ZABRA_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    // The controller must also cope with an account that filled up before these limits applied.
    admin.send("updateConfiguration name=max.account.cluster.state value=-1");
    admin.send("updateConfiguration name=api.account.write.rate value=0");
    let mut ada = Tenant { user: admin.create_account("ada"), deletions: Vec::new() };
    let (zone, deploy) = (admin.zone(), ada.user.deploy_line());
    let offering = id(&admin
        .send("listNetworkOfferings name=DefaultIsolatedNetworkOfferingWithSourceNatService")["networkoffering"]
        [0]);

    let networks = ada.fill(rounds(1), ("Network", "deleteNetwork"), |it| {
        format!("createNetwork zoneid={zone} networkofferingid={offering} name=net{it}")
    });
    let network = &networks[0];
    let vms = ada.fill(rounds(2), ("UserVm", "destroyVirtualMachine expunge=true"), |it| {
        format!("{deploy} name=vm{it} networkids={network} startvm=false")
    });
    // A VM gets its disk at its first start.
    for vm in vms.iter().take(rounds(1)) {
        ada.user.send(&format!("startVirtualMachine id={vm}"));
        ada.user.send(&format!("stopVirtualMachine id={vm}"));
    }
    let root = |vm| id(&ada.user.send(&format!("listVolumes virtualmachineid={vm}"))["volume"][0]);
    let roots: Vec<_> = vms.iter().map(root).collect();
    ada.fill(rounds(1).min(roots.len()), ("SnapshotPolicy", "deleteSnapshotPolicies"), |it| {
        let volume = &roots[it];
        format!("createSnapshotPolicy volumeid={volume} intervaltype=monthly schedule=0:0:1 timezone=UTC maxsnaps=1")
    });
    let disks = admin.send("listDiskOfferings");
    let disk =
        id(disks["diskoffering"].as_array().unwrap().iter().find(|it| it["iscustomized"] == true).unwrap());
    ada.fill(rounds(1).min(roots.len()), ("Snapshot", "deleteSnapshot"), |it| {
        format!("createSnapshot volumeid={} name=snapshot{it}", roots[it])
    });
    // The root volumes of a full account have used up its quota.
    admin.send("updateConfiguration name=max.account.volumes value=40");
    ada.fill(rounds(1), ("Volume", "deleteVolume"), |it| {
        format!("createVolume zoneid={zone} diskofferingid={disk} size=1 name=volume{it}")
    });
    let (_, backup_offering) = admin.add_backup_offering(data.path());
    for vm in vms.iter().take(rounds(1)) {
        let backup = id(&ada.user.back_up(vm, &backup_offering));
        ada.deletions.push(format!("deleteBackup id={backup} forced=true"));
    }
    ada.fill(rounds(1), ("SecurityGroup", "deleteSecurityGroup"), |it| {
        format!("createSecurityGroup name=group{it}")
    });
    let addresses = ada.fill(rounds(2), ("PublicIpAddress", "disassociateIpAddress"), |_| {
        format!("associateIpAddress networkid={network}")
    });
    let balancers = ada.fill(rounds(22), ("LoadBalancer", "deleteLoadBalancerRule"), |it| {
        format!(
            "createLoadBalancerRule publicipid={} name=lb{it} algorithm=source publicport={} privateport=80 \
             openfirewall=false description={}",
            addresses[it % addresses.len()],
            1000 + it,
            "d".repeat(4096)
        )
    });
    for balancer in &balancers {
        ada.user.send(&format!("assignToLoadBalancerRule id={balancer} virtualmachineids={}", vms.join(",")));
    }

    let mut deletions = std::mem::take(&mut ada.deletions);
    fastrand::Rng::with_seed(seed).shuffle(&mut deletions);
    // An even seed starts with a VM, whose removal changes every load balancer.
    if seed.is_multiple_of(2) {
        let first = deletions.iter().position(|it| it.starts_with("destroyVirtualMachine")).unwrap();
        deletions.swap(0, first);
    }
    // A deletion is refused while its resource is in use, and after the resource has gone with another one.
    for _ in 0..2 {
        deletions.retain(|line| {
            let is_refused = ada.attempt(line).is_err();
            if line.starts_with("destroyVirtualMachine") {
                assert!(!is_refused, "seed {seed}: {line}");
                let neighbour = id(&admin.deploy(&[]));
                admin.send(&format!("destroyVirtualMachine id={neighbour} expunge=true"));
            }
            is_refused
        });
    }
    for list in [
        "listVirtualMachines",
        "listLoadBalancerRules",
        "listPublicIpAddresses",
        "listNetworks type=Isolated",
        "listVolumes",
        "listSnapshots",
        "listBackups",
        "listTags",
    ] {
        eventually(&format!("{list} is empty with seed {seed}"), || {
            (ada.user.count(list) == 0).then_some(())
        });
    }
    assert_eq!(admin.deploy(&[])["state"], "Running");
}

fn create_groups(user: &User, count: usize) -> Vec<String> {
    (0..count)
        .map(|it| id(&user.send(&format!("createSecurityGroup name=group{it}"))["securitygroup"]))
        .collect()
}

#[test]
fn account_above_its_quota_of_cluster_state_keeps_using_its_resources() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let ada = User::admin(&cloud).create_account("ada");
    let quota = || ada.send("listResourceLimits resourcetypename=cluster_state")["resourcelimit"][0].clone();
    assert_eq!(quota()["max"], 16);
    let vm = id(&ada.deploy(&[]));
    ada.send(&format!("updateVirtualMachine id={vm} deleteprotection=true"));
    let (network, groups) = (ada.create_network("name=net"), create_groups(&ada, 24));
    let address = ada.acquire(&network);
    let rule =
        id(&ada.send(&format!("createEgressFirewallRule networkid={network} protocol=all"))["firewallrule"]);

    ada.refused(&longest_tags("SecurityGroup", &groups.join(",")), 431, "tag fewer resources");
    cloud.line_ok("quota set cluster-state 1M --account ada");
    ada.send(&longest_tags("SecurityGroup", &groups[..12].join(",")));
    let more = longest_tags("SecurityGroup", &groups[12..].join(","));
    ada.refused(&more, 535, "the account ada would exceed its quota of cluster state");
    assert_eq!(quota()["corralused"], 1);

    cloud.line_ok("quota set cluster-state 0 --account ada");
    for growing in [
        "createSecurityGroup name=more".to_owned(),
        format!("createTags resourcetype=UserVm resourceids={vm} tags[0].a=b"),
        format!("createEgressFirewallRule networkid={network} protocol=tcp"),
        format!(
            "authorizeSecurityGroupEgress securitygroupid={} protocol=all cidrlist=10.0.0.0/8",
            groups[0]
        ),
    ] {
        ada.refused(&growing, 535, "the limit is 0 MiB");
    }
    assert_eq!(ada.count("listTags"), 600);
    for line in [
        format!("stopVirtualMachine id={vm}"),
        format!("startVirtualMachine id={vm}"),
        format!("rebootVirtualMachine id={vm}"),
        format!("updateVirtualMachine id={vm} deleteprotection=false"),
        format!("destroyVirtualMachine id={vm} expunge=true"),
        format!("deleteTags resourcetype=SecurityGroup resourceids={}", groups[0]),
        format!("deleteSecurityGroup id={}", groups[1]),
        format!("deleteEgressFirewallRule id={rule}"),
        format!("disassociateIpAddress id={address}"),
        format!("deleteNetwork id={network}"),
    ] {
        ada.send(&line);
    }
}

/// An ordinary account's long lists come from the replica of the state cache, and a root administrator's do not.
#[test]
fn long_list_is_complete_and_shows_the_latest_change() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    let groups = create_groups(&ada, 80).join(",");
    let tags: Vec<_> =
        (0..50).map(|it| format!("tags[{it}].key=Key{it} tags[{it}].value=v{}", it % 2)).collect();
    ada.send(&format!(
        "createTags resourcetype=SecurityGroup resourceids={groups} customer=Acme {}",
        tags.join(" ")
    ));
    let all = ada.send("listTags pagesize=-1");
    assert_eq!(all, admin.send("listTags account=ada pagesize=-1"));
    assert_eq!(all["tag"].as_array().unwrap().len(), 4000);
    let page = ada.send("listTags page=3 pagesize=2");
    assert!(
        page["count"] == 4000 && page["tag"].as_array().unwrap()[..] == all["tag"].as_array().unwrap()[4..6]
    );
    let one = format!("resourceid={}", groups[..36].to_uppercase());
    for (filter, count) in [
        ("key=key7", 80),
        ("value=V1 customer=acme", 2000),
        ("keyword=EY4", 880),
        ("customer=other", 0),
        ("resourcetype=UserVm", 0),
        (one.as_str(), 50),
    ] {
        assert_eq!(ada.count(&format!("listTags page=1 pagesize=1 {filter}")), count, "{filter}");
    }
    ada.send(&format!("deleteTags resourcetype=SecurityGroup resourceids={groups} tags[0].key=Key7"));
    assert_eq!(ada.count("listTags"), 3920);
}
