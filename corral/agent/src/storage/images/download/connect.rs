//! One HTTP connection of a download: direct or through a proxy, with or without TLS.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::http::request;
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV4, SocksV5};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tower_service::Service as _;
use zabra_tls::PinnedVerifier;

use super::Cause;
use super::url::Url;

/// How a download connects to the URL's server: directly or through a proxy.
#[derive(Debug)]
pub(super) enum Route {
    /// Connect to one of exactly these addresses. The name is not resolved again, because DNS could give another answer
    /// by now.
    Pinned(Vec<SocketAddr>),
    /// Connect to any address of the URL's host.
    Direct,
    Proxy(Intercept),
}

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

type Stream = Box<dyn Transport>;

/// An HTTP/1.1 connection, which closes when it is dropped.
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The HTTP proxy that receives the requests, if any.
    proxy: Option<Intercept>,
    /// The task that drives the connection.
    _driver: JoinSet<hyper::Result<()>>,
}

impl Connection {
    /// `ca` is a PEM file that replaces the host's CAs for the URL's server.
    pub(super) async fn open(url: &Url, route: Route, ca: Option<&Path>) -> Result<Self, Cause> {
        let stream: Stream = match route {
            Route::Pinned(addresses) => Box::new(TcpStream::connect(&addresses[..]).await?),
            Route::Direct => Box::new(connector().call(server(url)?).await?.into_inner()),
            Route::Proxy(proxy) if matches!(proxy.uri().scheme_str(), Some("http" | "https")) => {
                let connection = Self::to_proxy(proxy).await?;
                if !url.is_https() {
                    return Ok(connection);
                }
                connection.tunnel(url).await?
            }
            Route::Proxy(proxy) => Box::new(socks(&proxy, server(url)?).await?),
        };
        Self::start(if url.is_https() { tls(stream, url.host(), ca).await? } else { stream }, None).await
    }

    pub(super) async fn get(&mut self, url: &Url) -> Result<Response<Incoming>, Cause> {
        let mut request = Request::builder().header(ACCEPT, "*/*");
        if let Some(authorization) = url.authorization() {
            request = request.header(AUTHORIZATION, authorization);
        }
        self.request(url, request, Bytes::new()).await
    }

    /// Sends a request that has its method and its own headers to `url`.
    pub(super) async fn request(
        &mut self,
        url: &Url,
        request: request::Builder,
        body: Bytes,
    ) -> Result<Response<Incoming>, Cause> {
        let origin = if self.proxy.is_some() { url.origin() } else { String::new() };
        self.send(request.uri(origin + &url.target()).header(HOST, url.host_header()), body).await
    }

    async fn start(stream: Stream, proxy: Option<Intercept>) -> Result<Self, Cause> {
        let (sender, connection) =
            Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await?;
        let mut driver = JoinSet::new();
        driver.spawn(connection.with_upgrades());
        Ok(Self { sender, proxy, _driver: driver })
    }

    async fn to_proxy(proxy: Intercept) -> Result<Self, Cause> {
        let address = proxy_address(&proxy)?;
        let mut stream: Stream = Box::new(connector().call(address.clone()).await?.into_inner());
        if address.scheme_str() == Some("https") {
            stream = tls(stream, address.host().unwrap_or_default().trim_matches(['[', ']']), None).await?;
        }
        Self::start(stream, Some(proxy)).await
    }

    /// Asks the proxy for a tunnel to the server of `url`.
    async fn tunnel(mut self, url: &Url) -> Result<Stream, Cause> {
        let response = self
            .send(Request::connect(url.host_and_port()).header(HOST, url.host_and_port()), Bytes::new())
            .await?;
        if !response.status().is_success() {
            return Err(format!("the proxy returned HTTP status {}", response.status()).into());
        }
        Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
    }

    async fn send(&mut self, request: request::Builder, body: Bytes) -> Result<Response<Incoming>, Cause> {
        let mut request = request
            .header(USER_AGENT, HeaderValue::from_static(concat!("corral/", env!("CARGO_PKG_VERSION"))));
        if let Some(authorization) = self.proxy.as_ref().and_then(Intercept::basic_auth) {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(Full::new(body))?;
        Ok(self.sender.send_request(request).await?)
    }
}

/// Returns a TCP connector that tries IPv6 and IPv4 concurrently, so that one broken route does not cause a timeout.
fn connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector
}

/// Returns the address of the server in `url`, with an explicit port because the HTTP connectors require one.
fn server(url: &Url) -> Result<Uri, Cause> {
    Ok(format!("http://{}", url.host_and_port()).parse()?)
}

/// Returns the proxy's URL with an explicit port. If the URL has no port, uses the same default as curl.
fn proxy_address(proxy: &Intercept) -> Result<Uri, Cause> {
    let (uri, scheme) = (proxy.uri(), proxy.uri().scheme_str().unwrap_or("http"));
    let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 1080 });
    Ok(format!("{scheme}://{}:{port}", uri.host().unwrap_or_default()).parse()?)
}

async fn socks(proxy: &Intercept, server: Uri) -> Result<TcpStream, Cause> {
    let (address, scheme) = (proxy_address(proxy)?, proxy.uri().scheme_str());
    // With `socks4a` and `socks5h`, the proxy resolves the name.
    let local_dns = matches!(scheme, Some("socks4" | "socks5"));
    let stream = if matches!(scheme, Some("socks4" | "socks4a")) {
        SocksV4::new(address, connector()).local_dns(local_dns).call(server).await?
    } else {
        let mut socks = SocksV5::new(address, connector()).local_dns(local_dns);
        if let Some((user, password)) = proxy.raw_auth() {
            socks = socks.with_auth(user.into(), password.into());
        }
        socks.call(server).await?
    };
    Ok(stream.into_inner())
}

/// Starts TLS, and verifies the server's certificate for `host`.
async fn tls(stream: Stream, host: &str, ca: Option<&Path>) -> Result<Stream, Cause> {
    #[allow(deprecated, reason = "the project links only ring, although it lacks post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let (for_verifier, ca) = (Arc::clone(&provider), ca.map(Path::to_path_buf));
    let verifier = tokio::task::spawn_blocking(move || verifier(for_verifier, ca)).await??;
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_owned())?;
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    Ok(Box::new(connected.map_err(|error| -> Cause {
        match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidMessage(_)) => {
                format!("{host} did not answer with TLS on this port; check the port, or use http://").into()
            }
            _ => error.into(),
        }
    })?))
}

/// Builds a verifier from `ca` or the system's CA certificates. They are not cached, so a newly installed CA applies without a restart.
fn verifier(provider: Arc<CryptoProvider>, ca: Option<PathBuf>) -> Result<PinnedVerifier, Cause> {
    let bundle = std::env::var_os("CURL_CA_BUNDLE").filter(|file| !file.is_empty());
    let loaded = match ca.or_else(|| bundle.map(PathBuf::from)) {
        Some(file) => rustls_native_certs::load_certs_from_paths(Some(&file), None),
        None => rustls_native_certs::load_native_certs(),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(loaded.certs.iter().cloned());
    if roots.is_empty() {
        // Only the log gets the details, because they contain paths of the host.
        tracing::warn!(errors = ?loaded.errors, "no CA certificates could be loaded");
        return Err(
            "the host has no CA certificates; ask an administrator to install the package ca-certificates"
                .into(),
        );
    }
    let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
    Ok(PinnedVerifier::new(loaded.certs, webpki))
}
