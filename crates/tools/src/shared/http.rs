//! The HTTP client for a server's admin port and client port. It connects through [`Dial`], so it uses the TLS
//! settings of ZooKeeper clients.

use std::error::Error;
use std::future::poll_fn;
use std::io;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::client::conn::http1;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use zabra_client::Dial;
use zabra_probe as probe;

/// The maximum size in bytes of a response body that [`exchange`] reads.
const BODY_LEN_MAX: usize = 64 << 20;

/// Builds a request for the server at `address`.
pub(crate) fn request<B>(
    method: Method,
    address: &str,
    path: &str,
    authorization: Option<&str>,
    body: B,
) -> io::Result<Request<B>> {
    let mut request = Request::builder().method(method).uri(path).header(header::HOST, address);
    if let Some(authorization) = authorization {
        // Later versions of `http` accept only ASCII in a string, but a password may be any UTF-8 text.
        request = request.header(header::AUTHORIZATION, authorization.as_bytes());
    }
    request.body(body).map_err(|_| {
        io::Error::other(
            "the address, the path or the credentials contain a character that HTTP does not allow",
        )
    })
}

/// Sends a request on a new connection, and returns as soon as the response starts. The outer error means that
/// the port cannot be reached or needs TLS, and the inner one that the exchange failed.
pub(crate) async fn send<B>(
    dial: &dyn Dial,
    address: &str,
    request: Request<B>,
) -> io::Result<hyper::Result<Response<Incoming>>>
where
    B: Body<Data = Bytes, Error: Error + Send + Sync> + Send + Unpin + 'static,
{
    let stream = TokioIo::new(probe::open(dial, address).await?);
    let (mut sender, mut connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
    // The connection ends when the request has failed, or when its response has been read or dropped.
    let unparsed = tokio::spawn(async move {
        let _ = poll_fn(|context| connection.poll_without_shutdown(context)).await;
        connection.into_parts().read_buf
    });
    let response = sender.send_request(request).await;
    drop(sender);
    if response.is_err() && unparsed.await.is_ok_and(|bytes| bytes.starts_with(&probe::TLS_ALERT)) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, probe::NEEDS_TLS));
    }
    Ok(response)
}

/// Reads the resource at `path`. Returns `None` if the server does not send a complete HTTP response.
pub(crate) async fn get(
    dial: &dyn Dial,
    address: &str,
    path: &str,
    authorization: Option<&str>,
) -> io::Result<Option<(StatusCode, Bytes)>> {
    exchange(dial, address, request(Method::GET, address, path, authorization, Full::default())?).await
}

/// Sends a request and reads the whole response. Returns `None` if the server does not send a complete one.
pub(crate) async fn exchange(
    dial: &dyn Dial,
    address: &str,
    request: Request<Full<Bytes>>,
) -> io::Result<Option<(StatusCode, Bytes)>> {
    let error: Box<dyn Error + Send + Sync> = match send(dial, address, request).await? {
        Ok(response) => {
            let (head, body) = response.into_parts();
            match Limited::new(body, BODY_LEN_MAX).collect().await {
                Ok(body) => return Ok(Some((head.status, body.to_bytes()))),
                Err(error) => error,
            }
        }
        Err(error) => error.into(),
    };
    match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => Err(io::Error::new(cause.kind(), cause.to_string())),
        None => Ok(None),
    }
}

/// Percent-encodes the value of a query parameter.
pub(crate) fn encode(value: &str) -> String {
    utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()
}
