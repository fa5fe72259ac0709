//! Accepts connections and completes their TLS handshakes before returning them.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinError, JoinSet};
use tracing::{debug, warn};

use super::{OpenError, Security, Stream};
use crate::port::ListeningPort;

/// Maximum number of concurrent handshakes per port.
const HANDSHAKES_MAX: usize = 256;

/// Accepts connections on a port and runs their TLS handshakes concurrently. Once [`HANDSHAKES_MAX`]
/// handshakes are in progress, each new one aborts an existing one, so that idle connections cannot lock
/// others out.
#[derive(Debug)]
pub(crate) struct Acceptor {
    /// The port's name in log messages.
    name: &'static str,
    port: ListeningPort,
    security: Security,
    handshake_timeout: Duration,
    tasks: JoinSet<Result<Stream, OpenError>>,
    /// The TLS handshakes in progress, oldest first. A handshake that was aborted to make room is removed
    /// immediately.
    handshakes: Vec<Handshake>,
}

/// A TLS handshake in progress.
#[derive(Debug)]
struct Handshake {
    remote: SocketAddr,
    task: AbortHandle,
}

impl Acceptor {
    pub(crate) fn new(
        name: &'static str,
        port: ListeningPort,
        security: Security,
        handshake_timeout: Duration,
    ) -> Self {
        Self { name, port, security, handshake_timeout, tasks: JoinSet::new(), handshakes: Vec::new() }
    }

    /// Returns the next established connection. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if `accept` fails, for example because file descriptors have run out.
    pub(crate) async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        loop {
            let (socket, remote) = tokio::select! {
                // Collect finished handshakes first, so that they do not pile up.
                biased;
                Some(done) = self.tasks.join_next_with_id() => {
                    let id = done.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
                    let Some(place) = self.handshakes.iter().position(|handshake| handshake.task.id() == id) else {
                        continue;
                    };
                    let remote = self.handshakes.remove(place).remote;
                    match done {
                        Ok((_, Ok(stream))) => return Ok((stream, remote)),
                        Ok((_, Err(why))) => log_refusal(self.name, remote, &why),
                        Err(_) => {}
                    }
                    continue;
                }
                accepted = self.port.accept() => accepted?,
            };
            if let Err(error) = socket.set_nodelay(true) {
                debug!(%remote, %error, "cannot set a socket option");
            }
            if !self.security.has_tls() {
                return Ok((Stream::plain(socket), remote));
            }
            if self.handshakes.len() >= HANDSHAKES_MAX {
                self.evict_handshake();
            }
            let (security, within) = (self.security.clone(), self.handshake_timeout);
            let task = self.tasks.spawn(async move { security.accept(socket, within).await });
            self.handshakes.push(Handshake { remote, task });
        }
    }

    /// Makes room for a new TLS handshake: finds the IP address with the most handshakes in progress and
    /// aborts its oldest one.
    fn evict_handshake(&mut self) {
        let mut counts = HashMap::new();
        for Handshake { remote, .. } in &self.handshakes {
            *counts.entry(remote.ip()).or_insert(0) += 1;
        }
        // `max_by_key` returns the last of equal elements, so iterate in reverse to get the oldest handshake.
        let newest_first = self.handshakes.iter().enumerate().rev();
        let Some((place, _)) = newest_first.max_by_key(|(_, handshake)| counts[&handshake.remote.ip()])
        else {
            return;
        };
        let Handshake { remote, task } = self.handshakes.remove(place);
        task.abort();
        debug!(%remote, port = self.name, "aborting a TLS handshake because too many handshakes are in progress");
    }
}

/// Logs why a connection could not be established.
pub fn log_refusal(port: &str, remote: SocketAddr, why: &OpenError) {
    match why {
        OpenError::ClosedWithoutData => debug!(%remote, port, "a connection ended before its TLS handshake"),
        why => warn!(%remote, port, %why, "refusing a connection"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::super::testing;
    use super::*;
    use crate::port;
    use zabra_config::Endpoint;

    #[tokio::test]
    async fn stalled_tls_handshakes_do_not_block_new_connections() {
        let port = port::bind(&Endpoint::loopback(0), None).unwrap();
        let address = port.local_addr().unwrap();
        let security = Security::Tls(testing::context());
        let mut acceptor = Acceptor::new("port", port, security.clone(), testing::HANDSHAKE_TIMEOUT * 10);
        let client = async {
            let mut silent = Vec::new();
            for _ in 0..HANDSHAKES_MAX {
                silent.push(TcpStream::connect(address).await.unwrap());
            }
            let stream = testing::connect(&security, address.port()).await;
            // The oldest handshake was aborted.
            assert_eq!(silent[0].peek(&mut [0]).await.unwrap(), 0);
            stream.socket().local_addr().unwrap()
        };
        let (client, accepted) = tokio::join!(client, acceptor.accept());
        assert_eq!(accepted.unwrap().1, client);
    }
}
