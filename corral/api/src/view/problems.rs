//! Detects current problems and describes each with advice on how to fix it.

use corral_model::{HostEntry, HostId, Role, TargetState, TemplateState, VmId, VmState, World};
use corral_planner::controller::{PoolState, pool_state};
use zabra_admin_api::{Problem, Severity};

use super::responses::{host_name, visible};
use crate::caller::Caller;

/// The maximum number of stopped VMs or failed images that are listed as separate problems. Larger numbers
/// are summarized as a count.
const NAMED_MAX: usize = 5;

/// Returns the cloud's current problems, such as unresponsive hosts, that the caller may see, most severe
/// first.
pub(super) fn problems(world: &World, caller: Caller) -> Vec<Problem> {
    let mut found = Vec::new();
    if caller.role == Role::Admin {
        storage(world, &mut found);
        hosts(world, &mut found);
    }
    machines(world, caller, &mut found);
    images(world, caller, &mut found);
    found.sort_by_key(|problem| problem.severity);
    found
}

/// Returns the problem to report when the ensemble is unreachable.
pub(super) fn ensemble_unreachable() -> Problem {
    problem(
        Severity::Error,
        "The cluster state cannot be reached. VMs keep running, but no changes are possible and this page may be out of date.".to_owned(),
        "A majority of the hosts that store the cluster state must be running and able to reach each other.",
    )
}

fn problem(severity: Severity, what: String, advice: impl Into<String>) -> Problem {
    Problem { severity, what, advice: advice.into() }
}

fn count_with_noun(count: usize, thing: &str) -> String {
    if count == 1 { format!("1 {thing}") } else { format!("{count} {thing}s") }
}

fn storage(world: &World, found: &mut Vec<Problem>) {
    for (id, entry) in &world.pools {
        let Some(pool) = &entry.pool else { continue };
        if pool.ceph.is_some() {
            if let PoolState::Down(reason) = pool_state(world, *id) {
                found.push(problem(
                    Severity::Error,
                    format!("The Ceph pool {} is unusable: {}.", pool.name, reason.trim_end_matches('.')),
                    "Check the cluster with `ceph status`. Only VMs with volumes in this pool are affected.",
                ));
            }
            let reports =
                world.hosts.values().filter(|host| host.alive).filter_map(|host| host.report.as_ref());
            if let Some(warning) = reports.filter_map(|report| report.storage.warnings.get(id)).max() {
                let what = format!("The Ceph pool {} needs attention.", pool.name);
                found.push(problem(Severity::Warning, what, format!("{warning}.")));
            }
            continue;
        }
        if entry.alive {
            continue;
        }
        let is_here = |vm: &corral_model::VmEntry| {
            vm.status
                .as_ref()
                .is_some_and(|place| place.pool == Some(*id) && place.wanted == TargetState::Running)
        };
        let waiting = world.vms.values().filter(|vm| is_here(vm)).count();
        found.push(problem(
            Severity::Error,
            format!(
                "The storage pool {} is not responding, which has stalled {}.",
                pool.name,
                count_with_noun(waiting, "VM")
            ),
            "Restart Corral on the storage host. The stalled VMs then resume automatically.",
        ));
    }
}

fn hosts(world: &World, found: &mut Vec<Problem>) {
    for (&id, entry) in &world.hosts {
        let Some(host) = &entry.host else { continue };
        if !entry.alive {
            found.push(host_down(world, id, entry));
        }
        let strays = entry.report.as_ref().map_or(0, |report| report.strays.len());
        if strays > 0 {
            found.push(problem(
                Severity::Warning,
                format!("Host {} runs {} that the cluster state does not list.", host.name, count_with_noun(strays, "VM")),
                "Corral does not manage or stop such VMs. The cluster state may have been restored from a backup. Run virsh list on the host to see them.",
            ));
        }
    }
    let admitted = world.hosts.values().filter(|entry| entry.host.is_some());
    let takes = |entry: &&HostEntry| entry.alive && entry.host.as_ref().is_some_and(|host| !host.maintenance);
    if admitted.clone().count() > 0 && admitted.filter(takes).count() == 0 {
        found.push(problem(
            Severity::Error,
            "No host accepts VMs: all are down or in maintenance.".to_owned(),
            "Run corral host return HOST to end a host's maintenance.",
        ));
    }
}

/// Returns the problem to report for a host that is down.
fn host_down(world: &World, id: HostId, entry: &HostEntry) -> Problem {
    let name = host_name(world, id);
    let here = world.vms.values().filter_map(|vm| vm.status.as_ref());
    let here = here.filter(|place| place.host == Some(id) && place.wanted == TargetState::Running);
    let (movable, bound): (Vec<_>, Vec<_>) = here.partition(|place| place.pool.is_some());
    if entry.report.as_ref().is_some_and(|report| report.away_ms.is_some()) {
        let machines = count_with_noun(movable.len() + bound.len(), "VM");
        return problem(
            Severity::Notice,
            format!("Corral was stopped on {name}, leaving {machines} running."),
            "Restart Corral on that host before failover.shutdown.delay (five minutes by default) has passed. Otherwise, its VMs whose disks are in a storage pool restart on other hosts.",
        );
    }
    let mut advice = "Check that the host is running, and restart Corral on it.".to_owned();
    if !movable.is_empty() {
        advice += &format!(
            " {} will restart on other hosts if there is capacity.",
            count_with_noun(movable.len(), "VM")
        );
    }
    if !bound.is_empty() {
        advice += &format!(
            " {} with local storage cannot run until this host is back.",
            count_with_noun(bound.len(), "VM")
        );
    }
    problem(Severity::Error, format!("The host {name} is not responding."), advice)
}

fn machines(world: &World, caller: Caller, found: &mut Vec<Problem>) {
    let fallen = visible(world, caller).filter_map(|(id, vm)| {
        let remark = world.vms.status(id)?.remark.as_ref()?;
        (VmState::of(world, id) == VmState::Stopped).then_some((id, &vm.name, remark))
    });
    let fallen: Vec<(VmId, &String, &String)> = fallen.collect();
    if fallen.len() > NAMED_MAX {
        found.push(problem(
            Severity::Warning,
            format!("{} stopped unexpectedly.", count_with_noun(fallen.len(), "VM")),
            "The VM list shows the reason for each affected VM.",
        ));
        return;
    }
    for (_, name, remark) in fallen {
        found.push(problem(
            Severity::Warning,
            format!("{name} is not running: {}.", remark.trim_end_matches('.')),
            format!(
                "Run corral log {name} to see the VM's last console output, and corral start {name} to restart it."
            ),
        ));
    }
}

fn images(world: &World, caller: Caller, found: &mut Vec<Problem>) {
    let failed = world.templates.values().filter(|template| caller.may_use(world, template.account));
    let failed = failed.filter_map(|template| match &template.state {
        TemplateState::Failed(reason) => Some((&template.name, reason)),
        _ => None,
    });
    failed_images(&failed.collect::<Vec<_>>(), found);
}

/// Adds problems for images whose download failed. `failed` holds each image's name and the reason.
fn failed_images(failed: &[(&String, &String)], found: &mut Vec<Problem>) {
    for (name, reason) in failed.iter().take(NAMED_MAX) {
        found.push(problem(
            Severity::Notice,
            format!("The image {name} could not be downloaded: {}.", reason.trim_end_matches('.')),
            format!("Remove the image with corral image rm {name}, then add it again."),
        ));
    }
    if failed.len() > NAMED_MAX {
        found.push(problem(
            Severity::Notice,
            format!("{} could not be downloaded.", count_with_noun(failed.len() - NAMED_MAX, "more image")),
            "Run corral image ls to see the reason for each failed download.",
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_image_downloads_beyond_the_listing_limit_are_summarized_as_a_count() {
        let (name, reason) = ("debian".to_owned(), "timeout".to_owned());
        for (count, listed, last) in [
            (5, 5, "The image debian could not be downloaded: timeout."),
            (6, 6, "1 more image could not be downloaded."),
            (8, 6, "3 more images could not be downloaded."),
        ] {
            let mut found = Vec::new();
            failed_images(&vec![(&name, &reason); count], &mut found);
            assert_eq!((found.len(), found.last().unwrap().what.as_str()), (listed, last));
        }
    }
}
