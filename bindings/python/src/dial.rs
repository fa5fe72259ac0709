//! Records a client's connection attempts. The Python `connection_retry` option and four-letter word commands
//! use these records.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zabra_client::{BoxFuture, Dial, Host, Stream};

use crate::request::lock;

/// The maximum size of a four-letter word response that is read. The output of `dump` and `wchp` grows with
/// the server's data.
const ANSWER_LEN_MAX: u64 = 64 << 20;

/// A [`Dial`] wrapper that counts the connection attempts for each address.
#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    inner: Arc<dyn Dial>,
    attempts: Arc<Mutex<HashMap<SocketAddr, (Host, u64)>>>,
}

impl Recorder {
    pub(crate) fn new(inner: Arc<dyn Dial>) -> Self {
        Self { inner, attempts: Arc::default() }
    }

    /// Returns the number of connection attempts for each address.
    pub(crate) fn attempts(&self) -> HashMap<String, u64> {
        lock(&self.attempts).iter().map(|(address, (_, count))| (address.to_string(), *count)).collect()
    }

    /// Sends a four-letter word on a new connection to the client's server, and returns the response.
    pub(crate) async fn command(&self, server: Option<SocketAddr>, word: &[u8]) -> io::Result<String> {
        // TLS checks the certificate against the name by which the client knows the server.
        let known = server.and_then(|address| Some((lock(&self.attempts).get(&address)?.0.clone(), address)));
        let (host, address) = known.ok_or_else(|| io::Error::other("the client is not connected"))?;
        let mut stream = self.inner.connect(&host, address).await?;
        stream.write_all(word).await?;
        stream.flush().await?;
        let mut answer = Vec::new();
        let read = stream.take(ANSWER_LEN_MAX).read_to_end(&mut answer).await;
        match read {
            // A server may close a TLS connection without `close_notify`, so ignore an error once data has
            // arrived.
            Err(error) if answer.is_empty() => Err(error),
            _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
        }
    }
}

impl Dial for Recorder {
    fn resolve(&self, host: &Host) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(host)
    }

    fn connect(&self, host: &Host, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        lock(&self.attempts).entry(address).or_insert_with(|| (host.clone(), 0)).1 += 1;
        self.inner.connect(host, address)
    }
}
