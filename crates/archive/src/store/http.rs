//! The HTTP client for S3. `object_store`'s own client would add reqwest and a second TLS provider.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper_rustls::{ConfigBuilderExt, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector as TcpConnector;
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

/// An HTTP/1.1 client with a connection pool. It follows no redirects and uses no proxy.
#[derive(Clone, Debug)]
pub(super) struct Http(Client<HttpsConnector<TcpConnector>, HttpRequestBody>);

impl Http {
    /// Creates a client that trusts the CAs in `ca_file`, or else the system's.
    #[allow(deprecated, reason = "the project links only ring, although it lacks post-quantum key exchange")]
    pub(super) fn new(ca_file: Option<&Path>, needs_tls: bool) -> Result<Self> {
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
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(builder.with_no_client_auth())
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        Ok(Self(Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector)))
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
        let response = self.0.request(request).await.map_err(|error| {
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
