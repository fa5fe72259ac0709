//! The end of static NAT.

use corral_model::{Cidr, FirewallRule, RuleAction, Traffic, VmCommand};

use super::balanced_cloud;

#[test]
fn firewall_rules_of_an_address_go_with_the_vm_of_its_static_nat() {
    let (mut cloud, network, other) = balanced_cloud(0, 1, 1);
    let (vm, (address, _)) = (*cloud.world().vms.keys().next().unwrap(), cloud.associate(network));
    let rules = [address, other].map(|address| {
        let open = FirewallRule { address, traffic: Traffic::All, sources: vec![Cidr::ALL], opened_by: None };
        cloud.add_rule(network, RuleAction::Firewall(open))
    });
    cloud.change_address(address, |it| it.static_nat = Some(vm));
    for (expunge, expected) in [(false, [true, true]), (true, [false, true])] {
        cloud.submit(vm, &VmCommand::Destroy { expunge });
        cloud.settle();
        assert_eq!(rules.map(|rule| cloud.world().nets[&network].rules.contains_key(&rule)), expected);
    }
}
