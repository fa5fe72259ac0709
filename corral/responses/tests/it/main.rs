//! Tests how clients read the responses.

use corral_responses::{ErrorDetails, ErrorKind, Job, JobResult, VirtualMachine, VmDetails, Volume};
use serde_json::{from_value, json};

#[test]
fn missing_and_unknown_fields_are_accepted() {
    let vm: VirtualMachine =
        from_value(json!({ "name": "web", "future": [1], "nic": [{ "id": "a" }] })).unwrap();
    assert_eq!((&*vm.name, vm.cpunumber, &*vm.nic[0].id), ("web", 0, "a"));
}

#[test]
fn group_of_fields_is_present_only_if_the_response_has_one_of_them() {
    let volume: Volume = from_value(json!({ "name": "a", "vmname": "web" })).unwrap();
    assert_eq!(volume.attachment.unwrap().vmname, "web");
    assert_eq!((volume.owner, volume.disk, volume.job), (None, None, None));
}

#[test]
fn details_of_a_vm_are_read_from_either_position() {
    let details = Some(VmDetails { waits: Some("no host has room".into()), ..VmDetails::default() });
    let sent = json!(VirtualMachine { late_details: details.clone(), ..VirtualMachine::default() });
    assert_eq!(from_value::<VirtualMachine>(sent).unwrap().details, details);
}

#[test]
fn job_result_is_a_failure_only_if_it_has_an_error() {
    let result = |result| from_value::<Job>(json!({ "jobresult": result })).unwrap().jobresult.unwrap();
    let failure = |corralkind| JobResult::Failed {
        errorcode: 533,
        errortext: "no room".into(),
        details: ErrorDetails { corralkind, ..ErrorDetails::default() },
    };
    assert_eq!(result(json!({ "errorcode": 533, "errortext": "no room" })), failure(None));
    let of_later_release = json!({ "errorcode": 533, "errortext": "no room", "corralkind": "new" });
    assert_eq!(result(of_later_release), failure(Some(ErrorKind::Other)));
    assert_eq!(result(json!({ "success": true })), JobResult::Succeeded(json!({ "success": true })));
}
