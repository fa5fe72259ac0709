//! HTTPS for the HTTP client of the command line and of webhooks, which is built without a TLS library of its own.

use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use ureq::unversioned::resolver::{DefaultResolver, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, DefaultConnector, Either, LazyBuffers,
    NextTimeout, TcpConnector, Transport, TransportAdapter,
};
use zabra_tls::rustls::pki_types::ServerName;
use zabra_tls::rustls::{self, ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use zabra_tls::{TlsContext, TlsOptions};

use super::keys::pem_store;
use crate::failure::Failure;

/// The reason why a TLS handshake failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}. To choose which CA to trust, set CLOUDSTACK_VERIFY to its certificate file")]
pub(crate) struct HandshakeError(pub(crate) String);

/// The server certificates that a client accepts.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Accepts certificates issued by the operating system's CAs.
    System,
    /// Accepts certificates issued by the CAs in a PEM file.
    Authorities(PathBuf),
    /// Accepts only the certificates in a PEM file, regardless of the server's name.
    Pinned(PathBuf),
}

impl Trust {
    /// Loads the certificates, and returns the TLS settings of a client.
    pub fn config(&self) -> Result<Arc<ClientConfig>, Failure> {
        let (Self::Authorities(file) | Self::Pinned(file)) = self else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            #[allow(
                deprecated,
                reason = "the project links only ring, although it lacks post-quantum key exchange"
            )]
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            let builder = ClientConfig::builder_with_provider(provider);
            let builder = builder.with_safe_default_protocol_versions().map_err(Failure::local)?;
            return Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()));
        };
        if !file.is_file() {
            return Err(Failure::Local(format!(
                "cannot verify the API's certificate: {} is not a file. Set CLOUDSTACK_VERIFY to the file that contains the CA certificate",
                file.display()
            )));
        }
        let hostname_verification = matches!(self, Self::Authorities(_));
        let options =
            TlsOptions { trust_store: pem_store(file), hostname_verification, ..TlsOptions::client() };
        Ok(TlsContext::load(options).map_err(Failure::local)?.client_config())
    }
}

/// Returns an HTTP client for `url`, which verifies the server with `trust` if the URL is HTTPS.
pub fn agent(url: &str, trust: &Trust) -> Result<ureq::Agent, Failure> {
    agent_with(url, trust, DefaultResolver::default())
}

/// Like [`agent`], with another resolver of names.
pub(crate) fn agent_with(url: &str, trust: &Trust, resolver: impl Resolver) -> Result<ureq::Agent, Failure> {
    let config = ureq::Agent::config_builder().http_status_as_error(false);
    // Each request allocates and zeroes both buffers, which have 128 KiB by default.
    let config = config.input_buffer_size(64 << 10).output_buffer_size(16 << 10);
    if !url.to_ascii_lowercase().starts_with("https:") {
        return Ok(ureq::Agent::with_parts(config.build(), DefaultConnector::default(), resolver));
    }
    // A pinned server is on this host, where no proxy could reach it.
    let config = if matches!(trust, Trust::Pinned(_)) { config.proxy(None) } else { config };
    let connector =
        ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(Tls(trust.config()?));
    Ok(ureq::Agent::with_parts(config.max_redirects(0).build(), connector, resolver))
}

#[derive(Debug)]
struct Tls(Arc<ClientConfig>);

impl<In: Transport> Connector<In> for Tls {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        socket: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        // The connection to a proxy passes through here too.
        let socket = match socket {
            Some(socket) if details.needs_tls() => socket,
            other => return Ok(other.map(Either::A)),
        };
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        let mut session = ClientConnection::new(Arc::clone(&self.0), name).map_err(std::io::Error::other)?;
        let mut socket = TransportAdapter::new(socket.boxed(), Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        session
            .complete_io(&mut socket)
            .map_err(|error| std::io::Error::other(HandshakeError(zabra_tls::explain(&error))))?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream: StreamOwned::new(session, socket), buffers })))
    }
}

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount]).and_then(|()| self.stream.flush())?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let received = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(received);
        Ok(received > 0)
    }

    /// Always returns `false`, so that the connection is never reused. The server may close it at any time.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}
