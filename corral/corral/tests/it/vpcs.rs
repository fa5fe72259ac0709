//! Tests of VPCs, tiers and ACLs through the API.
//!
//! Test tags: slow

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::{User, text};

const TIER_OFFERING: &str = "00000000-0000-4000-8000-000000000103";

impl User {
    pub(crate) fn create_vpc(&self, parameters: &str) -> String {
        let (zone, offering) =
            (self.zone(), id(&self.send("listVPCOfferings isdefault=true")["vpcoffering"][0]));
        id(&self.send(&format!("createVPC zoneid={zone} vpcofferingid={offering} {parameters}"))["vpc"])
    }

    fn tier_creation(&self, vpc: &str) -> String {
        format!("createNetwork zoneid={} networkofferingid={TIER_OFFERING} vpcid={vpc}", self.zone())
    }

    pub(crate) fn create_tier(&self, vpc: &str, parameters: &str) -> String {
        id(&self.send(&format!("{} {parameters}", self.tier_creation(vpc)))["network"])
    }

    pub(crate) fn create_acl(&self, vpc: &str, name: &str) -> String {
        id(&self.send(&format!("createNetworkACLList vpcid={vpc} name={name}"))["networkacllist"])
    }

    /// Asserts that a list command returns rows whose `fields` have the `expected` values.
    #[track_caller]
    fn lists(&self, line: &str, fields: &[&str], expected: &Value) {
        let answer = self.send(line);
        let rows = answer.as_object().unwrap().values().filter_map(Value::as_array).flatten();
        let found: Value =
            rows.map(|row| fields.iter().map(|&field| row[field].clone()).collect::<Value>()).collect();
        assert_eq!(&found, expected, "{line}");
    }
}

fn start() -> (Cloud, User, tempfile::TempDir) {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    (cloud, admin, data)
}

#[test]
fn vpc_is_created_used_and_deleted() {
    let (_cloud, admin, _data) = start();
    let vpc = admin.create_vpc("name=shop cidr=10.30.0.0/16 networkdomain=shop.test");
    let acl = admin.create_acl(&vpc, "web");
    let web = admin.create_tier(&vpc, &format!("name=web aclid={acl}"));
    let db = admin.create_tier(&vpc, "name=db gateway=10.30.9.1 netmask=255.255.255.128");
    admin.lists(
        &format!("listNetworks vpcid={vpc}"),
        &["name", "cidr", "aclname", "networkdomain"],
        &json!([["web", "10.30.0.0/24", "web", "shop.test"], ["db", "10.30.9.0/25", null, "shop.test"]]),
    );
    admin.lists("listNetworks forvpc=false", &["name"], &json!([["guests"]]));
    admin.lists(&format!("listRouters networkid={db}"), &["vpcid", "state"], &json!([[vpc, "Running"]]));
    assert_eq!(admin.send("listVPCs")["vpc"][0]["network"][1]["id"], db);

    // The VM is in both tiers, so only networkid says which of its NICs a rule means.
    let vm = id(&admin.deploy(&[("networkids", &format!("{web},{db}"))]));
    admin.lists(&format!("listVirtualMachines vpcid={vpc}"), &["id"], &json!([[vm]]));
    let [address, mapped] =
        [(); 2].map(|()| id(&admin.send(&format!("associateIpAddress vpcid={vpc}"))["ipaddress"]));
    let forward =
        format!("createPortForwardingRule ipaddressid={address} virtualmachineid={vm} protocol=tcp");
    admin.send(&format!("{forward} publicport=1 privateport=1"));
    admin.send(&format!("{forward} publicport=2 privateport=2 networkid={db}"));
    admin.lists(
        "listPortForwardingRules",
        &["networkid", "vmguestip"],
        &json!([[web, "10.30.0.2"], [db, "10.30.9.2"]]),
    );
    admin.send(&format!("enableStaticNat ipaddressid={mapped} virtualmachineid={vm} networkid={db}"));
    let fields = ["vpcid", "associatednetworkid", "vmipaddress"];
    admin.lists(&format!("listPublicIpAddresses id={mapped}"), &fields, &json!([[vpc, db, "10.30.9.2"]]));
    admin.lists(
        &format!("listPublicIpAddresses vpcid={vpc} issourcenat=true"),
        &fields,
        &json!([[vpc, null, null]]),
    );
    let balance = format!(
        "createLoadBalancerRule publicipid={address} name=a algorithm=source publicport=80 privateport=80"
    );
    admin.refused(&balance, 431, "with networkid");
    let balancer = id(&admin.send(&format!("{balance} networkid={db}"))["loadbalancer"]);
    admin.send(&format!("assignToLoadBalancerRule id={balancer} virtualmachineids={vm}"));
    admin.lists(&format!("listLoadBalancerRuleInstances id={balancer}"), &["corralstate"], &json!([["up"]]));
    assert_eq!(admin.count("listFirewallRules"), 0);

    admin.send(&format!("createTags resourcetype=Vpc resourceids={vpc} tags[0].a=b"));
    admin.lists("listTags", &["resourcetype", "resourceid"], &json!([["Vpc", vpc]]));
    assert_eq!(admin.send(&format!("updateVPC id={vpc} name=store"))["vpc"]["name"], "store");
    admin.send(&format!("restartVPC id={vpc} cleanup=true"));
    admin.refused(&format!("deleteVPC id={vpc}"), 536, "still has the tier");
    admin.refused(&format!("deleteNetworkACLList id={acl}"), 536, "the tier web uses");
    admin.send(&format!("destroyVirtualMachine id={vm} expunge=true"));
    admin.send(&format!("deleteNetwork id={db}"));
    eventually("the balancer of the deleted tier to go", || {
        (admin.count("listLoadBalancerRules") == 0).then_some(())
    });
    let again = admin.create_tier(&vpc, "name=db gateway=10.30.9.1 netmask=255.255.255.0");
    for line in [
        format!("deleteNetwork id={again}"),
        format!("deleteNetwork id={web}"),
        format!("deleteNetworkACLList id={acl}"),
        format!("deleteVPC id={vpc}"),
    ] {
        admin.send(&line);
    }
    assert_eq!(["listVPCs", "listPublicIpAddresses"].map(|it| admin.count(it)), [0, 0]);
    assert_eq!(admin.count(&format!("listEvents resourcetype=Vpc resourceid={vpc} type=VPC.DELETE")), 1);
}

#[test]
fn acl_rules_are_ordered_by_number_and_updated_in_part() {
    let (_cloud, admin, _data) = start();
    let vpc = admin.create_vpc("name=shop cidr=10.30.0.0/16");
    let (acl, tier) = (admin.create_acl(&vpc, "web"), admin.create_tier(&vpc, "name=web"));
    let add = |line: &str| id(&admin.send(&format!("createNetworkACL aclid={acl} {line}"))["networkacl"]);
    let first = add("protocol=tcp startport=80 endport=90 number=7 cidrlist=192.0.2.7/24");
    add("protocol=47 action=deny traffictype=egress");
    let ping = add("protocol=icmp icmptype=8 icmpcode=0 number=2");
    admin.refused(&format!("createNetworkACL aclid={acl} protocol=all number=7"), 431, "already has a rule");
    admin.refused(&format!("updateNetworkACLItem id={ping} number=7"), 431, "already has a rule");
    admin.refused(&format!("createNetworkACL aclid={acl} protocol=all action=drop"), 431, "Allow or Deny");
    admin.send(&format!("updateNetworkACLItem id={first} startport=22 number=9"));
    admin.send(&format!("createTags resourcetype=NetworkACL resourceids={first} tags[0].a=b"));
    assert_eq!(admin.count(&format!("listNetworkACLs networkid={tier}")), 0);
    admin.send(&format!("replaceNetworkACLList aclid={acl} networkid={tier}"));
    admin.lists(
        &format!("listNetworkACLs networkid={tier}"),
        &["number", "action", "traffictype", "protocol", "endport", "cidrlist"],
        &json!([
            [2, "Allow", "Ingress", "icmp", null, "0.0.0.0/0,::/0"],
            [8, "Deny", "Egress", "47", null, "0.0.0.0/0,::/0"],
            [9, "Allow", "Ingress", "tcp", "22", "192.0.2.7/24"],
        ]),
    );
    admin.send(&format!("deleteNetworkACL id={ping}"));
    admin.lists("listNetworkACLs traffictype=ingress", &["id"], &json!([[first]]));

    let deny =
        id(&admin.send(&format!("listNetworkACLLists vpcid={vpc} name=default_deny"))["networkacllist"][0]);
    admin.lists(&format!("listNetworkACLs aclid={deny}"), &["action"], &json!([["Deny"], ["Deny"]]));
    admin.refused(&format!("createNetworkACL aclid={deny} protocol=all"), 431, "built-in");
    admin.refused(&format!("deleteNetworkACLList id={deny}"), 431, "built-in");
    admin.send(&format!("replaceNetworkACLList aclid={deny} networkid={tier}"));
    admin.send(&format!("deleteNetworkACLList id={acl}"));
    assert_eq!(admin.count("listNetworkACLs") + admin.count("listTags"), 0);
}

#[test]
fn invalid_vpcs_tiers_and_rules_are_refused() {
    let (_cloud, admin, _data) = start();
    let [vpc, other] = ["a", "b"].map(|name| admin.create_vpc(&format!("name={name} cidr=10.30.0.0/24")));
    let (tier, plain) = (admin.create_tier(&vpc, "name=web"), admin.create_network("name=plain"));
    let (foreign_acl, address) = (admin.create_acl(&other, "web"), admin.acquire(&tier));
    let offering = id(&admin.send("listVPCOfferings")["vpcoffering"][0]);
    let (zone, create_tier) = (admin.zone(), admin.tier_creation(&vpc) + " name=x");
    let create = format!("createVPC name=x zoneid={zone} vpcofferingid={offering}");
    let balance = format!(
        "createLoadBalancerRule publicipid={address} name=a algorithm=source publicport=1 privateport=1"
    );
    for (line, reason) in [
        (format!("{create} cidr=192.168.0.0/13"), "not a private range"),
        (format!("{create} cidr=10.0.0.0/8"), "overlaps the shared network"),
        (format!("{create} cidr=10.30.0.0/30"), "at least 16 addresses"),
        (create_tier.clone(), "no free /24"),
        (format!("{create_tier} gateway=10.30.0.129 netmask=255.255.255.128"), "overlaps the tier web"),
        (format!("{create_tier} gateway=10.31.0.1 netmask=255.255.255.0"), "not within the VPC"),
        (format!("{} name=x networkdomain=b.test", admin.tier_creation(&other)), "DNS suffix of its VPC"),
        (
            format!("createNetwork name=x zoneid={zone} networkofferingid={TIER_OFFERING}"),
            "only for the tiers",
        ),
        (
            format!("updateNetwork id={tier} networkofferingid=00000000-0000-4000-8000-000000000101"),
            "not for tiers",
        ),
        (format!("replaceNetworkACLList aclid={foreign_acl} networkid={tier}"), "has no ACL with the ID"),
        (format!("replaceNetworkACLList aclid={foreign_acl} networkid={plain}"), "not a tier"),
        (format!("createFirewallRule ipaddressid={address} protocol=tcp"), "no firewall rules"),
        (format!("{balance} openfirewall=true"), "no firewall rules"),
        (format!("{balance} networkid={plain}"), "is not a tier"),
        (format!("createEgressFirewallRule networkid={tier} protocol=all"), "no egress rules"),
        (format!("associateIpAddress networkid={tier} vpcid={other}"), "not a tier of the VPC b"),
        (format!("deleteNetwork id={vpc}"), "does not exist"),
        (format!("deleteVPC id={tier}"), "does not exist"),
    ] {
        admin.refused(&line, 431, reason);
    }
}

#[test]
fn vpcs_belong_to_one_account_count_toward_its_quota_and_are_deleted_with_it() {
    let (_cloud, admin, _data) = start();
    let [ada, bob] = ["ada", "bob"].map(|name| admin.create_account(name));
    let [vpc, own] = [&ada, &bob].map(|user| user.create_vpc("name=shop cidr=10.30.0.0/16"));
    let acl = ada.create_acl(&vpc, "web");
    let (tier, own_tier) =
        (ada.create_tier(&vpc, &format!("name=web aclid={acl}")), bob.create_tier(&own, "name=web"));
    let rule = id(&ada.send(&format!("createNetworkACL aclid={acl} protocol=all"))["networkacl"]);
    for line in [
        format!("{} name=x", bob.tier_creation(&vpc)),
        format!("associateIpAddress vpcid={vpc}"),
        format!("updateVPC id={vpc} name=x"),
        format!("restartVPC id={vpc}"),
        format!("deleteVPC id={vpc}"),
        format!("createNetworkACLList vpcid={vpc} name=x"),
        format!("updateNetworkACLList id={acl} name=x"),
        format!("deleteNetworkACLList id={acl}"),
        format!("createNetworkACL aclid={acl} protocol=all"),
        format!("updateNetworkACLItem id={rule} action=deny"),
        format!("deleteNetworkACL id={rule}"),
        format!("replaceNetworkACLList aclid={acl} networkid={tier}"),
        format!("listNetworkACLLists vpcid={vpc}"),
        format!("listNetworkACLs networkid={tier}"),
        format!("createTags resourcetype=Vpc resourceids={vpc} tags[0].a=b"),
    ] {
        bob.refused(&line, 531, "another account");
    }
    bob.refused(&format!("replaceNetworkACLList aclid={acl} networkid={own_tier}"), 431, "has no ACL");
    for (list, filter) in [
        ("listVPCs", format!("id={vpc}")),
        ("listNetworks", format!("vpcid={vpc}")),
        ("listNetworkACLLists", format!("id={acl}")),
        ("listNetworkACLs", format!("aclid={acl}")),
    ] {
        assert_eq!(
            [&ada, &bob].map(|user| user.count(&format!("{list} {filter} listall=true"))),
            [1, 0],
            "{list}"
        );
    }

    let account = ada.send("listAccounts")["account"][0].clone();
    assert_eq!([&account["vpctotal"], &account["networktotal"]], [1, 1]);
    admin.send(&format!(
        "updateResourceLimit resourcetype=7 max=1 account=ada domainid={}",
        text(&account["domainid"])
    ));
    let offering = id(&ada.send("listVPCOfferings")["vpcoffering"][0]);
    let second = format!("createVPC name=x cidr=10.31.0.0/16 zoneid={} vpcofferingid={offering}", ada.zone());
    ada.refused(&second, 535, "quota of VPCs");

    ada.deploy(&[("networkids", &tier)]);
    admin.refused(&format!("deleteAccount id={}", id(&account)), 536, "cleanup=true");
    admin.send(&format!("deleteAccount id={} cleanup=true", id(&account)));
    admin.lists("listVPCs listall=true", &["id"], &json!([[own]]));
}
