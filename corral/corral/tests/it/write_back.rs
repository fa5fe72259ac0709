//! The choice of write-back in disk offerings, as the API and the commands show it.

use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::User;

#[test]
fn write_back_is_chosen_only_by_creating_and_naming_an_offering() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with(data.path(), |up| up.args(["--pretend"]));
    let admin = User::admin(&cloud);
    cloud.line_ok("disk-offering add fast --write-back");
    let offering =
        |name: &str| admin.send(&format!("listDiskOfferings name={name}"))["diskoffering"][0].clone();
    assert_eq!(offering("fast")["corralwriteback"], true);
    for (name, mode, expected) in
        [("small", "writeback", false), ("fast", "none", false), ("fast", "WriteBack", true)]
    {
        admin.send(&format!("updateDiskOffering id={} cachemode={mode}", id(&offering(name))));
        let updated = offering(name);
        assert_eq!(
            (updated["cacheMode"].as_str(), updated["corralwriteback"] == true),
            (Some(mode), expected)
        );
    }

    admin.send(&format!("updateDiskOffering id={} sortkey=-1", id(&offering("fast"))));
    cloud.line_ok("disk-offering add fixed --size 1G --write-back");
    for line in
        ["volume create plain 1G", "volume create cached 1G --offering fixed", "volume grow cached 2G"]
    {
        cloud.line_ok(line);
    }
    for (volume, expected) in [("plain", "custom"), ("cached", "fast")] {
        assert_eq!(
            admin.send(&format!("listVolumes name={volume}"))["volume"][0]["diskofferingname"],
            expected
        );
    }
}
