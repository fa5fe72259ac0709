//! Lowers the priority of the programs that copy, convert and back up disks.
//!
//! A nice value ranks a process only within its cgroup. In a service with a raised CPU weight, a backup would thus
//! outrank the guests, so it moves to a cgroup of its own.

use std::io;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, getpriority_process, setpriority_process};

const NICE_INCREMENT: i32 = 10;

/// The cgroup below the root, where it competes with `machine.slice` and `system.slice`.
const GROUP: &str = "corral-tasks";

/// The CPU and I/O weight of [`GROUP`].
const WEIGHT: &str = "20";

const DEFAULT_WEIGHT: u32 = 100;

/// Lowers the priority of a child that has just been started. Its later threads and children inherit that priority.
pub(crate) async fn lower(process: Option<u32>) {
    let mut pending = Vec::from_iter(process);
    while let Some(process) = pending.pop() {
        lower_one(process).await;
        // A sandbox may have started its program already.
        let children = std::fs::read_to_string(format!("/proc/{process}/task/{process}/children"));
        pending
            .extend(children.unwrap_or_default().split_whitespace().filter_map(|id| id.parse::<u32>().ok()));
    }
}

async fn lower_one(process: u32) {
    let nice = getpriority_process(None).unwrap_or(0) + NICE_INCREMENT;
    // Each thread has its own nice value. A thread that has already exited needs none.
    for thread in std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        if let Some(id) = thread.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?)) {
            let _ = setpriority_process(Some(id), nice);
        }
    }
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    if let Some(group) = group_for_tasks("/sys/fs/cgroup".as_ref(), &own)
        && let Err(error) = admit(&group, process).await
    {
        tracing::debug!(%error, "failed to move a program into the cgroup {GROUP}");
    }
}

/// Returns the cgroup for tasks, if this process has a raised weight. `own` is the text of `/proc/self/cgroup`.
fn group_for_tasks(root: &Path, own: &str) -> Option<PathBuf> {
    let own = zabra_system::cgroup::path_of(own, "")?.strip_prefix('/')?;
    let weight: u32 = std::fs::read_to_string(root.join(own).join("cpu.weight")).ok()?.trim().parse().ok()?;
    (weight > DEFAULT_WEIGHT).then(|| root.join(GROUP))
}

async fn admit(group: &Path, process: u32) -> io::Result<()> {
    tokio::fs::create_dir_all(group).await?;
    tokio::fs::write(group.join("cpu.weight"), WEIGHT).await?;
    // The `io.cost` controller and the BFQ scheduler each have their own file, and the kernel may lack both.
    for name in ["io.weight", "io.bfq.weight"] {
        let _ = tokio::fs::write(group.join(name), WEIGHT).await;
    }
    tokio::fs::write(group.join("cgroup.procs"), process.to_string()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn task_leaves_only_a_cgroup_with_a_raised_weight() {
        let root = tempfile::tempdir().unwrap();
        let (service, own) =
            (root.path().join("system.slice/corral.service"), "0::/system.slice/corral.service\n");
        std::fs::create_dir_all(&service).unwrap();
        assert_eq!(group_for_tasks(root.path(), own), None);
        std::fs::write(service.join("cpu.weight"), "100\n").unwrap();
        assert_eq!(group_for_tasks(root.path(), own), None);
        std::fs::write(service.join("cpu.weight"), "1000\n").unwrap();
        admit(&group_for_tasks(root.path(), own).unwrap(), 7).await.unwrap();
        let read = |name| std::fs::read_to_string(root.path().join(GROUP).join(name)).unwrap();
        assert_eq!(["cpu.weight", "io.weight", "io.bfq.weight"].map(read), ["20"; 3]);
        assert_eq!(read("cgroup.procs"), "7");
    }
}
