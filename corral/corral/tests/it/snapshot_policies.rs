//! Scheduled snapshots in a simulated cloud. The tests make a policy due by changing its record.
//!
//! Test tags: slow, serial

use corral_model::{Resource as _, SnapshotPolicy};
use serde_json::json;
use zabra_testkit::eventually;

use crate::networks::id;
use crate::upgrade::{TestCloud, Version};
use crate::user::{User, text};

#[test]
fn scheduled_snapshot_gets_the_tags_of_its_policy_if_they_fit_the_quota() {
    let site = TestCloud::new(1);
    let cloud = site.start(Version::New, "0", "agent,api,controller,storage");
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    let vm = ada.deploy(&[]);
    let volume = id(&ada.send("listVolumes")["volume"][0]);
    // The schedule's own time is at least a week away.
    let today = text(&vm["created"])[8..10].parse::<u8>().unwrap();
    let schedule =
        format!("intervaltype=monthly schedule=0:0:{} timezone=UTC maxsnaps=5", (today + 13) % 28 + 1);
    let create =
        format!("createSnapshotPolicy volumeid={volume} {schedule} tags[0].key=name tags[0].value=web");
    let policy = id(&ada.send(&create)["snapshotpolicy"]);
    ada.send(&format!(
        "createTags resourceids={policy} resourcetype=SnapshotPolicy tags[0].key=site tags[0].value=b"
    ));
    eventually("the next time is known", || {
        ada.send("listSnapshotPolicies")["snapshotpolicy"][0]["corralnext"].is_string()
    });
    let path = SnapshotPolicy::path(admin.zone().parse().unwrap(), policy.parse().unwrap());
    let take = |count: u64| {
        site.edit(&path, |record| record["next_ms"] = json!(count));
        eventually("the snapshot is complete", || ada.count("listSnapshots state=BackedUp") == count);
    };
    let by_tags = "listSnapshots tags[0].key=name tags[0].value=web tags[1].key=site tags[1].value=b";
    take(1);
    assert_eq!(ada.count(by_tags), 1);

    admin.send(&format!(
        "updateResourceLimit account=ada domainid={} resourcetype=108 max=0",
        text(&vm["domainid"])
    ));
    take(2);
    assert_eq!(ada.count(by_tags), 1);
    eventually("an event names the cause", || {
        ada.send("listEvents level=ERROR").to_string().contains("quota of cluster state")
    });
}
