//! The processes of this PID namespace and their parents, read from `/proc`.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use crate::environment::name_in;
use crate::launch::{owner, words};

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
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| Self::find(entry.file_name().to_str()?.parse().ok()?)).collect()
    }

    /// Returns the process with this id, unless it has ended.
    pub fn find(pid: u32) -> Option<Self> {
        let process = parse_stat(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat")).ok()?))?;
        Some(Self { words: words(&fs::read(format!("/proc/{pid}/cmdline")).ok()?), ..process })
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

/// Parses `/proc/PID/stat`. Returns `None` for a zombie.
pub(crate) fn parse_stat(text: &str) -> Option<Process> {
    // The program's name is in parentheses, and may contain any character.
    let (pid, rest) = (text.split_once(" (")?.0, text.rsplit_once(") ")?.1);
    let fields: Vec<_> = rest.split(' ').collect();
    // The numbers are those of proc(5).
    let field = |number: usize| fields.get(number - 3).copied();
    field(3).filter(|state| *state != "Z")?;
    Some(Process {
        pid: pid.parse().ok()?,
        parent: field(4)?.parse().ok()?,
        session: field(6)?.parse().ok()?,
        started: field(22)?.parse().ok()?,
        ignores_hangup: field(33)?.parse::<u64>().ok()? & 1 == 1,
        words: Vec::new(),
    })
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

    #[test]
    fn program_name_cannot_shift_the_fields() {
        let rest = (7..=52).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
        let found = parse_stat(&format!("9 (a) Z (1 ) S 4 5 6 {rest}")).unwrap();
        assert_eq!((found.pid, found.parent, found.session, found.started), (9, 4, 6, 22));
        assert!(found.ignores_hangup && parse_stat(&format!("9 (a) Z 4 5 6 {rest}")).is_none());
    }
}
