//! Lets a new host find out whether the other founders use plaintext, without trusting a plaintext answer.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::peers::{PATIENT, QUICK};
use super::transport::Transport;
use crate::failure::Failure;
use crate::http::host_port::{HostClient, HostPort};

const ROUTE: &str = "/hosts/v1/plaintext";

/// How long a host gets to confirm that it uses plaintext. A busy host must not pass for an impostor.
const CONFIRMATION_TIMEOUT: Duration = PATIENT.saturating_mul(3);

/// Starts reporting to the cloud's other hosts whether this host may send plaintext.
pub(super) fn serve(port: &HostPort, transport: Transport) {
    let answer = move || std::future::ready(transport.allows_plaintext().to_string());
    port.add_routes(Router::new().route(ROUTE, post(answer)), Router::new());
}

/// Returns whether the host at `server` may send plaintext, or `None` if its server cannot be reached.
///
/// # Errors
/// A server answers in plaintext, but its host does not prove that it has the cloud's key.
pub(super) async fn is_used_by(client: &HostClient, server: SocketAddr) -> Result<Option<bool>, Failure> {
    match answers_plaintext(server).await {
        Some(true) => {}
        other => return Ok(other),
    }
    let question = client.post_to_host(server, PATIENT, ROUTE, Vec::new().into());
    match timeout(CONFIRMATION_TIMEOUT, question).await {
        Ok(Ok(answer)) => Ok(Some(answer == "true")),
        _ => Err(Failure::Local(format!(
            "the server at {server} answers in plaintext, and its host did not prove that it has the cloud's key. Check \
             that both hosts use the same --key file, and that TCP port 8097 is open between them. If the cloud is not \
             encrypted, you can also start this host with --no-encryption"
        ))),
    }
}

/// Returns whether a server answers plaintext requests, or `None` if it cannot be reached. The probe contains
/// no secret.
async fn answers_plaintext(server: SocketAddr) -> Option<bool> {
    let probe = async {
        let mut stream = TcpStream::connect(server).await.ok()?;
        stream.write_all(b"srvr\n").await.ok()?;
        // A TLS port sends an alert or closes the connection.
        Some(stream.read_u8().await.is_ok_and(|first| first.is_ascii_alphabetic()))
    };
    timeout(QUICK, probe).await.ok().flatten()
}
