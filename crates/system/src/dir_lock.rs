//! Ensures that only one server at a time uses a data directory.

use zabra_storage::{DataDirs, DirInUse, DirLock, Disk, dir_size};

use crate::processes;

/// Locks the data directories until the returned guard is dropped. Another process that fails to get the lock
/// is shown this process's pid and the description `by`.
///
/// ZooKeeper takes no lock, so a ZooKeeper server that uses the directories is detected by scanning this
/// machine's processes.
///
/// # Errors
/// Fails if another process uses one of the directories.
pub fn guard(disk: &dyn Disk, dirs: &DataDirs, autocreate: bool, by: &str) -> Result<DirLock, DirInUse> {
    // No server can be running on empty directories, so skip the process scan for them.
    let has_data = disk.is_shared()
        && [&dirs.snapshots, &dirs.logs].into_iter().any(|dir| dir_size(disk, dir).is_ok_and(|len| len > 0));
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = if host.trim().is_empty() { String::new() } else { format!(" on {}", host.trim()) };
    let lock =
        DirLock::take(disk, dirs, autocreate, &format!("process {}{host} ({by})", std::process::id()))?;
    match has_data.then(|| processes::zookeeper_server_on(dirs)).flatten() {
        Some(server) => Err(DirInUse { dir: dirs.snapshots.clone(), holder: server.to_string() }),
        None => Ok(lock),
    }
}
