//! Tests that the jobs with several steps wait for the end of the upgrade, and that their plain forms do not.

use corral_planner::quota::written_by;

use super::read_script;
use crate::dispatch::all_commands;

#[test]
fn only_a_job_with_several_steps_needs_the_complete_upgrade() {
    let (script, mut refused) = (read_script(), Vec::new());
    for command in all_commands() {
        let requests = script.requests.get(command.name).into_iter().flatten();
        let (multi_step, plain): (Vec<_>, Vec<_>) = requests.partition(|(cloud, pairs)| {
            let written = written_by(&cloud.plan(command, pairs).unwrap());
            written.jobs.values().any(|job| job.restart.is_some())
                || written.vm_snapshots.specs().any(|(_, it)| it.for_clone.is_some())
        });
        if multi_step.is_empty() {
            continue;
        }
        let is_refused = |(cloud, pairs): &&(super::Cloud, super::Pairs)| {
            let mut cloud = cloud.clone();
            cloud.world.cloud.as_mut().unwrap().record.layout = corral_model::Cloud::PREVIOUS_LAYOUT;
            cloud.plan(command, pairs).is_err_and(|text| text.contains("upgrade from 0.1.5"))
        };
        assert!(multi_step.iter().all(is_refused), "{}", command.name);
        assert!(!plain.is_empty() && !plain.iter().any(is_refused), "{}", command.name);
        refused.push(command.name);
    }
    assert!(refused.contains(&"scaleVirtualMachine") && refused.contains(&"createVMFromVMSnapshot"));
}
