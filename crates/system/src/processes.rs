//! Inspects other processes through `/proc`: which one listens on a port, which ones are servers, and which
//! data directories they use. Finds nothing if `/proc` is missing or a process belongs to another user.

use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use zabra_config::properties::Properties;
use zabra_storage::{DataDirs, VERSION_DIR};

use crate::launch::words;
use crate::proc_files::{TcpState, all_tcp_sockets, pids};

/// The main classes of the ZooKeeper server.
const ZOOKEEPER_CLASSES: [&str; 2] =
    ["org.apache.zookeeper.server.quorum.QuorumPeerMain", "org.apache.zookeeper.server.ZooKeeperServerMain"];

/// Maximum number of characters shown of a command line.
const COMMAND_SHOWN_MAX: usize = 120;

/// The maximum size in bytes of another process's configuration file.
const CONFIG_LEN_MAX: u64 = 16 << 20;

/// A running Zabra or Apache ZooKeeper server process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerProcess {
    /// The process id.
    pub pid: u32,
    /// Whether the process is Apache ZooKeeper rather than Zabra.
    pub is_zookeeper: bool,
    /// The positional arguments: either a configuration file, or a port, a data directory and optional
    /// settings.
    pub arguments: Vec<PathBuf>,
}

impl ServerProcess {
    /// Returns the process with this id, if it is a server.
    pub fn find(pid: u32) -> Option<Self> {
        let words = command_line(pid)?;
        let (is_zookeeper, arguments) = server_arguments(&words)?;
        Some(Self { pid, is_zookeeper, arguments })
    }

    /// Returns all servers on this host, without wrappers such as `sudo` that have a server's command line too.
    pub fn all() -> Vec<Self> {
        pids().filter_map(Self::find).filter(|server| !server.is_zookeeper || is_java(server.pid)).collect()
    }

    /// Returns whether the root directory, the configuration file and the data directories of this server are the
    /// files that the current process finds under the same paths.
    pub fn shares_files(&self) -> bool {
        let mut paths = self.data_dirs();
        paths.push(PathBuf::from("/"));
        if let [file] = &*self.arguments {
            paths.push(file.clone());
        }
        paths.iter().filter(|path| path.is_absolute()).all(|path| {
            let theirs = self.path_via_proc(path);
            !theirs.exists() || is_same(&theirs, path)
        })
    }

    /// Returns whether the server process was started with the configuration file `config`, or uses a data
    /// directory specified in that file. `config` may also be the data directory itself.
    pub fn runs_with(&self, config: &Path) -> bool {
        let is_same_file = match &*self.arguments {
            [file] => file == config || is_same(&self.path_via_proc(file), config),
            _ => false,
        };
        is_same_file
            || self.uses(&config.join(VERSION_DIR))
            || data_dirs_in(config).iter().any(|dir| self.uses(&dir.join(VERSION_DIR)))
    }

    /// Like [`Self::runs_with`], but also true if the server belongs to another user and cannot be inspected.
    pub fn may_run_with(&self, config: &Path) -> bool {
        self.runs_with(config)
            || fs::read_link(format!("/proc/{}/cwd", self.pid))
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    }

    /// Returns whether the server listens on a TCP port.
    pub fn listens_on(&self, port: u16) -> bool {
        has_one_of(self.pid, &sockets_on(port))
    }

    /// Returns whether this server process keeps its snapshots or logs in `dir`, which is a `version-2`
    /// directory.
    fn uses(&self, dir: &Path) -> bool {
        self.data_dirs().iter().any(|own| is_same(&self.path_via_proc(own).join(VERSION_DIR), dir))
    }

    fn data_dirs(&self) -> Vec<PathBuf> {
        match &*self.arguments {
            [file] => data_dirs_in(&self.path_via_proc(file)),
            [_, data_dir, ..] => vec![data_dir.clone()],
            [] => Vec::new(),
        }
    }

    /// Translates a path as the server process sees it into a path under `/proc` that the current process can
    /// open. This works even if the server runs in another container.
    fn path_via_proc(&self, path: &Path) -> PathBuf {
        let process = PathBuf::from(format!("/proc/{}", self.pid));
        match path.strip_prefix("/") {
            Ok(below) => process.join("root").join(below),
            Err(_) => process.join("cwd").join(path),
        }
    }
}

impl fmt::Display for ServerProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_zookeeper { "Apache ZooKeeper" } else { "Zabra" };
        write!(f, "process {} ({kind}", self.pid)?;
        for argument in &self.arguments {
            write!(f, " {}", argument.display())?;
        }
        f.write_str(")")
    }
}

/// Finds an Apache ZooKeeper process that uses one of these data directories. ZooKeeper does not lock its
/// directories, so this inspects the command lines of running processes.
pub(crate) fn zookeeper_server_on(dirs: &DataDirs) -> Option<ServerProcess> {
    pids()
        .filter(|&pid| is_java(pid))
        .filter_map(ServerProcess::find)
        .find(|server| server.is_zookeeper && (server.uses(&dirs.snapshots) || server.uses(&dirs.logs)))
}

/// Returns a hint to append to the error for a failed port bind. The hint identifies the process that is
/// using the port, or suggests what to check.
pub fn bind_hint(error: &io::Error, port: u16) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => match listener_on(port) {
            Some(process) => format!("; {process} listens there"),
            None => "; is another server running there?".to_owned(),
        },
        io::ErrorKind::AddrNotAvailable => "; is this an address of this machine?".to_owned(),
        _ => String::new(),
    }
}

/// Returns the id of the process that listens on a TCP port, unless several do so at different addresses.
pub fn pid_listening_on(port: u16) -> Option<u32> {
    let sockets = sockets_on(port);
    let (first, others) = sockets.split_at_checked(1)?;
    let pid = pids().find(|&pid| has_one_of(pid, first))?;
    others.chunks(1).all(|socket| has_one_of(pid, socket)).then_some(pid)
}

/// Describes the process that listens on a TCP port.
fn listener_on(port: u16) -> Option<String> {
    let pid = pid_listening_on(port)?;
    Some(match ServerProcess::find(pid) {
        Some(server) => server.to_string(),
        None => format!("process {pid} ({})", format_command_line(&command_line(pid).unwrap_or_default())),
    })
}

/// Returns the sockets that listen on `port`, as the targets of the links in `/proc/PID/fd`.
fn sockets_on(port: u16) -> Vec<PathBuf> {
    let sockets =
        all_tcp_sockets().filter(|it| it.state == TcpState::Listen && it.local_address.port() == port);
    sockets.map(|socket| format!("socket:[{}]", socket.inode).into()).collect()
}

fn has_one_of(pid: u32, sockets: &[PathBuf]) -> bool {
    let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.any(|file| fs::read_link(file.path()).is_ok_and(|to| sockets.contains(&to)))
}

fn is_java(pid: u32) -> bool {
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with(b"java"))
}

fn command_line(pid: u32) -> Option<Vec<PathBuf>> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(words(&bytes).into_iter().map(PathBuf::from).collect())
}

/// Parses a process's command line. For a Zabra or ZooKeeper server, returns a flag that is true for
/// ZooKeeper, and the positional arguments. Returns `None` for other programs.
pub(crate) fn server_arguments(words: &[PathBuf]) -> Option<(bool, Vec<PathBuf>)> {
    let class =
        words.iter().position(|word| ZOOKEEPER_CLASSES.iter().any(|class| word.as_os_str() == *class));
    if let Some(class) = class {
        return Some((true, words[class + 1..].to_vec()));
    }
    let [program, command, arguments @ ..] = words else { return None };
    if !program.file_name()?.to_str()?.starts_with("zabra") || command.as_os_str() != "server" {
        return None;
    }
    const OPTIONS_WITH_VALUE: [&str; 7] =
        ["--log-format", "--port", "--data", "--join", "--address", "--auth", "--id"];
    let mut plain = Vec::new();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        match argument.to_str() {
            Some(option) if OPTIONS_WITH_VALUE.contains(&option) => drop(arguments.next()),
            Some(option) if option.starts_with("--") => {}
            _ => plain.push(argument.clone()),
        }
    }
    Some((false, plain))
}

/// Reads `dataDir` and `dataLogDir` from a configuration file, without validating the rest of it.
fn data_dirs_in(config: &Path) -> Vec<PathBuf> {
    // Another user's process may name a FIFO or a huge file.
    let is_plausible = fs::metadata(config).is_ok_and(|file| file.is_file() && file.len() <= CONFIG_LEN_MAX);
    let bytes = is_plausible.then(|| fs::read(config).ok()).flatten();
    let Some(properties) = bytes.and_then(|bytes| Properties::read(&bytes).ok()) else {
        return Vec::new();
    };
    ["dataDir", "dataLogDir"]
        .iter()
        .filter_map(|key| Some(PathBuf::from(&properties.get(key)?.value)))
        .collect()
}

fn is_same(one: &Path, other: &Path) -> bool {
    let id = |path| fs::metadata(path).map(|file: fs::Metadata| (file.dev(), file.ino()));
    matches!((id(one), id(other)), (Ok(one), Ok(other)) if one == other)
}

/// Formats a command line for display.
pub(crate) fn format_command_line(words: &[PathBuf]) -> String {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let line: String = words.join(" ").chars().filter(|c| !c.is_control()).collect();
    match line.char_indices().nth(COMMAND_SHOWN_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(line: &str) -> Option<(bool, Vec<PathBuf>)> {
        server_arguments(&line.split(' ').map(PathBuf::from).collect::<Vec<_>>())
    }

    #[test]
    fn server_processes_are_recognized_by_their_command_line() {
        let found = |is_zookeeper, words: &[&str]| {
            Some((is_zookeeper, words.iter().map(PathBuf::from).collect::<Vec<_>>()))
        };
        for (line, expected) in [
            ("/usr/bin/zabra server /etc/zoo.cfg", found(false, &["/etc/zoo.cfg"])),
            ("zabra server --log-format json zoo.cfg", found(false, &["zoo.cfg"])),
            ("zabra server 2181 /data", found(false, &["2181", "/data"])),
            (
                "java -cp x -Da=b org.apache.zookeeper.server.quorum.QuorumPeerMain /etc/zoo.cfg",
                found(true, &["/etc/zoo.cfg"]),
            ),
            ("zabra shell server", None),
            ("vi /etc/zoo.cfg", None),
            ("/usr/bin/zabra", None),
            ("", None),
        ] {
            assert_eq!(arguments(line), expected, "{line}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn process_listening_on_a_port_is_identified() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let description = listener_on(port).unwrap();
        assert!(description.starts_with(&format!("process {} (", std::process::id())), "{description}");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn no_process_is_named_if_several_listen_on_the_port() {
        let ours = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = ours.local_addr().unwrap().port();
        let theirs = std::os::fd::OwnedFd::from(std::net::TcpListener::bind(("127.0.0.2", port)).unwrap());
        assert_eq!(pid_listening_on(port), Some(std::process::id()));
        let mut child = std::process::Command::new("sleep").arg("60").stdin(theirs).spawn().unwrap();
        let pid = pid_listening_on(port);
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(pid, None);
    }
}
