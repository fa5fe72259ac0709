//! Keeps the files that a leader's snapshot replaces, if the members' data differed.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use tracing::{error, info, warn};
use zabra_storage::{
    DataDirs, Disk, Marker, NamedFile, RealDisk, VERSION_DIR, list_logs, list_snapshots, valid_snapshots,
};

use crate::state::Core;

/// The directory for the kept files, in `dataDir` and `dataLogDir`.
const DIR: &str = "before-repair";

/// Keeps this member's files in [`DIR`] if its data is known to differ from another member's.
///
/// # Errors
/// Fails if disputed data cannot be kept, because it may be the only right copy. For data that is known to be
/// wrong, a failure is only logged and does not prevent the repair.
pub(super) fn keep(core: &Core) -> Result<(), String> {
    let config = &core.config.storage;
    let is_disputed = Marker::Disputed.is_set(&*core.storage.disk, &config.data_dir);
    if !(core.storage.integrity.wants_evidence.swap(false, Relaxed) || is_disputed) {
        return Ok(());
    }
    let dir = config.data_dir.join(DIR);
    match link_files(&config.data_dir, &config.data_log_dir, is_disputed) {
        Ok(false) => {}
        Ok(true) if is_disputed => error!(
            dir = %dir.display(),
            "the leader's snapshot replaces data that may be the only right copy; the old files are kept, so compare them with the ensemble's data before you delete them"
        ),
        Ok(true) => {
            info!(dir = %dir.display(), "kept the data files from before the repair; delete them when you no longer need them")
        }
        Err(error) if is_disputed => {
            return Err(format!(
                "cannot keep this server's data files in {}: {error}. They may be the only right copy, so the leader's snapshot was not \
                 installed. Copy the files elsewhere, delete the file `disputed` in dataDir, and start the server again",
                dir.display()
            ));
        }
        Err(error) => {
            warn!(dir = %dir.display(), %error, "cannot keep the data files from before the repair")
        }
    }
    Ok(())
}

/// Links the files that a start would load into [`DIR`]. Returns whether there were any.
fn link_files(data_dir: &Path, log_dir: &Path, is_disputed: bool) -> io::Result<bool> {
    let dirs = DataDirs::new(data_dir, log_dir);
    let mut snapshots = list_snapshots(&RealDisk, &dirs.snapshots).map_err(io::Error::other)?;
    let base = valid_snapshots(&RealDisk, &dirs.snapshots, 1).map_err(io::Error::other)?.pop();
    let base = base.map(|base| base.zxid);
    snapshots.retain(|snapshot| Some(snapshot.zxid) >= base);
    let logs = list_logs(&RealDisk, &dirs.logs).map_err(io::Error::other)?;
    let logs = &logs[logs.iter().rposition(|log| Some(log.zxid) <= base).unwrap_or(0)..];
    if snapshots.is_empty() && logs.is_empty() {
        return Ok(false);
    }
    clear([data_dir, log_dir])?;
    link(&snapshots, data_dir)?;
    link(logs, log_dir)?;
    if is_disputed {
        for parent in [data_dir, log_dir] {
            Marker::Disputed.set(&RealDisk, &parent.join(DIR)).map_err(io::Error::other)?;
        }
    }
    Ok(true)
}

/// Makes room for new files. Those of an earlier repair are deleted, but disputed ones move to `DIR.N`.
fn clear(parents: [&Path; 2]) -> io::Result<()> {
    let is_free = |name: &String| parents.iter().all(|parent| !parent.join(name).exists());
    let aside = (1..u32::MAX).map(|n| format!("{DIR}.{n}")).find(is_free).unwrap_or_default();
    for parent in parents {
        let dir = parent.join(DIR);
        if !dir.exists() {
            continue;
        }
        if Marker::Disputed.is_set(&RealDisk, &dir) {
            fs::rename(dir, parent.join(&aside))?;
        } else {
            fs::remove_dir_all(dir)?;
        }
    }
    Ok(())
}

/// Durably links the files in the layout of a data directory, which the tools for data files can read. Copies
/// them on a file system without hard links.
fn link(files: &[NamedFile], parent: &Path) -> io::Result<()> {
    let dir = parent.join(DIR).join(VERSION_DIR);
    RealDisk.create_dir_all(&dir)?;
    for file in files {
        let to = dir.join(file.path.file_name().unwrap_or_default());
        if fs::hard_link(&file.path, &to).is_err() {
            // Never open an existing file for writing, because it could be a link to the original.
            let mut copy = File::create_new(&to)?;
            io::copy(&mut File::open(&file.path)?, &mut copy)?;
            copy.sync_all()?;
        }
    }
    RealDisk.sync_dir(&dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_repair_replaces_outvoted_files_but_not_disputed_ones() {
        let root = tempfile::tempdir().unwrap();
        let (data_dir, log_dir) = (root.path().join("data"), root.path().join("logs"));
        let dirs = DataDirs::new(&data_dir, &log_dir);
        fs::create_dir_all(&dirs.snapshots).unwrap();
        fs::create_dir_all(&dirs.logs).unwrap();
        for (text, is_disputed) in [("first", true), ("second", true), ("third", false), ("fourth", false)] {
            fs::write(dirs.logs.join("log.1"), text).unwrap();
            assert!(link_files(&data_dir, &log_dir, is_disputed).unwrap());
            fs::remove_file(dirs.logs.join("log.1")).unwrap();
        }
        assert!(!link_files(&data_dir, &log_dir, false).unwrap());
        let kept = ["before-repair.1", "before-repair.2", "before-repair.3", DIR]
            .map(|dir| fs::read_to_string(log_dir.join(dir).join("version-2/log.1")).unwrap_or_default());
        assert_eq!(kept, ["first", "second", "", "fourth"]);
    }
}
