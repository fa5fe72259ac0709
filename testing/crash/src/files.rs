//! Inspects and modifies the server's files directly.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Counts the temporary files that the server had not finished writing.
pub(crate) fn unfinished(home: &Path) -> usize {
    let is_unfinished = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "tmp");
    files(home).iter().filter(|path| is_unfinished(path)).count()
}

/// Simulates a server that acknowledges writes without persisting them, by zeroing the last `len` bytes of
/// data in the newest transaction log. The file's preallocated zero padding does not count as data. Returns
/// whether there was anything to erase.
pub(crate) fn cut_log(home: &Path, len: usize) -> io::Result<bool> {
    let zxid = |path: &PathBuf| {
        let name = path.file_name()?.to_str()?.strip_prefix("log.")?;
        i64::from_str_radix(name, 16).ok()
    };
    let logs = files(home);
    let Some((_, newest)) = logs.iter().filter_map(|path| Some((zxid(path)?, path))).max() else {
        return Ok(false);
    };
    let mut bytes = fs::read(newest)?;
    let Some(end) = bytes.iter().rposition(|&byte| byte != 0) else { return Ok(false) };
    bytes[(end + 1).saturating_sub(len)..=end].fill(0);
    fs::write(newest, bytes)?;
    Ok(true)
}

/// Lists the files in the server's `version-2` directories.
fn files(home: &Path) -> Vec<PathBuf> {
    let dirs = ["data", crate::settings::LOG_DIR].map(|dir| home.join(dir).join("version-2"));
    let entries = dirs.iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_truncation_fault_erases_the_tail_of_the_newest_log() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("data/version-2");
        fs::create_dir_all(&dir).unwrap();
        assert!(!cut_log(home.path(), 3).unwrap());
        fs::write(dir.join("log.ff"), [7; 4]).unwrap();
        fs::write(dir.join("log.100"), [1, 2, 3, 4, 5, 0, 0]).unwrap();
        fs::write(dir.join("snapshot.0.tmp"), [1]).unwrap();
        assert!(cut_log(home.path(), 3).unwrap());
        assert_eq!(fs::read(dir.join("log.100")).unwrap(), [1, 2, 0, 0, 0, 0, 0]);
        assert_eq!(fs::read(dir.join("log.ff")).unwrap(), [7; 4]);
        assert_eq!(unfinished(home.path()), 1);
    }
}
