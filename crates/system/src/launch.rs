//! How another process was started, read from `/proc`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use crate::environment::name_in;

/// A process's command line, environment, working directory and user. The first two may contain secrets, so this
/// type does not implement `Debug`.
#[derive(Clone, Default)]
pub struct Launch {
    /// The command line, starting with the program.
    pub words: Vec<OsString>,
    /// The environment that the process started with.
    pub environment: BTreeMap<String, OsString>,
    /// The current working directory, with the links through which a shell has entered it.
    pub directory: PathBuf,
    /// The real user id, or the effective one if root has started the process.
    pub uid: u32,
    /// The group id, chosen in the same way.
    pub gid: u32,
    /// The supplementary group ids.
    pub groups: Vec<u32>,
    /// The user's name, if `/etc/passwd` has it.
    pub user: Option<String>,
    /// The file mode creation mask.
    pub umask: Option<u32>,
    /// The text of `/proc/PID/cgroup`.
    pub cgroups: String,
}

impl Launch {
    /// Reads the launch of the process `pid`.
    ///
    /// # Errors
    /// Fails if the process has ended, or if it belongs to another user and the caller is not root.
    pub fn of(pid: u32) -> io::Result<Self> {
        let file = |name: &str| format!("/proc/{pid}/{name}");
        let status = String::from_utf8_lossy(&fs::read(file("status"))?).into_owned();
        let owner = |key| owner(&status, key).ok_or(io::ErrorKind::InvalidData);
        let uid = owner("Uid:")?;
        let umask = status.lines().find_map(|line| line.strip_prefix("Umask:"));
        let (environment, directory) = (variables(&fs::read(file("environ"))?), fs::read_link(file("cwd"))?);
        let named = environment.get("PWD").map(PathBuf::from);
        let named =
            named.filter(|dir| dir.is_absolute() && dir.canonicalize().is_ok_and(|dir| dir == directory));
        Ok(Self {
            umask: umask.and_then(|mask| u32::from_str_radix(mask.trim(), 8).ok()),
            cgroups: fs::read_to_string(file("cgroup")).unwrap_or_default(),
            words: words(&fs::read(file("cmdline"))?),
            environment,
            directory: named.unwrap_or(directory),
            uid,
            gid: owner("Gid:")?,
            groups: ids(&status, "Groups:"),
            user: fs::read_to_string("/etc/passwd").ok().and_then(|accounts| name_in(&accounts, uid)),
        })
    }

    /// Returns the value of an environment variable, unless it is unset or empty.
    pub fn variable(&self, name: &str) -> Option<String> {
        let value = self.environment.get(name).filter(|value| !value.is_empty())?;
        Some(value.to_string_lossy().into_owned())
    }
}

fn strings(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.trim_suffix(&[0]).split(|&byte| byte == 0)
}

pub(crate) fn words(bytes: &[u8]) -> Vec<OsString> {
    strings(bytes).map(|word| OsString::from_vec(word.to_vec())).collect()
}

pub(crate) fn variables(bytes: &[u8]) -> BTreeMap<String, OsString> {
    let variable = |entry: &[u8]| {
        let at = entry.iter().position(|&byte| byte == b'=')?;
        Some((
            String::from_utf8_lossy(&entry[..at]).into_owned(),
            OsString::from_vec(entry[at + 1..].to_vec()),
        ))
    };
    strings(bytes).filter_map(variable).collect()
}

/// Prefers the real id, because any user can give a set-user-ID program a server's command line.
pub(crate) fn owner(status: &str, key: &str) -> Option<u32> {
    let [real, effective, ..] = ids(status, key)[..] else { return None };
    Some(if real == 0 { effective } else { real })
}

/// Returns the numbers in the line of `/proc/PID/status` that starts with `key`.
fn ids(status: &str, key: &str) -> Vec<u32> {
    let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
    line.split_whitespace().filter_map(|id| id.parse().ok()).collect()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn launch_of_this_process_matches_its_own_view() {
        let launch = Launch::of(std::process::id()).unwrap();
        assert_eq!(launch.words, std::env::args_os().collect::<Vec<_>>());
        assert_eq!(launch.directory.canonicalize().unwrap(), std::env::current_dir().unwrap());
        assert_eq!(launch.variable("PATH"), std::env::var("PATH").ok());
        assert_eq!(launch.uid, fs::metadata("/proc/self").unwrap().uid());
    }

    #[test]
    fn value_of_a_variable_may_contain_an_equals_sign() {
        let found = variables(b"A=-Db=c\0junk\0B=\0");
        assert_eq!(Vec::from_iter(found), [("A".into(), "-Db=c".into()), ("B".into(), OsString::new())]);
    }

    #[test]
    fn process_belongs_to_root_only_if_both_ids_say_so() {
        let owners = ["Uid: 7 0 0 0", "Uid: 0 7 0 7", "Uid: 0 0 0 0"].map(|line| owner(line, "Uid:"));
        assert_eq!(owners, [Some(7), Some(7), Some(0)]);
    }
}
