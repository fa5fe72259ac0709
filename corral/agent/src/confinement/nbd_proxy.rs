//! A process that forwards NBD connections, and restricts their handshakes. QEMU's NBD server cannot authenticate a client
//! for a single export, and lists all exports to every client. The proxy has two uses:
//!
//! - The *gate* of a storage daemon refuses to list exports, so that an export's name can hold a secret token.
//! - A *relay* lets the system user of one VM open one export, whose token only the relay knows.
//!
//! After the handshake, the proxy copies bytes in both directions, and a connection ends if either side ends it. Fencing
//! therefore works as without a proxy. The process keeps running when Corral exits, as the VMs do.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use rustix::net::{Shutdown, shutdown, sockopt};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use zabra_system::proc_files::{TcpState, tcp_sockets};

const ARGUMENT: &str = "--nbd-proxy";

/// Holds the [`Proxy`]. Unlike the command line, the environment is hidden from other users.
const VARIABLE: &str = "CORRAL_NBD_PROXY";

/// How long a client may be silent during its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// The time without traffic before a keepalive is sent, and between two keepalives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The highest number of unanswered keepalives that Linux allows. Only a reset should end a connection, because a host
/// that is merely cut off may still carry out the connection's requests.
const KEEPALIVE_COUNT: u32 = 127;

/// The maximum length in bytes of the data of an option or of its reply.
const DATA_MAX: u32 = 16 << 10;

const BUFFER_BYTES: usize = 256 << 10;

const OPTION_MAGIC: &[u8; 8] = b"IHAVEOPT";
const REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;

const OPTION_EXPORT_NAME: u32 = 1;
const OPTION_GO: u32 = 7;
/// `INFO`, `GO`, `LIST_META_CONTEXT` and `SET_META_CONTEXT`, whose data starts with the length and the name of an export.
const OPTIONS_WITH_NAME: [u32; 4] = [6, OPTION_GO, 9, 10];
/// `ABORT`, `STRUCTURED_REPLY` and `EXTENDED_HEADERS`.
const OPTIONS_WITHOUT_NAME: [u32; 3] = [2, 8, 11];

const REPLY_ACK: u32 = 1;
const REPLY_INFO: u32 = 3;
/// The start of the data of a `REPLY_INFO` that holds the export's name.
const INFO_NAME: [u8; 2] = [0, 1];
const REPLY_IS_ERROR: u32 = 1 << 31;
const REPLY_UNSUPPORTED: u32 = REPLY_IS_ERROR | 1;

/// The job of a proxy process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Proxy {
    /// Forwards to the storage daemon's Unix socket. The process's stdout must be the daemon's PID file.
    Gate(PathBuf),
    /// Forwards the connections of `user` to one export, whichever name the client asks for.
    Relay { user: u32, server: SocketAddr, export: String },
}

impl Proxy {
    /// Returns the command that starts this process's executable as the proxy.
    pub(crate) fn command(&self, listener: TcpListener) -> io::Result<Command> {
        // This path works even after an upgrade has replaced the executable's file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("corral-nbd").arg(ARGUMENT).env_clear().env(VARIABLE, serde_json::to_string(self)?);
        command.stdin(OwnedFd::from(listener)).stdout(Stdio::null()).stderr(Stdio::null());
        // The signals that stop Corral must not reach the proxy.
        command.process_group(0);
        Ok(command)
    }

    fn run(self) -> io::Result<()> {
        // Other processes of the same user must not read the token.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        let listener = TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
        if let Self::Relay { .. } = self {
            self.accept(&listener);
        }
        thread::Builder::new().spawn(move || self.accept(&listener))?;
        // The daemon locks the file until it exits. The gate then frees the port for the next daemon.
        while fcntl_lock(io::stdout(), FlockOperation::LockShared) == Err(Errno::INTR) {}
        Ok(())
    }

    fn accept(&self, listener: &TcpListener) {
        for client in listener.incoming() {
            let proxy = self.clone();
            if client.and_then(|client| thread::Builder::new().spawn(move || proxy.serve(client))).is_err() {
                // The process has run out of descriptors or threads.
                thread::sleep(Duration::from_millis(100));
            }
        }
    }

    fn serve(&self, client: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let (server, export): (OwnedFd, _) = match self {
            Self::Gate(socket) => (UnixStream::connect(socket)?.into(), None),
            Self::Relay { user, server, export } => {
                // The kernel's list can skip an entry while other sockets come and go.
                if (0..5).find_map(|_| peer_user(&client)) != Some(*user) {
                    return Err(ErrorKind::PermissionDenied.into());
                }
                let server = TcpStream::connect(server)?;
                server.set_nodelay(true)?;
                keep_alive(&server)?;
                (server.into(), Some(export.as_str()))
            }
        };
        let server = File::from(server);
        client.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        negotiate(&client, &server, export)?;
        client.set_read_timeout(None)?;
        forward(&client, &server)
    }
}

/// Copies bytes in both directions until the server ends the connection.
fn forward(client: &TcpStream, server: &File) -> io::Result<()> {
    let end = || {
        let _ = (shutdown(client, Shutdown::Both), shutdown(server, Shutdown::Both));
    };
    let requests = || {
        let _ = copy(client, server);
        let _ = shutdown(server, Shutdown::Write);
    };
    let replies = || {
        let _ = copy(server, client);
        end();
    };
    thread::scope(|scope| {
        let started = thread::Builder::new()
            .spawn_scoped(scope, requests)
            .and_then(|_| thread::Builder::new().spawn_scoped(scope, replies));
        // If the client's host is dead, `replies` blocks in a write and misses the hangup. QEMU then cannot delete the
        // export, because its own write to the Unix socket ends only when this process closes the socket.
        while started.is_ok() && poll(&mut [PollFd::new(server, PollFlags::HUP)], None) == Err(Errno::INTR) {}
        end();
        started.map(drop)
    })
}

/// Runs the proxy and returns the exit code, if an agent has started this process for that purpose. An executable that runs
/// an agent must call this function before it parses its arguments.
pub fn run_nbd_proxy() -> Option<ExitCode> {
    std::env::args_os().nth(1).filter(|argument| argument == ARGUMENT)?;
    let proxy = std::env::var(VARIABLE).ok().and_then(|text| serde_json::from_str::<Proxy>(&text).ok());
    Some(if proxy.is_some_and(|proxy| proxy.run().is_ok()) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Turns on TCP keepalive for a connection to a storage host, so that the client notices a reset of that host.
pub(crate) fn keep_alive(socket: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(socket, KEEPALIVE_COUNT)?;
    Ok(sockopt::set_socket_keepalive(socket, true)?)
}

/// Returns the user who owns the other end of an established IPv4 connection within this host.
fn peer_user(client: &TcpStream) -> Option<u32> {
    let wanted = (client.peer_addr().ok()?, client.local_addr().ok()?);
    let mut sockets = tcp_sockets("/proc/self/net/tcp").ok()?.into_iter();
    Some(
        sockets
            .find(|it| it.state == TcpState::Established && (it.local_address, it.remote_address) == wanted)?
            .uid,
    )
}

/// Forwards the handshake, one option at a time, until an export is open. `export` replaces the names that the client sends.
fn negotiate(
    mut client: impl Read + Write,
    mut server: impl Read + Write,
    export: Option<&str>,
) -> io::Result<()> {
    // The server's greeting, and the client's flags.
    client.write_all(&read::<18>(&mut server)?)?;
    server.write_all(&read::<4>(&mut client)?)?;
    loop {
        if read::<8>(&mut client)? != *OPTION_MAGIC {
            return Err(ErrorKind::InvalidData.into());
        }
        let option = u32::from_be_bytes(read(&mut client)?);
        let mut data = read_data(&mut client)?;
        let has_name = option == OPTION_EXPORT_NAME || OPTIONS_WITH_NAME.contains(&option);
        if !has_name && !OPTIONS_WITHOUT_NAME.contains(&option) {
            let fields = [option, REPLY_UNSUPPORTED, 0].map(u32::to_be_bytes);
            client.write_all(&[&REPLY_MAGIC.to_be_bytes()[..], fields.as_flattened()].concat())?;
            continue;
        }
        match export {
            Some(name) if option == OPTION_EXPORT_NAME => data = name.into(),
            Some(name) if has_name => {
                let mut rest = &data[..];
                read_data(&mut rest)?;
                data = [&with_length(name.as_bytes())[..], rest].concat();
            }
            _ => {}
        }
        server.write_all(&[&OPTION_MAGIC[..], &option.to_be_bytes(), &with_length(&data)].concat())?;
        // The server closes the connection if it has no such export.
        if option == OPTION_EXPORT_NAME {
            return Ok(());
        }
        loop {
            let (start, kind) = (read::<12>(&mut server)?, read::<4>(&mut server)?);
            let (number, mut data) = (u32::from_be_bytes(kind), read_data(&mut server)?);
            // The server repeats the name, and with it the token, on request and in its errors.
            if export.is_some() && number == REPLY_INFO && data.starts_with(&INFO_NAME) {
                continue;
            }
            if export.is_some() && number & REPLY_IS_ERROR != 0 {
                data.clear();
            }
            client.write_all(&[&start[..], &kind, &with_length(&data)].concat())?;
            match number {
                REPLY_ACK if option == OPTION_GO => return Ok(()),
                kind if kind == REPLY_ACK || kind & REPLY_IS_ERROR != 0 => break,
                _ => {}
            }
        }
    }
}

fn read<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads a length, and then that many bytes.
fn read_data(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let length = u32::from_be_bytes(read(from)?);
    if length > DATA_MAX {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut data = vec![0; length as usize];
    from.read_exact(&mut data).map(|()| data)
}

fn with_length(data: &[u8]) -> Vec<u8> {
    [&(data.len() as u32).to_be_bytes()[..], data].concat()
}

/// Like [`io::copy`], with a buffer for large requests.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => to.write_all(&buffer[..length])?,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn option(number: u32, data: &[u8]) -> Vec<u8> {
        [&OPTION_MAGIC[..], &number.to_be_bytes(), &with_length(data)].concat()
    }

    /// Returns the options that reach a server which rejects each of them.
    fn forwarded(options: &[Vec<u8>], export: Option<&str>) -> Vec<u8> {
        let ((mut client, client_side), (mut server, server_side)) =
            (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
        let rejection = [&[0; 12][..], &REPLY_UNSUPPORTED.to_be_bytes(), &[0; 4]].concat();
        server.write_all(&[vec![0; 18], rejection.repeat(options.len())].concat()).unwrap();
        client.write_all(&[vec![0, 0, 0, 3], options.concat()].concat()).unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        let _ = negotiate(&client_side, &server_side, export);
        server_side.shutdown(std::net::Shutdown::Write).unwrap();
        let mut received = Vec::new();
        server.read_to_end(&mut received).unwrap();
        received.split_off(4)
    }

    #[test]
    fn listing_never_reaches_the_server() {
        let (list, go) = (option(3, b""), option(OPTION_GO, &with_length(b"wrong")));
        assert_eq!(forwarded(&[list.clone(), go.clone(), list, option(99, b"")], None), go);
    }

    #[test]
    fn relay_replaces_every_export_name() {
        for number in OPTIONS_WITH_NAME {
            let [sent, expected] =
                [&b"other"[..], b"own"].map(|name| option(number, &[with_length(name), vec![0; 2]].concat()));
            assert_eq!(forwarded(&[sent], Some("own")), expected);
            assert_eq!(forwarded(&[option(number, &[0, 0, 0, 9, 1])], Some("own")), b"");
        }
        assert_eq!(forwarded(&[option(1, b"other")], Some("own")), option(1, b"own"));
    }

    #[test]
    fn relay_does_not_repeat_its_token() {
        let ((mut client, client_side), (mut server, server_side)) =
            (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
        let reply = |kind: u32, data: &[u8]| [&[0; 12][..], &kind.to_be_bytes(), &with_length(data)].concat();
        let replies = [reply(REPLY_INFO, b"\0\x01token"), reply(REPLY_IS_ERROR | 6, b"no export token")];
        server.write_all(&[vec![0; 18], replies.concat()].concat()).unwrap();
        client.write_all(&[vec![0; 4], option(OPTION_GO, &with_length(b""))].concat()).unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        negotiate(client_side, server_side, Some("token")).unwrap_err();
        let mut received = Vec::new();
        client.read_to_end(&mut received).unwrap();
        assert_eq!(received[18..], reply(REPLY_IS_ERROR | 6, b""));
    }

    #[test]
    fn hangup_of_the_server_ends_a_connection_whose_client_has_stopped_reading() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, server_side) = UnixStream::pair().unwrap();
        let (ended, has_ended) = std::sync::mpsc::channel();
        thread::spawn(move || {
            ended.send(forward(&listener.accept().unwrap().0, &OwnedFd::from(server_side).into()))
        });
        // Fill every buffer on the way to the client.
        server.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
        while server.write_all(&[0; 1 << 12]).is_ok() {}
        server.shutdown(std::net::Shutdown::Both).unwrap();
        has_ended.recv_timeout(Duration::from_secs(60)).expect("the connection should end").unwrap();
    }

    #[test]
    fn user_of_a_local_client_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let accepted = listener.accept().unwrap().0;
        assert_eq!((0..5).find_map(|_| peer_user(&accepted)), Some(rustix::process::geteuid().as_raw()));
    }
}
