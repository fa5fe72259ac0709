//! Detects the end of a connection without reading the data that precedes it.

use tokio::net::TcpStream;

/// Returns whether the peer has closed its sending side. Unread data may remain.
///
/// This asks the kernel. tokio treats an accepted socket as readable before its first event, so its readiness misses
/// a close that happened while the connection waited to be accepted.
#[cfg(target_os = "linux")]
pub fn has_peer_closed(socket: &TcpStream) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    // Errors and hangups are reported too, although they are not requested.
    let mut sockets = [PollFd::new(socket, PollFlags::RDHUP)];
    rustix::io::retry_on_intr(|| poll(&mut sockets, Some(&Timespec::default()))).is_ok_and(|ready| ready > 0)
}

/// Returns whether tokio has seen the peer close its sending side. Unread data may remain.
#[cfg(not(target_os = "linux"))]
pub fn has_peer_closed(socket: &TcpStream) -> bool {
    use std::task::{Context, Poll, Waker};

    let ready = std::pin::pin!(socket.ready(tokio::io::Interest::READABLE));
    matches!(ready.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(it)) if it.is_read_closed())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn close_is_seen_behind_unread_data_and_before_any_event() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"connect request").unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        assert!(!has_peer_closed(&socket));

        drop(client);
        // This test never yields to the runtime again, so tokio receives no event for the socket.
        let has_arrived = || {
            std::thread::sleep(std::time::Duration::from_millis(1));
            has_peer_closed(&socket)
        };
        assert!(std::iter::repeat_with(has_arrived).take(30_000).any(|is_closed| is_closed));
    }
}
