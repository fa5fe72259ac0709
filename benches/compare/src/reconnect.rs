//! Connects to a server that is restarting.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_load::{CONNECTED_LEN, parse_connect_response, put_connect_request};
use zabra_types::SessionId;

/// How long to wait for a server to restart before failing.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for a connect response while a server is restarting. When it elapses, the client reconnects.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// Reconnects to a restarting server until it resumes `session`, and returns the connection. Also retries if
/// the server accepts the connection but is not yet ready to respond.
///
/// # Errors
/// Fails if the session is rejected or is not resumed within a minute.
pub(crate) fn renew_after_restart(
    addr: SocketAddr,
    session: SessionId,
    timeout_ms: i32,
) -> io::Result<std::net::TcpStream> {
    const RETRY_INTERVAL: Duration = Duration::from_millis(1);
    let again = |error: &io::Error| is_disconnect(error) || error.kind() == ErrorKind::WouldBlock;
    let deadline = Instant::now() + RESTART_TIMEOUT;
    loop {
        match connect_blocking(addr, session, timeout_ms) {
            Ok(stream) => return Ok(stream),
            Err(error) if again(&error) && Instant::now() < deadline => std::thread::sleep(RETRY_INTERVAL),
            Err(error) => return Err(error),
        }
    }
}

fn connect_blocking(
    addr: SocketAddr,
    session: SessionId,
    timeout_ms: i32,
) -> io::Result<std::net::TcpStream> {
    let mut stream = std::net::TcpStream::connect(addr)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(FIRST_RESPONSE_TIMEOUT))?;
    let mut hello = Vec::new();
    put_connect_request(&mut hello, session, timeout_ms);
    stream.write_all(&hello)?;
    let mut frame = [0; CONNECTED_LEN];
    stream.read_exact(&mut frame)?;
    parse_connect_response(&frame)?;
    Ok(stream)
}

fn is_disconnect(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabra_proto::{ConnectResponse, begin_frame, end_frame};

    #[test]
    fn resuming_a_session_is_retried_after_a_disconnect_and_fails_if_the_server_refuses_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let rejects = std::thread::spawn(move || {
            drop(listener.accept().unwrap());
            let (mut stream, _) = listener.accept().unwrap();
            let mut hello = [0; 49];
            stream.read_exact(&mut hello).unwrap();
            let mut refusal = Vec::new();
            let frame = begin_frame(&mut refusal);
            ConnectResponse::refused(Some(false)).encode(&mut refusal);
            end_frame(&mut refusal, frame);
            stream.write_all(&refusal).unwrap();
        });
        let error = renew_after_restart(addr, SessionId::from_raw(7), 30_000).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        rejects.join().unwrap();
    }
}
