//! The socket through which `corral key rotate` talks to the `corral up` process of the same data directory.
//!
//! The API cannot carry the new key, because not every host serves it, and the holder of the old key can impersonate it.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net;
use std::path::Path;
use std::time::Duration;

use rustix::process::geteuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

/// The maximum size of a message in bytes.
const MESSAGE_MAX: u64 = 1 << 20;

/// How long the process waits for a request after a connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Gives a host the new key.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The new key.
    pub key: String,
    /// The names or IDs of the hosts for which the rotation does not wait.
    pub without: Vec<String>,
    /// Whether the cloud switches to the new key if all hosts have it.
    pub is_confirmed: bool,
}

/// The state of a rotation, as one host sees it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The host has the new key. The cloud can switch unless there are obstacles.
    Staged {
        /// The reasons why the cloud cannot switch yet.
        obstacles: Vec<String>,
    },
    /// The host has the new key, but reaches the cluster state with neither key.
    Disconnected,
    /// The host is restarting with the new key, or waits for a quorum that has it.
    Switching,
    /// The host and the cluster state have the new key.
    Switched {
        /// The hosts that have not connected with the new key.
        stragglers: Vec<String>,
        /// The names of all root administrators.
        administrators: Vec<String>,
        /// The secrets that the holders of the old key could read.
        exposed: Vec<String>,
    },
}

pub(super) type Answer = Result<Progress, String>;

/// An abstract socket leaves no file that would disturb a copy of the data directory.
fn address(data: &Path) -> io::Result<net::SocketAddr> {
    let directory = data.metadata()?;
    net::SocketAddr::from_abstract_name(format!("corral-rotation-{}-{}", directory.dev(), directory.ino()))
}

pub(super) fn listen(data: &Path) -> io::Result<UnixListener> {
    let listener = net::UnixListener::bind_addr(&address(data)?)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Reads the request of root or of this process's user.
pub(super) async fn receive(stream: &mut UnixStream) -> io::Result<Request> {
    if ![0, geteuid().as_raw()].contains(&stream.peer_cred()?.uid()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    timeout(REQUEST_TIMEOUT, read(stream)).await?
}

/// Sends a request, and waits for the answer.
pub(super) async fn ask(data: &Path, request: &Request) -> io::Result<Answer> {
    let stream = net::UnixStream::connect_addr(&address(data)?)?;
    stream.set_nonblocking(true)?;
    let mut stream = UnixStream::from_std(stream)?;
    // Any user can bind an abstract socket, but only Corral's user can create the lock file.
    if ![0, data.join("lock").metadata()?.uid()].contains(&stream.peer_cred()?.uid()) {
        return Err(io::Error::other("the socket belongs to another user"));
    }
    write(&mut stream, request).await?;
    read(&mut stream).await
}

pub(super) async fn write(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    stream.shutdown().await
}

async fn read<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    stream.take(MESSAGE_MAX).read_to_end(&mut bytes).await?;
    Ok(serde_json::from_slice(&bytes)?)
}
