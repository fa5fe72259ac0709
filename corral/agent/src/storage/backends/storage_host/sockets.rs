//! Reaches the TCP connections of QEMU's processes on this host.
//!
//! A storage host that is reset forgets its connections without closing them. If it had received a request before, QEMU
//! waits for the response forever, because libvirt cannot turn on TCP keepalive for an NBD disk. The agent turns it on
//! instead. The restarted host answers the next keepalive with a reset, the request fails, and the guest is paused
//! until the agent resumes it on a new connection.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::{fs, io};

use rustix::io::Errno;
use rustix::net::sockopt;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use crate::confinement::nbd_proxy;

/// Returns the processes whose names start with `qemu`.
pub(in crate::storage) fn qemu_processes() -> impl Iterator<Item = Pid> {
    let is_qemu =
        |pid: &u32| fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with(b"qemu"));
    zabra_system::proc_files::pids().filter(is_qemu).filter_map(|pid| Pid::from_raw(pid.cast_signed()))
}

/// Returns duplicates of a process's connected TCP sockets, each with its peer. This needs the right to trace the process.
fn connections(pid: Pid) -> io::Result<Vec<(TcpStream, SocketAddr)>> {
    let with_peer = |socket: TcpStream| socket.peer_addr().ok().map(|peer| (socket, peer));
    Ok(sockets(pid)?.into_iter().filter_map(with_peer).collect())
}

/// Returns whether a process has a connected socket of any kind. This needs the right to trace the process.
pub(in crate::storage) fn has_peers(pid: Pid) -> io::Result<bool> {
    Ok(sockets(pid)?.iter().any(|socket| rustix::net::getpeername(socket).is_ok()))
}

/// Returns duplicates of all sockets of a process, of any kind.
fn sockets(pid: Pid) -> io::Result<Vec<TcpStream>> {
    let (process, mut found) = (pidfd_open(pid, PidfdFlags::empty())?, Vec::new());
    for entry in fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero()))?.flatten() {
        let is_socket =
            fs::read_link(entry.path()).is_ok_and(|it| it.to_string_lossy().starts_with("socket:"));
        let Some(number) = entry.file_name().to_str().and_then(|it| it.parse().ok()).filter(|_| is_socket)
        else {
            continue;
        };
        let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            // The process has closed the socket in the meantime.
            Err(Errno::BADF) => continue,
            socket => TcpStream::from(socket?),
        };
        found.push(socket);
    }
    Ok(found)
}

/// Turns on TCP keepalive for QEMU's connections to `servers`. Continues after an error, and returns the last one.
pub(in crate::storage) fn keep_alive(servers: &BTreeSet<SocketAddr>) -> io::Result<()> {
    let change = |pid| {
        for (socket, _) in connections(pid)?.iter().filter(|(_, peer)| servers.contains(peer)) {
            if !sockopt::socket_keepalive(socket)? {
                nbd_proxy::keep_alive(socket)?;
            }
        }
        io::Result::Ok(())
    };
    let has_exited =
        |error: &io::Error| matches!(Errno::from_io_error(error), Some(Errno::SRCH | Errno::NOENT));
    let errors: Vec<_> =
        qemu_processes().filter_map(|pid| change(pid).err()).filter(|it| !has_exited(it)).collect();
    errors.into_iter().next_back().map_or(Ok(()), Err)
}
