//! An ensemble member: a server process in its own network namespace, with its data on a small private tmpfs.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use zabra_testkit::{HarnessError, Host, Lab, LabError, Program, ZooCfg, four_letter, write_myid};

/// Client port, the same in every namespace.
const CLIENT_PORT: u16 = 2181;
/// Port on which the leader accepts learners.
const QUORUM_PORT: u16 = 2888;
/// Leader election port.
const ELECTION_PORT: u16 = 3888;
/// The value of `diskReserveBytes`, unless a server could not send its clients elsewhere.
pub(crate) const DISK_RESERVE: u64 = 32 << 20;
/// Size of each server's tmpfs.
const DISK: &str = "256m";
/// Maximum time for a signal to take effect.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(10);

/// `tickTime` in milliseconds. Kept short so that a run triggers many timeouts.
pub(crate) const TICK_MS: u64 = 500;

/// A server of the ensemble.
#[derive(Debug)]
pub(crate) struct Member {
    host: Host,
    address: IpAddr,
    home: PathBuf,
    program: Program,
    child: Option<Child>,
    mounted: bool,
}

impl Member {
    /// Mounts the server's tmpfs and writes its configuration.
    ///
    /// # Errors
    /// Fails if mounting or writing a file fails.
    pub(crate) fn new(
        lab: &Lab,
        host: Host,
        home: PathBuf,
        program: Program,
        reserve: u64,
    ) -> Result<Self, HarnessError> {
        let address = lab.address(host).into();
        let mut member = Self { host, address, home, program, child: None, mounted: false };
        member.prepare(lab, reserve).map_err(|source| HarnessError::Io {
            doing: format!("preparing server {host} in {}", member.home.display()),
            source,
        })?;
        Ok(member)
    }

    fn prepare(&mut self, lab: &Lab, reserve: u64) -> io::Result<()> {
        let data = self.data();
        fs::create_dir_all(&data)?;
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={DISK}"), "zabra-chaos"])
            .arg(&data)
            .status()?;
        if !mounted.success() {
            return Err(io::Error::other("mount -t tmpfs failed; root is needed"));
        }
        self.mounted = true;
        write_myid(&data, self.host)?;
        let mut config = ZooCfg::new()
            .with_data_dir(&data)
            .with("clientPort", CLIENT_PORT)
            .with_ticks(TICK_MS, 20, 4)
            .with("maxClientCnxns", 0)
            .with("diskReserveBytes", reserve)
            .with("maxSessionTimeout", 60_000)
            .without_admin_server()
            .with_four_letter_words();
        for host in lab.hosts() {
            config.set_server(host, format!("{}:{QUORUM_PORT}:{ELECTION_PORT}", lab.address(host)));
        }
        config.write(self.home.join("zoo.cfg"))
    }

    /// Returns the host that this server runs on.
    pub(crate) fn host(&self) -> Host {
        self.host
    }

    /// Returns the address that clients connect to.
    pub(crate) fn client_address(&self) -> SocketAddr {
        (self.address, CLIENT_PORT).into()
    }

    /// Returns the leader election address, which is open whenever the server is running.
    pub(crate) fn election_address(&self) -> SocketAddr {
        (self.address, ELECTION_PORT).into()
    }

    fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    /// Starts the server process without waiting for it to become ready.
    ///
    /// # Errors
    /// Fails if the process cannot be spawned.
    pub(crate) fn start(&mut self, lab: &Lab) -> Result<(), HarnessError> {
        let config = self.home.join("zoo.cfg");
        let arguments: Vec<_> = match &self.program {
            Program::Native(argv) => argv.clone(),
            Program::Java { before_properties, after_properties } => {
                before_properties.iter().chain(after_properties).cloned().collect()
            }
        };
        let spawn = || -> io::Result<Child> {
            let log = File::options().create(true).append(true).open(self.log())?;
            let again = log.try_clone()?;
            lab.command(self.host, &arguments[0])
                .args(&arguments[1..])
                .arg(&config)
                .current_dir(&self.home)
                .stdin(Stdio::null())
                .stdout(log)
                .stderr(again)
                .spawn()
        };
        let child = spawn()
            .map_err(|source| HarnessError::Io { doing: format!("starting server {}", self.host), source })?;
        self.child = Some(child);
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.home.join("server.log")
    }

    /// Returns the last `lines` lines of the server's log.
    pub(crate) fn log_tail(&self, lines: usize) -> String {
        let log = fs::read(self.log()).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let all: Vec<&str> = log.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Returns whether `srvr` reports the server as the leader.
    pub(crate) fn leads(&self) -> bool {
        let answer = four_letter(self.client_address(), "srvr", Duration::from_secs(1));
        answer.is_ok_and(|answer| answer.contains("Mode: leader"))
    }

    /// Returns whether the process exists, either running or stopped.
    pub(crate) fn is_alive(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Kills the server with SIGKILL.
    ///
    /// # Errors
    /// Fails if the process cannot be killed or reaped.
    pub(crate) fn kill(&mut self) -> Result<(), LabError> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        child
            .kill()
            .and_then(|()| child.wait())
            .map(drop)
            .map_err(|error| LabError::NoEffect(format!("server {} cannot be killed: {error}", self.host)))
    }

    /// Pauses the server with SIGSTOP, or resumes it with SIGCONT.
    ///
    /// # Errors
    /// Fails if the process does not change state in time.
    pub(crate) fn pause(&mut self, pause: bool) -> Result<(), LabError> {
        let Some(pid) = self.child.as_ref().map(Child::id) else { return Ok(()) };
        // Send the signal with the `kill` program, which reports an error if the process is gone.
        let signal = if pause { "-STOP" } else { "-CONT" };
        let sent = Command::new("kill").args([signal, &pid.to_string()]).status();
        let deadline = Instant::now() + SIGNAL_TIMEOUT;
        while sent.as_ref().is_ok_and(|status| status.success()) && Instant::now() < deadline {
            if is_stopped(pid) == Some(pause) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Err(LabError::NoEffect(format!("server {} did not react to SIG{}", self.host, &signal[1..])))
    }

    /// Fills the server's disk except for half of the reserve.
    ///
    /// # Errors
    /// Fails if the disk cannot be filled.
    pub(crate) fn fill_disk_nearly(&self) -> Result<(), LabError> {
        let fill = || -> io::Result<()> {
            let free = Command::new("df").args(["--output=avail", "-B1"]).arg(self.data()).output()?;
            let free =
                String::from_utf8_lossy(&free.stdout).lines().nth(1).and_then(|it| it.trim().parse().ok());
            let free: u64 = free.ok_or_else(|| io::Error::other("df did not report the free space"))?;
            let mut ballast = io::repeat(0xba).take(free.saturating_sub(DISK_RESERVE / 2));
            io::copy(&mut ballast, &mut File::create(self.data().join("ballast"))?).map(drop)
        };
        fill().map_err(|error| LabError::NoEffect(format!("the disk of server {}: {error}", self.host)))
    }

    /// Fills the server's disk completely, or frees the space again.
    ///
    /// # Errors
    /// Fails if the disk is not full after filling it, or is still full after freeing it.
    pub(crate) fn fill_disk(&mut self, fill: bool) -> Result<(), LabError> {
        let ballast = self.data().join("ballast");
        let broken =
            |error: io::Error| LabError::NoEffect(format!("the disk of server {}: {error}", self.host));
        if !fill {
            fs::remove_file(&ballast).map_err(broken)?;
            return if has_room(&self.data()) {
                Ok(())
            } else {
                Err(broken(io::ErrorKind::StorageFull.into()))
            };
        }
        let mut file = File::create(&ballast).map_err(broken)?;
        let mut chunk = vec![0xba; 1 << 20];
        while !chunk.is_empty() {
            match file.write(&chunk) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    let half = chunk.len() / 2;
                    chunk.truncate(half);
                }
                Err(error) => return Err(broken(error)),
            }
        }
        if has_room(&self.data()) {
            return Err(LabError::NoEffect(format!("the disk of server {} is not full", self.host)));
        }
        Ok(())
    }
}

/// Returns whether one more page can be written to `dir`.
fn has_room(dir: &Path) -> bool {
    let probe = dir.join("probe");
    let written = fs::write(&probe, [1; 4096]).is_ok();
    // The file may not have been created.
    let _ = fs::remove_file(&probe);
    written
}

/// Returns whether `/proc` shows the process as stopped, or `None` if it no longer exists.
fn is_stopped(pid: u32) -> Option<bool> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let state = stat.rsplit_once(") ")?.1.chars().next()?;
    Some(state == 'T')
}

impl Drop for Member {
    fn drop(&mut self) {
        // SIGKILL also kills stopped processes. Cleanup is best effort, so errors are ignored.
        let _ = self.kill();
        if self.mounted {
            let _ = Command::new("umount").arg("-l").arg(self.data()).status();
        }
    }
}
