//! The command line's connection to a console.

use std::error::Error;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, StatusCode, Uri, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corral_api::CONSOLE_PATH;
use corral_daemon::Failure;
use corral_daemon::websocket::{Duplex, SILENCE_TIMEOUT, Socket, accept_key, socket};
use corral_model::{ConsoleKind, released_text};
use corral_responses::{ConsoleEndpoint, VirtualMachine};
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use zabra_cli::escape::one_field;
use zabra_tls::rustls::pki_types::ServerName;

use crate::client::Client;
use crate::client::lookup::find_machine;
use crate::output::Cell as _;

/// The timeout for connecting to the API server and upgrading to a WebSocket.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum size of the explanation for a refused upgrade, in bytes.
const REFUSAL_MAX: usize = 4096;

/// A VM whose consoles a command opens.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    client: Client,
    /// The name that the user gave.
    pub(super) name: String,
    pub(super) id: String,
    follows_log: bool,
}

/// The output of an open console.
pub(super) struct Output {
    messages: SplitStream<Socket>,
    machine: Machine,
}

/// The input of an open console.
pub(super) struct Input(SplitSink<Socket, Message>);

/// Runs `work` without waiting for a thread that is still blocked on the terminal afterwards.
pub(super) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::local)?;
    let result = runtime.block_on(work);
    runtime.shutdown_background();
    result
}

impl Machine {
    pub(super) fn find(client: &Client, name: &str) -> Result<Self, Failure> {
        Ok(Self {
            client: client.clone(),
            name: name.into(),
            id: find_machine(client, name)?,
            follows_log: false,
        })
    }

    pub(super) fn of(client: &Client, vm: &VirtualMachine) -> Self {
        Self { client: client.clone(), name: vm.name.clone(), id: vm.id.clone(), follows_log: false }
    }

    /// Requests a ticket and waits until the console is open.
    pub(super) async fn open(&self, kind: ConsoleKind, is_forced: bool) -> Result<(Output, Input), Failure> {
        let this = self.clone();
        let token = tokio::task::spawn_blocking(move || this.token(kind, is_forced))
            .await
            .map_err(Failure::local)??;
        let unreachable = |reason: String| Failure::unreachable(self.client.endpoint(), reason);
        let upgraded = timeout(CONNECT_TIMEOUT, self.upgrade(&token)).await;
        let upgraded = upgraded.map_err(|_| unreachable("the WebSocket did not open in time".into()))?;
        let connection = upgraded.map_err(|error| unreachable(error.to_string()))??;
        let (input, messages) = socket(connection, Role::Client).await.split();
        let mut output = Output { messages, machine: self.clone() };
        output.next_message().await?;
        Ok((output, Input(input)))
    }

    /// Opens the serial log in the form that stays open for later output.
    pub(super) async fn follow_log(&self) -> Result<(Output, Input), Failure> {
        Self { follows_log: true, ..self.clone() }.open(ConsoleKind::Log, false).await
    }

    fn token(&self, kind: ConsoleKind, is_forced: bool) -> Result<String, Failure> {
        let mut parameters = vec![("virtualmachineid", &*self.id), ("type", kind.name())];
        parameters.extend(is_forced.then_some(("forced", "true")));
        parameters.extend(self.follows_log.then_some(("follow", "true")));
        let ConsoleEndpoint { websocket, details, .. } =
            self.client.call_for("createConsoleEndpoint", &parameters)?;
        websocket.map(|socket| socket.token).ok_or_else(|| self.refusal(&details.text()))
    }

    /// Connects to this client's own endpoint, whose certificate it trusts. The inner error is the server's refusal.
    async fn upgrade(&self, token: &str) -> Result<Result<Upgraded, Failure>, Box<dyn Error + Send + Sync>> {
        let (endpoint, trust) = self.client.route();
        let uri: Uri = endpoint.parse()?;
        let authority = uri.authority().ok_or("the URL has no host")?;
        let (host, is_tls) = (authority.host().trim_matches(['[', ']']), uri.scheme_str() == Some("https"));
        let tcp = TcpStream::connect((host, uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 }))).await?;
        tcp.set_nodelay(true)?;
        let stream: Box<dyn Duplex> = if is_tls {
            let name = ServerName::try_from(host.to_owned())?;
            let connector = TlsConnector::from(trust.config()?);
            Box::new(connector.connect(name, tcp).await?)
        } else {
            Box::new(tcp)
        };
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection.with_upgrades());
        let prefix = uri.path().trim_end_matches('/').trim_end_matches("/client/api");
        let key = STANDARD.encode(uuid::Uuid::new_v4());
        let request = Request::get(format!("{prefix}{CONSOLE_PATH}?token={token}"))
            .header(header::HOST, authority.as_str())
            .header(header::CONNECTION, "upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, &key)
            .body(String::new())?;
        let response = sender.send_request(request).await?;
        let status = response.status();
        if status != StatusCode::SWITCHING_PROTOCOLS {
            let text = to_bytes(Body::new(response.into_body()), REFUSAL_MAX).await.unwrap_or_default();
            let text = one_field(String::from_utf8_lossy(&text).trim());
            return Ok(Err(Failure::Refused(format!("the server refused the WebSocket ({status}). {text}"))));
        }
        if response
            .headers()
            .get(header::SEC_WEBSOCKET_ACCEPT)
            .is_none_or(|sent| *sent != accept_key(key.as_bytes()))
        {
            return Err("the response is not a WebSocket handshake".into());
        }
        Ok(Ok(hyper::upgrade::on(response).await?))
    }

    /// Puts the VM's name into a reason from the server.
    fn refusal(&self, reason: &str) -> Failure {
        Failure::Refused(one_field(&match released_text::about_vm(reason) {
            Some(rest) => format!("{} {rest}", self.name),
            None => format!("{}: {reason}", self.name),
        }))
    }
}

impl Output {
    /// Waits for more output. Returns `None` at the end of a log or tunnel, and an error when another console ends.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            match self.next_message().await? {
                Message::Binary(data) => return Ok(Some(data)),
                Message::Close(_) => return Ok(None),
                _ => {}
            }
        }
    }

    async fn next_message(&mut self) -> Result<Message, Failure> {
        match timeout(SILENCE_TIMEOUT, self.messages.next()).await {
            Ok(Some(Ok(Message::Close(Some(frame))))) if frame.code != CloseCode::Normal => {
                Err(self.machine.refusal(&frame.reason))
            }
            Ok(Some(Ok(message))) => Ok(message),
            _ => Err(self.machine.refusal("the connection to the API server has broken")),
        }
    }
}

impl Input {
    /// Sends input to the console. Errors are ignored, because [`Output::next`] reports them with their reason.
    pub(super) async fn send(&mut self, data: Vec<u8>) {
        let _ = self.0.send(Message::binary(data)).await;
    }
}
