//! Makes the server visible to Java's `jps`, so that scripts that search for `QuorumPeerMain` find it.
//!
//! A JVM keeps its performance counters in `/tmp/hsperfdata_USER/PID`, and `jps` scans these files. Ours
//! holds only what `jps` prints: ZooKeeper's main class and the configuration arguments.

use std::env;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process;

use rustix::process::{Pid, geteuid, test_kill_process};

/// The directory in which JVMs create their `hsperfdata_USER` directories, regardless of `TMPDIR`.
const TEMPORARY: &str = "/tmp";

/// ZooKeeper's main class.
const CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// The JVM name that this server writes to its `hsperfdata` file. The name distinguishes Zabra's files from
/// those of real JVMs.
const NAME: &str = "Zabra";

/// The size of the `hsperfdata` file. Java requires a multiple of the page size, which can be up to 64 KiB.
/// The file is sparse, so the padding uses no disk space.
const SIZE: u64 = 64 * 1024;

/// This process's entry in the `jps` list. Dropping it removes the entry.
#[derive(Debug)]
pub(crate) struct JpsEntry {
    path: PathBuf,
    /// The open `hsperfdata` file. It stays locked while the process runs, because newer JVMs treat an
    /// unlocked file as stale.
    _file: File,
}

impl JpsEntry {
    /// Adds this process to the `jps` list.
    pub(crate) fn publish(arguments: &[String]) -> io::Result<Self> {
        Self::publish_below(Path::new(TEMPORARY), arguments)
    }

    fn publish_below(temporary: &Path, arguments: &[String]) -> io::Result<Self> {
        let dir = temporary.join(format!("hsperfdata_{}", user()));
        match DirBuilder::new().mode(0o755).create(&dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => check_owner(&dir)?,
        }
        remove_stale_files(&dir);
        let path = dir.join(process::id().to_string());
        // Remove any file left by an earlier process with the same pid.
        let _ = fs::remove_file(&path);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.try_lock()?;
        let command = [&[CLASS.to_owned()], arguments].concat().join(" ");
        file.write_all(&counters(&[
            ("java.property.java.vm.name", NAME),
            ("java.rt.vmArgs", ""),
            ("java.rt.vmFlags", ""),
            ("sun.rt.javaCommand", &command),
        ]))?;
        file.set_len(SIZE)?;
        Ok(Self { path, _file: file })
    }
}

impl Drop for JpsEntry {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Returns the name of the effective user.
fn user() -> String {
    let id = geteuid().as_raw().to_string();
    let accounts = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let named = accounts.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == id).then(|| name.to_owned())
    });
    // The account may not be in /etc/passwd, for example with LDAP.
    let named = named.or_else(|| env::var("LOGNAME").ok()).or_else(|| env::var("USER").ok());
    named.filter(|name| !name.is_empty() && !name.contains('/')).unwrap_or(id)
}

/// Checks that only the current user can write to the `hsperfdata` directory. The directory is in `/tmp`,
/// where any other user could have created it or put a symlink in its place.
fn check_owner(dir: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(dir)?;
    if found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o022 == 0 {
        Ok(())
    } else {
        Err(io::Error::new(io::ErrorKind::PermissionDenied, "the directory is writable by another user"))
    }
}

/// Removes the `hsperfdata` files left by Zabra servers that exited without cleaning up. JVMs do the same for
/// their own files.
fn remove_stale_files(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let pid = entry.file_name().to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
        if pid.is_some_and(|pid| test_kill_process(pid).is_err()) && is_stale(&entry.path()) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Returns whether an `hsperfdata` file was written by a Zabra server and is no longer locked. Checking the
/// pid alone is not enough, because the server may be running in another container.
fn is_stale(path: &Path) -> bool {
    let has_our_size = fs::symlink_metadata(path).is_ok_and(|file| file.is_file() && file.len() == SIZE);
    has_our_size
        && fs::read(path).is_ok_and(|bytes| bytes.windows(NAME.len()).any(|word| word == NAME.as_bytes()))
        && File::open(path).is_ok_and(|file| file.try_lock().is_ok())
}

/// Encodes string counters in the JVM's PerfData format, version 2.0: a header, then one entry per name and
/// value.
fn counters(texts: &[(&str, &str)]) -> Vec<u8> {
    const HEADER: usize = 32;
    const ENTRY: usize = 20;
    const CONSTANT: u8 = 1;
    const STRING: u8 = 5;
    let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX).to_ne_bytes();
    let mut entries = Vec::new();
    for (name, value) in texts {
        let value_at = ENTRY + name.len() + 1;
        let length = (value_at + value.len() + 1).next_multiple_of(8);
        let end = entries.len() + length;
        for field in [length, ENTRY, value.len() + 1] {
            entries.extend(number(field));
        }
        // Data type, flags (none), unit and variability.
        entries.extend([b'B', 0, STRING, CONSTANT]);
        entries.extend(number(value_at));
        entries.extend(name.as_bytes());
        entries.push(0);
        entries.extend(value.as_bytes());
        entries.resize(end, 0);
    }
    let is_little_endian = u8::from(cfg!(target_endian = "little"));
    // Magic number, byte order, version 2.0, and the "accessible" flag.
    let mut bytes = vec![0xca, 0xfe, 0xc0, 0xc0, is_little_endian, 2, 0, 1];
    bytes.extend(number(HEADER + entries.len()));
    // Overflow size and modification time, both zero.
    bytes.extend([0; 12]);
    bytes.extend(number(HEADER));
    bytes.extend(number(texts.len()));
    bytes.extend(entries);
    bytes
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn numbers(temporary: &Path) -> Vec<u32> {
        let dir = temporary.join(format!("hsperfdata_{}", user()));
        let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut numbers: Vec<_> = names.map(|name| name.parse().unwrap()).collect();
        numbers.sort_unstable();
        numbers
    }

    #[test]
    fn process_is_visible_to_jps_until_its_entry_is_dropped() {
        let temporary = TempDir::new().unwrap();
        let listing = JpsEntry::publish_below(temporary.path(), &["/etc/zoo.cfg".to_owned()]).unwrap();
        assert_eq!(numbers(temporary.path()), [process::id()]);
        let bytes = fs::read(&listing.path).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains(&format!("sun.rt.javaCommand\0{CLASS} /etc/zoo.cfg\0")), "{text:?}");
        drop(listing);
        assert!(numbers(temporary.path()).is_empty());
    }

    #[test]
    fn jps_cleanup_removes_only_stale_files_that_zabra_created() {
        let temporary = TempDir::new().unwrap();
        let listing = JpsEntry::publish_below(temporary.path(), &[]).unwrap();
        let dir = listing.path.parent().unwrap();
        // These numbers are above the maximum Linux pid, so no running process has them.
        let (left, java, held) = (dir.join("2000000001"), dir.join("2000000002"), dir.join("2000000003"));
        fs::copy(&listing.path, left).unwrap();
        fs::write(java, [0; 65536]).unwrap();
        fs::copy(&listing.path, &held).unwrap();
        let holder = File::open(&held).unwrap();
        holder.try_lock().unwrap();
        let _again = JpsEntry::publish_below(temporary.path(), &[]).unwrap();
        assert_eq!(numbers(temporary.path()), [process::id(), 2_000_000_002, 2_000_000_003]);
    }

    #[test]
    fn symlinked_hsperfdata_directory_is_rejected() {
        let temporary = TempDir::new().unwrap();
        let elsewhere = temporary.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        let dir = temporary.path().join(format!("hsperfdata_{}", user()));
        std::os::unix::fs::symlink(&elsewhere, dir).unwrap();
        let refused = JpsEntry::publish_below(temporary.path(), &[]).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(fs::read_dir(elsewhere).unwrap().count(), 0);
    }
}
