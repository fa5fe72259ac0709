//! The HTTP client for S3. `object_store`'s own client would add reqwest and a second TLS provider.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper_rustls::{ConfigBuilderExt, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connect, HttpConnector as TcpConnector};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use zabra_types::chain;

use crate::error::{Error, Result};

/// The proxy for HTTPS requests, chosen as by curl. Plain HTTP never uses a proxy, which keeps the metadata
/// service's credentials from passing through one.
pub(super) struct Proxy {
    url: String,
    exceptions: String,
}

impl Proxy {
    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let url = variable("https_proxy").or_else(|| variable("HTTPS_PROXY"))?;
        let exceptions = variable("no_proxy").or_else(|| variable("NO_PROXY")).unwrap_or_default();
        (exceptions.trim() != "*").then_some(Self { url, exceptions })
    }
}

type Pool<C> = Client<HttpsConnector<C>, HttpRequestBody>;

/// The requests that need the proxy, and their client, which is `None` if the proxy's URL is not usable.
type Proxied = (Arc<Matcher>, Option<Pool<Tunnel<TcpConnector>>>);

/// An HTTP/1.1 client with a connection pool. It follows no redirects.
#[derive(Clone, Debug)]
pub(super) struct Http {
    direct: Pool<TcpConnector>,
    proxied: Option<Proxied>,
}

fn pool<C>(tls: ClientConfig, connector: C) -> Pool<C>
where
    HttpsConnector<C>: Connect + Clone,
{
    let builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .build(builder.wrap_connector(connector))
}

fn proxied(proxy: Proxy, tls: ClientConfig, tcp: TcpConnector) -> Proxied {
    // A matcher ignores an invalid URL, so the requests are selected by a second one with a fixed URL.
    let requests = Matcher::builder().https("http://proxy.invalid").no(proxy.exceptions).build_lossy();
    let any = "https://host.invalid".parse().ok();
    let target = any.and_then(|any| Matcher::builder().https(proxy.url).build_lossy().intercept(&any));
    let tunnel = target.filter(|target| target.uri().scheme_str() == Some("http")).map(|target| {
        let tunnel = Tunnel::new(target.uri().clone(), tcp);
        target.basic_auth().cloned().into_iter().fold(tunnel, Tunnel::with_auth)
    });
    (Arc::new(requests), tunnel.map(|tunnel| pool(tls, tunnel)))
}

impl Http {
    /// Creates a client that trusts the CAs in `ca_file`, or else the system's.
    #[allow(deprecated, reason = "the project links only ring, although it lacks post-quantum key exchange")]
    pub(super) fn new(ca_file: Option<&Path>, needs_tls: bool, proxy: Option<Proxy>) -> Result<Self> {
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::Location(format!("cannot set up TLS: {error}")))?;
        let builder = match ca_file {
            Some(path) => builder.with_root_certificates(read_roots(path)?),
            None if needs_tls => builder.with_native_roots().map_err(|error| {
                Error::Location(format!(
                    "cannot load the system's CA certificates: {error}; install them or set AWS_CA_BUNDLE"
                ))
            })?,
            None => builder.with_root_certificates(RootCertStore::empty()),
        };
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let tls = builder.with_no_client_auth();
        let proxied = proxy.map(|proxy| proxied(proxy, tls.clone(), tcp.clone()));
        Ok(Self { direct: pool(tls, tcp), proxied })
    }
}

fn read_roots(path: &Path) -> Result<RootCertStore> {
    let failed = |reason: &dyn std::fmt::Display| {
        Error::Location(format!("cannot read the CA file {}: {reason}", path.display()))
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(path).map_err(|error| failed(&error))? {
        roots.add(certificate.map_err(|error| failed(&error))?).map_err(|error| failed(&error))?;
    }
    if roots.is_empty() { Err(failed(&"it has no PEM certificate")) } else { Ok(roots) }
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = match self.proxied.as_ref().filter(|(it, _)| it.intercept(request.uri()).is_some()) {
            None => self.direct.request(request),
            Some((_, Some(client))) => client.request(request),
            Some((_, None)) => {
                let text = "HTTPS_PROXY must be a URL such as http://HOST:PORT; correct it, or add the store to NO_PROXY";
                return Err(HttpError::new_boxed(HttpErrorKind::Connect, text.into()));
            }
        };
        let response = response.await.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
            // The outermost error does not say why a connection failed.
            HttpError::new_boxed(kind, chain(&error).into())
        })?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
