//! The dnsmasq and HAProxy processes of a gateway. They run as daemons independently of the agent, which
//! locates them through their PID files.

use std::cmp::Reverse;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;
use zabra_system::file::{Access, AtomicFile};
use zabra_system::proc_files::stat;

use super::dnsmasq;
use crate::error::{Error, unless_missing};
use crate::network::kernel::program;

/// The directory for the gateways' runtime files. Like their network namespaces, it does not survive a
/// reboot.
const RUNTIME_DIRECTORY: &str = "/run/corral";

/// A gateway's network namespace and its directory of runtime files.
#[derive(Clone, Debug)]
pub(super) struct Home {
    pub(super) namespace: String,
    pub(super) directory: PathBuf,
}

/// The unprivileged user as which a daemon runs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct User {
    name: &'static str,
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl User {
    /// Returns the user that the distribution created for `program`, or else `nobody`.
    pub(super) fn for_program(program: &'static str) -> Self {
        let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let find = |name: &'static str| {
            let line = passwd.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
            let mut ids = line.split(':').skip(1).map(|id| id.parse::<u32>().ok());
            Some(Self { name, uid: ids.next()??, gid: ids.next()?? }).filter(|user| user.uid != 0)
        };
        find(program).or_else(|| find("nobody")).unwrap_or(Self { name: "nobody", uid: 65534, gid: 65534 })
    }
}

impl Home {
    pub(super) fn new(namespace: String) -> Self {
        Self { directory: Path::new(RUNTIME_DIRECTORY).join(&namespace), namespace }
    }

    /// Returns a home in the same namespace for daemons that keep their files in a subdirectory.
    pub(super) fn subdirectory(&self, name: &str) -> Self {
        Self { namespace: self.namespace.clone(), directory: self.directory.join(name) }
    }

    /// Returns whether a process of the namespace belongs to this home. In a subdirectory, its command line must name a
    /// file there.
    fn owns(&self, pid: Pid) -> bool {
        self.directory.ends_with(&self.namespace)
            || fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).is_ok_and(|line| {
                line.split('\0').any(|argument| Path::new(argument).starts_with(&self.directory))
            })
    }

    pub(super) fn exists(&self) -> bool {
        program::is_mounted(&self.namespace)
    }

    fn namespace_file(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.namespace)
    }

    /// Creates the directory, so that unprivileged daemons can open their own files in it.
    pub(super) fn create_directory(&self) -> Result<(), Error> {
        fs::create_dir_all(&self.directory).map_err(Error::file("creating", &self.directory))?;
        for directory in [Path::new(RUNTIME_DIRECTORY), &self.directory] {
            fs::set_permissions(directory, Permissions::from_mode(0o711))
                .map_err(Error::file("setting the permissions of", directory))?;
        }
        Ok(())
    }

    pub(super) fn remove_directory(&self) -> Result<(), Error> {
        unless_missing(fs::remove_dir_all(&self.directory)).map_err(Error::file("removing", &self.directory))
    }

    /// Returns the contents of a file in the directory, or nothing if it cannot be read.
    pub(super) fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.directory.join(name)).ok()
    }

    /// Atomically replaces a file that only root and `reader` may read. Returns whether its contents changed.
    pub(super) fn write(&self, name: &str, text: &str, reader: Option<&User>) -> Result<bool, Error> {
        if self.read(name).as_deref() == Some(text) {
            return Ok(false);
        }
        let file = self.directory.join(name);
        let write = || {
            let mut next = AtomicFile::create(&file, Access::Private)?;
            next.as_file().set_permissions(Permissions::from_mode(0o400))?;
            chown(next.path(), reader.map(|user| user.uid), None)?;
            next.write_all(text.as_bytes())?;
            next.commit()
        };
        write().map(|()| true).map_err(Error::file("writing", &file))
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }

    pub(super) async fn run(
        &self,
        program: &'static str,
        args: &[&str],
        input: &str,
    ) -> Result<String, Error> {
        program::run_in(Some(&self.namespace), program, args, input).await
    }

    /// Returns the process named in `NAME.pid`, if it still runs `program` in this namespace.
    pub(super) fn process(&self, name: &str, program: &str) -> Option<Pid> {
        let pid =
            Pid::from_raw(self.read(&format!("{name}.pid"))?.trim().parse::<u32>().ok()?.try_into().ok()?)?;
        (self.runs(pid, program) && self.owns(pid)).then_some(pid)
    }

    /// Returns whether process `pid` runs `program` in this network namespace. The namespace is checked too,
    /// because the PID may have been reused.
    fn runs(&self, pid: Pid, program: &str) -> bool {
        let process = PathBuf::from(format!("/proc/{}", pid.as_raw_nonzero()));
        let identity = |path: PathBuf| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        fs::read_to_string(process.join("comm")).is_ok_and(|name| name.trim_end() == program)
            && identity(process.join("ns/net"))
                .is_some_and(|own| Some(own) == identity(self.namespace_file()))
    }

    /// Kills this home's processes of `program`, except the `spared` newest ones. Waits until they have exited.
    pub(super) async fn kill_oldest(&self, program: &'static str, spared: usize) -> Result<(), Error> {
        let entries = fs::read_dir("/proc").map_err(Error::file("listing", "/proc"))?;
        let pids = entries.filter_map(|entry| Pid::from_raw(entry.ok()?.file_name().to_str()?.parse().ok()?));
        let mut pids: Vec<_> = pids.filter(|&pid| self.runs(pid, program) && self.owns(pid)).collect();
        pids.sort_by_cached_key(|&pid| Reverse(stat(pid.as_raw_nonzero()).ok().map(|it| it.starttime)));
        for pid in pids.into_iter().skip(spared) {
            self.kill(pid, program).await?;
        }
        Ok(())
    }

    pub(super) async fn kill(&self, pid: Pid, program: &'static str) -> Result<(), Error> {
        // The call fails if the process has just exited, which the loop detects.
        let _ = kill_process(pid, Signal::KILL);
        for _ in 0..1000 {
            if !self.runs(pid, program) {
                return Ok(());
            }
            sleep(Duration::from_millis(5)).await;
        }
        let reason = format!("process {} did not exit after SIGKILL", pid.as_raw_nonzero());
        Err(Error::Program { program, reason })
    }

    /// Starts, restarts or reloads the dnsmasq process called `name`, so that it runs with `config`.
    pub(super) async fn ensure_dnsmasq(&self, name: &str, config: &dnsmasq::Config) -> Result<(), Error> {
        let (user, file) = (User::for_program("dnsmasq"), format!("{name}.conf"));
        let main = format!("user={}\npid-file={}.pid\n{}", user.name, self.path(name), config.main);
        for (table, text) in &config.tables {
            self.write(table, text, Some(&user))?;
        }
        // This copy is written after the signal, so that an agent that dies in between repeats the signal.
        let (loaded, tables) = (format!("{name}.loaded"), format!("{:?}", config.tables));
        match self.process(name, "dnsmasq") {
            Some(pid) if self.read(&file).as_ref() == Some(&main) => {
                if self.read(&loaded).as_ref() != Some(&tables) {
                    kill_process(pid, Signal::HUP)
                        .map_err(|error| Error::Program { program: "dnsmasq", reason: error.to_string() })?;
                }
            }
            running => {
                if let Some(pid) = running {
                    self.kill(pid, "dnsmasq").await?;
                }
                self.write(&file, &main, None)?;
                self.run("dnsmasq", &[&format!("--conf-file={}", self.path(&file))], "").await?;
            }
        }
        self.write(&loaded, &tables, None).map(drop)
    }
}
