//! The TLS transport.

use super::{Dial, Stream};
use crate::BoxFuture;
use crate::core::Host;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{Connect, TlsConnector};
use zabra_tls::rustls::pki_types::ServerName;
use zabra_tls::{TlsContext, TlsError, TlsOptions, explain};

/// A TLS transport for connecting to a server's `secureClientPort`. Pass it to
/// [`ClientBuilder::dial`](crate::ClientBuilder::dial).
///
/// Accepts the same key stores and trust stores as Java clients. If their files change, the next connection
/// uses the new contents.
///
/// ```no_run
/// use zabra_client::{Client, StoreOptions, Tls, TlsOptions};
///
/// # async fn connect() -> Result<(), Box<dyn std::error::Error>> {
/// let trust_store = StoreOptions { location: Some("/etc/zookeeper/ca.pem".into()), ..StoreOptions::default() };
/// let tls = Tls::new(TlsOptions { trust_store, ..TlsOptions::client() })?;
/// let client = Client::builder().dial(tls).connect("zk1.example.com:2281").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Tls(Arc<TlsContext>);

impl Tls {
    /// Creates the transport and loads the key store and trust store.
    ///
    /// # Errors
    /// Fails if a store cannot be loaded or a setting is not supported.
    pub fn new(options: TlsOptions) -> Result<Self, TlsError> {
        TlsContext::load(options).map(|context| Self(Arc::new(context)))
    }

    /// Creates a TLS transport from Java system properties. The `value` callback looks up a property by name.
    /// Returns `None` unless `zookeeper.client.secure` is `true`. The key store, trust store and other
    /// settings come from the `zookeeper.ssl.*` properties.
    ///
    /// # Errors
    /// Returns the same errors as [`Tls::new`].
    pub fn from_properties(value: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, TlsError> {
        let is_secure =
            value("zookeeper.client.secure").is_some_and(|word| word.trim().eq_ignore_ascii_case("true"));
        if is_secure { Self::new(TlsOptions::from_properties(value)?).map(Some) } else { Ok(None) }
    }

    /// Returns the options that this transport was created with.
    pub fn options(&self) -> &TlsOptions {
        self.0.options()
    }

    /// Returns human-readable notices about settings that have no effect.
    pub fn notices(&self) -> &[String] {
        self.0.notices()
    }
}

impl Dial for Tls {
    fn connect(&self, host: &Host, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let connector = TlsConnector::from(self.0.client_config());
        let name = host.name.trim_matches(['[', ']']).to_owned();
        let waits = self.0.options().handshakes_wait();
        Box::pin(async move {
            let name = ServerName::try_from(name)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            let handshake = connector.connect(name, stream);
            let stream = if waits { handshake_on_thread(handshake).await } else { handshake.await }
                .map_err(explained)?;
            Ok(Box::new(ExplainedTlsStream(stream)) as Box<dyn Stream>)
        })
    }
}

/// Runs a TLS handshake on a dedicated thread, because checking certificate revocation with the CA may block.
/// Dropping this future cancels the handshake.
async fn handshake_on_thread(handshake: Connect<TcpStream>) -> io::Result<TlsStream<TcpStream>> {
    let (mut sender, receiver) = oneshot::channel();
    let runtime = Handle::current();
    let work = async move {
        tokio::select! {
            done = handshake => drop(sender.send(done)),
            () = sender.closed() => {}
        }
    };
    std::thread::Builder::new().name("handshake".to_owned()).spawn(move || runtime.block_on(work))?;
    receiver.await.map_err(io::Error::other)?
}

/// A stream wrapper that turns TLS errors into readable messages. It is needed after the handshake too,
/// because with TLS 1.3 the client only learns then that the server rejected it.
struct ExplainedTlsStream(TlsStream<TcpStream>);

fn explained(error: io::Error) -> io::Error {
    match error.get_ref() {
        Some(_) => io::Error::new(error.kind(), explain(&error)),
        None => error,
    }
}

impl AsyncRead for ExplainedTlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(ready!(Pin::new(&mut self.0).poll_read(cx, buf)).map_err(explained))
    }
}

impl AsyncWrite for ExplainedTlsStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(ready!(Pin::new(&mut self.0).poll_write(cx, bytes)).map_err(explained))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
