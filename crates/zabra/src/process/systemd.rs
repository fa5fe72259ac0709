//! Sends status notifications to systemd, for units with `Type=notify`.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::UnixDatagram;

use tracing::warn;

/// The systemd notification sent once the server is serving clients or looking for the rest of its ensemble.
pub(crate) const READY: &str = "READY=1";
/// The systemd notification sent when a graceful shutdown starts.
pub(crate) const STOPPING: &str = "STOPPING=1";

/// Sends `state` to systemd, if `NOTIFY_SOCKET` is set.
pub(crate) fn notify(state: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    if let Err(error) = send(&socket, state) {
        warn!(%error, socket = %socket.to_string_lossy(), state, "cannot notify systemd");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    #[cfg(target_os = "linux")]
    if let Some(name) = std::os::unix::ffi::OsStrExt::as_bytes(socket).strip_prefix(b"@") {
        // A leading `@` denotes a socket in the abstract namespace.
        use std::os::linux::net::SocketAddrExt;
        let address = std::os::unix::net::SocketAddr::from_abstract_name(name)?;
        return sender.send_to_addr(state.as_bytes(), &address).map(drop);
    }
    sender.send_to(state.as_bytes(), socket).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_notification_can_be_sent_to_a_path_socket_or_an_abstract_socket() {
        let dir = tempfile::TempDir::new().unwrap();
        let path = dir.path().join("notify");
        let receiver = UnixDatagram::bind(&path).unwrap();
        let mut received = [0; 64];
        send(path.as_os_str(), READY).unwrap();
        let length = receiver.recv(&mut received).unwrap();
        assert_eq!(&received[..length], READY.as_bytes());

        #[cfg(target_os = "linux")]
        {
            use std::os::linux::net::SocketAddrExt;
            let name = format!("zabra-test-{}", std::process::id());
            let address = std::os::unix::net::SocketAddr::from_abstract_name(&name).unwrap();
            let receiver = UnixDatagram::bind_addr(&address).unwrap();
            send(OsStr::new(&format!("@{name}")), STOPPING).unwrap();
            let length = receiver.recv(&mut received).unwrap();
            assert_eq!(&received[..length], STOPPING.as_bytes());
        }
    }
}
