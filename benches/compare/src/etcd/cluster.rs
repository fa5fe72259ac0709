//! etcd servers as child processes.

use crate::Failure;
use crate::machine::first_output_line;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use zabra_testkit::free_port;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns `$ETCD_BIN`, or the etcd that `install-etcd` has installed, or else the one on the `PATH`.
fn program() -> PathBuf {
    let pinned = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.tools/debian-etcd/etcd"));
    let default = if pinned.exists() { pinned } else { Path::new("etcd") };
    std::env::var_os("ETCD_BIN").map_or_else(|| default.into(), PathBuf::from)
}

/// Returns the version of the installed etcd.
pub(crate) fn version() -> Result<String, Failure> {
    let said = first_output_line(program(), &["--version"]);
    let missing = "etcd is not installed: run `benches/compare/install-etcd`, set ETCD_BIN, or leave etcd out of --contenders";
    Ok(said.strip_prefix("etcd Version: ").ok_or(missing)?.to_owned())
}

/// Returns the command line of the member that listens for clients at `addr` and for peers at `listen`. Its peers
/// reach it at `peers[n]`.
pub(crate) fn command_line(
    n: usize,
    addr: SocketAddr,
    listen: SocketAddr,
    peers: &[SocketAddr],
) -> Vec<OsString> {
    let members: Vec<_> = peers.iter().enumerate().map(|(n, peer)| format!("e{n}=http://{peer}")).collect();
    let arguments = [
        format!("--name=e{n}"),
        format!("--listen-client-urls=http://{addr}"),
        format!("--advertise-client-urls=http://{addr}"),
        format!("--listen-peer-urls=http://{listen}"),
        format!("--initial-advertise-peer-urls=http://{}", peers[n]),
        format!("--initial-cluster={}", members.join(",")),
        // Under load, etcd would spend time on a warning for each request that takes over 100 ms.
        "--logger=zap".to_owned(),
        "--log-level=error".to_owned(),
    ];
    std::iter::once(program().into()).chain(arguments.map(OsString::from)).collect()
}

/// A cluster on loopback. Dropping it kills the servers and removes their data.
#[derive(Debug)]
pub(crate) struct Cluster {
    addrs: Vec<SocketAddr>,
    children: Vec<Child>,
    home: TempDir,
}

impl Cluster {
    /// Starts `size` servers and waits until each is healthy. `wrapper` precedes each command line, and `route`
    /// returns the address through which a peer port is reached.
    pub(crate) fn start(
        size: usize,
        data_root: &Path,
        wrapper: &[OsString],
        route: impl FnMut(SocketAddr) -> io::Result<SocketAddr>,
    ) -> Result<Self, Failure> {
        let free_addr = |_| free_port().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let free_addrs = || (0..size).map(free_addr).collect::<io::Result<Vec<_>>>();
        let (addrs, peers) = (free_addrs()?, free_addrs()?);
        let routes = peers.iter().copied().map(route).collect::<io::Result<Vec<_>>>()?;
        let home = tempfile::Builder::new().prefix("etcd-").tempdir_in(data_root)?;
        let log_path = home.path().join("log");
        let log = File::create(&log_path)?;
        let mut cluster = Self { addrs, children: Vec::new(), home };
        for (n, &addr) in cluster.addrs.iter().enumerate() {
            let argv = [wrapper, &command_line(n, addr, peers[n], &routes)].concat();
            let child = Command::new(&argv[0])
                .args(&argv[1..])
                .current_dir(cluster.home.path())
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log.try_clone()?)
                .spawn()?;
            cluster.children.push(child);
        }
        let begun = Instant::now();
        while !cluster.addrs.iter().all(|&addr| is_healthy(addr).unwrap_or(false)) {
            let exited = cluster.children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None)));
            if exited || begun.elapsed() > START_TIMEOUT {
                return Err(format!("etcd did not start. Its log:\n{}", fs::read_to_string(log_path)?).into());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(cluster)
    }

    /// Returns the servers' client addresses.
    pub(crate) fn addrs(&self) -> &[SocketAddr] {
        &self.addrs
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }
}

fn is_healthy(addr: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(b"GET /health HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.contains(r#""health":"true""#))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            // Killing fails if the server has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
