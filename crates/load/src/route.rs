//! Connection settings for a server: address, TLS and SASL.

use crate::link::Link;
use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use zabra_tls::rustls::client::Resumption;
use zabra_tls::rustls::pki_types::ServerName;
use zabra_tls::rustls::{ClientConfig, ClientConnection};
use zabra_tls::{TlsContext, TlsOptions};

/// The read timeout during a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// A server's address, with optional TLS and SASL settings. Converting a plain socket address to a `Route`
/// enables neither TLS nor SASL.
#[derive(Clone, Debug)]
pub struct Route {
    addr: SocketAddr,
    tls: Option<Tls>,
    pub(crate) login: Option<Arc<dyn Login>>,
}

#[derive(Clone, Debug)]
struct Tls {
    config: Arc<ClientConfig>,
    host: ServerName<'static>,
}

/// The client side of a SASL authentication.
pub trait Login: fmt::Debug + Send + Sync {
    /// Authenticates one connection. `exchange` sends a token and returns the server's response token.
    fn log_in(&self, exchange: &mut dyn FnMut(&[u8]) -> io::Result<Vec<u8>>) -> io::Result<()>;
}

impl From<SocketAddr> for Route {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, tls: None, login: None }
    }
}

impl From<&Self> for Route {
    fn from(route: &Self) -> Self {
        route.clone()
    }
}

impl Route {
    /// Returns the server's address.
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Enables TLS, expecting a certificate for `host`. Every connection performs a full handshake, as a new
    /// client would.
    ///
    /// # Errors
    /// Fails if the key store or trust store is unusable, or if `host` is not a valid host name.
    pub fn with_tls(self, options: TlsOptions, host: &str) -> io::Result<Self> {
        let mut config =
            Arc::unwrap_or_clone(TlsContext::load(options).map_err(io::Error::other)?.client_config());
        config.resumption = Resumption::disabled();
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Self { tls: Some(Tls { config: Arc::new(config), host }), ..self })
    }

    /// Enables SASL authentication at the start of each session.
    #[must_use]
    pub fn with_login(self, login: impl Login + 'static) -> Self {
        Self { login: Some(Arc::new(login)), ..self }
    }

    /// Opens a connection without creating a session.
    pub fn open(&self) -> io::Result<Link> {
        let socket = TcpStream::connect(self.addr)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        let Some(Tls { config, host }) = self.tls.clone() else { return Ok(socket.into()) };
        Link::with_tls(socket, ClientConnection::new(config, host).map_err(io::Error::other)?)
    }
}
