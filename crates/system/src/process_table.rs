//! The processes of this PID namespace and their parents, read from `/proc`.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use crate::environment::name_in;
use crate::launch::{owner, words};
use crate::proc_files::{pids, stat};

/// A running process. Its command line may contain secrets, so this type does not implement `Debug`.
#[derive(Clone, Default)]
pub struct Process {
    /// The process id.
    pub pid: u32,
    /// The parent's process id, or 0 if the parent is outside this PID namespace.
    pub parent: u32,
    /// The session id.
    pub session: u32,
    /// The start time, in clock ticks since boot.
    pub started: u64,
    /// Whether the process ignores SIGHUP, as it does under `nohup`.
    pub ignores_hangup: bool,
    /// The command line, starting with the program.
    pub words: Vec<OsString>,
}

impl Process {
    /// Returns the processes that the caller can see, without zombies.
    pub fn all() -> Vec<Self> {
        pids().filter_map(Self::find).collect()
    }

    /// Returns the process with this id, unless it has ended.
    pub fn find(pid: u32) -> Option<Self> {
        let stat = stat(pid).ok().filter(|stat| stat.state != 'Z')?;
        Some(Self {
            pid: stat.pid.try_into().ok()?,
            parent: stat.ppid.try_into().ok()?,
            session: stat.session.try_into().ok()?,
            started: stat.starttime,
            ignores_hangup: stat.sigignore & 1 == 1,
            words: words(&fs::read(format!("/proc/{pid}/cmdline")).ok()?),
        })
    }

    /// Returns the file name in a word of the command line, without the `-` that marks a login shell.
    pub fn name_at(&self, index: usize) -> &str {
        let name = self.words.get(index).and_then(|word| Path::new(word).file_name()?.to_str());
        name.map_or("", |name| if index == 0 { name.trim_start_matches('-') } else { name })
    }

    /// Returns the file name of the program.
    pub fn name(&self) -> &str {
        self.name_at(0)
    }

    /// Returns the user id, by the rule of [`crate::launch::Launch::uid`].
    pub fn uid(&self) -> Option<u32> {
        owner(&String::from_utf8_lossy(&fs::read(format!("/proc/{}/status", self.pid)).ok()?), "Uid:")
    }

    /// Returns the user's name, or its id if `/etc/passwd` has no name.
    pub fn user(&self) -> Option<String> {
        let uid = self.uid()?;
        let name = fs::read_to_string("/etc/passwd").ok().and_then(|accounts| name_in(&accounts, uid));
        Some(name.unwrap_or_else(|| uid.to_string()))
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn entry_of_this_process_matches_its_own_view() {
        let own = Process::all().into_iter().find(|process| process.pid == std::process::id()).unwrap();
        assert_eq!(own.parent, std::os::unix::process::parent_id());
        assert_eq!(own.ignores_hangup, crate::process::ignores_signal(1));
        assert_eq!(own.words, std::env::args_os().collect::<Vec<_>>());
    }
}
