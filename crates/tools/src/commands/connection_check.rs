//! `zabra connection-check`: connects step by step, including TLS and SASL if configured, and explains the
//! step that fails.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use zabra_cli::client_configuration::{ClientConfiguration, ConnectArguments};
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print;
use zabra_cli::target::validate_connect_string;
use zabra_client::{Client, ConnectString, Error, Host};
use zabra_config::{Config, ConfigError, Flags};
use zabra_system::chain;
use zabra_tls::rustls::pki_types::ServerName;
use zabra_tls::{CertificateSummary, InspectedChain, TlsContext, TlsOptions, explain};
use zabra_types::KeeperError;

/// The timeout for each step of the connection check, such as the TCP connect or the TLS handshake.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a rejection of our certificate after connecting to a server's quorum or election
/// port. A server that accepts the certificate sends nothing, so reaching the timeout means success.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The first bytes of a TLS alert record.
const TLS_ALERT: [u8; 2] = [21, 3];

/// Arguments of `zabra connection-check` and `zabra tls-check`.
#[derive(Args, Debug)]
#[command(after_help = "\
Uses the client's TLS and login settings: -Dzookeeper.client.secure, -Dzookeeper.ssl.* and -Djava.security.auth.login.config in
CLIENT_JVMFLAGS, or the same properties in the --client-configuration file.
With --as-server, uses the server-to-server key and trust stores (ssl.quorum.* in zoo.cfg), and SERVER must be a quorum or
election port. Exits with 0 if every step succeeds, otherwise 1.")]
pub struct ConnectionCheckArguments {
    /// Server address, as host:port
    #[arg(value_name = "SERVER", required_unless_present = "named")]
    pub(crate) server: Option<String>,
    /// Server address (alternative to the positional argument)
    #[arg(long = "server", short = 's', value_name = "SERVER", conflicts_with = "server")]
    pub(crate) named: Option<String>,
    #[command(flatten)]
    pub(crate) connect: ConnectArguments,
    /// Connect as a peer server, using this zoo.cfg
    #[arg(long, value_name = "CONFIG", conflicts_with_all = ["client_configuration", "secure"])]
    pub(crate) as_server: Option<PathBuf>,
    /// Print a JSON array instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

/// Whether the checked connection uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// Use TLS if the client's settings enable it.
    AsConfigured,
    /// Always use TLS.
    Tls,
}

/// Runs the checks in order and prints each result. Fails if any check fails.
pub fn run(arguments: &ConnectionCheckArguments, security: Security) -> Result<(), Failure> {
    let server = arguments.server.as_deref().or(arguments.named.as_deref()).unwrap_or_default();
    let servers: ConnectString = validate_connect_string(server, "the command line")?
        .parse()
        .map_err(|error| Failure::new(Code::Invocation, format!("{server}: {error}")))?;
    let [host] = &servers.hosts[..] else {
        return Err(Failure::new(Code::Invocation, "specify one server at a time"));
    };
    let mut connect = arguments.connect.clone();
    if security == Security::Tls && connect.secure.replace(true) == Some(false) {
        return Err(Failure::new(
            Code::Invocation,
            "tls-check always uses TLS; use connection-check with --secure=false",
        ));
    }
    let tls = match &arguments.as_server {
        Some(config) => Some(quorum_options(config)?),
        None => connect.tls_options()?,
    };
    let client = match arguments.as_server {
        Some(_) => None,
        None => Some(arguments.connect.configuration()?),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Code::Unexpected, format!("cannot start: {error}")))?;
    let mut steps = CheckReport { json: arguments.json, done: Vec::new() };
    let outcome = runtime.block_on(check(host, tls, client.as_ref(), &mut steps));
    if arguments.json {
        print(&Value::Array(steps.done).to_string())?;
    }
    match outcome? {
        true => Ok(()),
        false => Err(Failure::new(Code::Unexpected, format!("cannot connect to {host} with these settings"))
            .mark_reported()),
    }
}

fn quorum_options(config: &std::path::Path) -> Result<TlsOptions, Failure> {
    let wrong = |error: ConfigError| Failure::new(Code::Invocation, chain(&error));
    let words = [config.to_string_lossy().into_owned()];
    let loaded = Config::from_command_line(&words, &Flags::from_env()).map_err(wrong)?;
    let Config { quorum, quorum_tls, quorum_stores, .. } = loaded.config;
    if !quorum.tls && quorum_tls.key_store.location.is_none() {
        let text = format!(
            "{} does not configure TLS between servers, which is what --as-server checks. To diagnose SASL between servers, see the logs of both servers",
            config.display()
        );
        return Err(Failure::new(Code::Invocation, text));
    }
    Ok(quorum_stores.outgoing(quorum_tls))
}

/// Reports the steps of a connection check: prints each result immediately, or collects the results for JSON
/// output.
struct CheckReport {
    json: bool,
    done: Vec<Value>,
}

impl CheckReport {
    /// Reports the result of a step and returns whether it succeeded.
    fn report(&mut self, step: &str, found: Result<String, String>) -> Result<bool, Failure> {
        let is_good = found.is_ok();
        let (Ok(text) | Err(text)) = found;
        if self.json {
            self.done.push(json!({ "step": step, "ok": is_good, "text": text }));
        } else {
            print(&format!("{}  {step:<11}  {text}", if is_good { "ok  " } else { "FAIL" }))?;
        }
        Ok(is_good)
    }
}

/// Runs the checks and returns whether all passed. Steps that depend on a failed step are skipped. If
/// `client` is `None`, checks a server-to-server connection.
async fn check(
    host: &Host,
    tls: Option<TlsOptions>,
    client: Option<&ClientConfiguration>,
    steps: &mut CheckReport,
) -> Result<bool, Failure> {
    let is_good = match tls {
        Some(options) => check_tls(host, options, client.is_none(), steps).await?,
        None => match reach(host, steps).await? {
            Some(socket) => steps.report("answer", check_response(socket, false).await)?,
            None => false,
        },
    };
    let Some(client) = client.filter(|_| is_good) else { return Ok(is_good) };
    match (log_in(host, client).await, client.logs_in()) {
        (Ok(known), true) => steps.report("login", Ok(known)),
        (Err(error @ Error::AuthFailed { .. }), true) => {
            let text = format!(
                "{error}. Check that the server accepts the name and password, or the principal, in the JAAS file"
            );
            steps.report("login", Err(text))
        }
        (Err(error), true) => steps.report("login", Err(error.to_string())),
        (Err(error), false) if requires_login(&error) => {
            let text = "the server requires authentication, but no login is configured: set \
                        -Djava.security.auth.login.config=FILE to a JAAS file with a Client section";
            steps.report("login", Err(text.to_owned()))
        }
        (_, false) => Ok(true),
    }
}

/// Returns whether the server rejected the session because it was not authenticated.
fn requires_login(error: &Error) -> bool {
    matches!(error, Error::AuthFailed { .. })
        || error.keeper() == Some(KeeperError::SessionClosedRequireSaslAuth)
}

/// Opens a session as the client would and reports its identities (`whoami`).
async fn log_in(host: &Host, client: &ClientConfiguration) -> Result<String, Error> {
    let builder = client.apply(Client::builder()).connect_within(STEP_TIMEOUT);
    let client = builder.connect(&host.to_string()).await?;
    let known = client.whoami().await?;
    let names: Vec<_> = known.iter().map(|one| format!("{}:{}", one.scheme, one.user)).collect();
    // If the close request is lost, the session simply expires.
    let _ = client.close().await;
    Ok(format!("authenticated as {}", names.join(", ")))
}

/// Resolves the host and opens a TCP connection. Returns `None` if either step fails.
async fn reach(host: &Host, steps: &mut CheckReport) -> Result<Option<TcpStream>, Failure> {
    let addresses = match lookup_host((host.name.as_str(), host.port)).await {
        Ok(addresses) => addresses.collect::<Vec<_>>(),
        Err(error) => {
            steps.report("name", Err(format!("cannot resolve {}: {error}", host.name)))?;
            return Ok(None);
        }
    };
    let list = addresses.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>().join(", ");
    steps.report("name", Ok(format!("{} resolves to {list}", host.name)))?;
    match connect(&addresses).await {
        Ok((socket, address)) => {
            steps.report("connection", Ok(format!("connected to {address}")))?;
            Ok(Some(socket))
        }
        Err(error) => {
            steps.report("connection", Err(error.to_string()))?;
            Ok(None)
        }
    }
}

async fn check_tls(
    host: &Host,
    options: TlsOptions,
    as_server: bool,
    steps: &mut CheckReport,
) -> Result<bool, Failure> {
    let context = match TlsContext::load(options) {
        Ok(context) => context,
        Err(error) => return steps.report("stores", Err(error.to_string())),
    };
    let own = context.client_certificate().map(|(_, summary)| summary);
    let shown = own.as_ref().map_or("no client certificate".to_owned(), |own| {
        format!("our certificate: {}", describe_certificate(own))
    });
    steps.report("stores", Ok(shown))?;
    let mut is_good = true;
    for concern in context.certificate_warnings() {
        is_good &= steps.report("stores", Err(concern))?;
    }

    let Some(socket) = reach(host, steps).await? else { return Ok(false) };

    let (config, inspection) = context.inspection();
    let name = match ServerName::try_from(host.name.clone()) {
        Ok(name) => name,
        Err(_) => {
            return steps.report("handshake", Err(format!("{} is not a valid TLS server name", host.name)));
        }
    };
    let handshake = timeout(STEP_TIMEOUT, TlsConnector::from(config).connect(name, socket)).await;
    let handshake = handshake.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out; is this a plaintext port?"))
    });
    let met = handshake.as_ref().map(describe_negotiated).map_err(explain_tls_error);
    is_good &= steps.report("handshake", met)?;
    if let Some(shown) = inspection.server_chain() {
        is_good &= report_certificate(&shown, &context, steps)?;
    }
    let Ok(stream) = handshake else { return Ok(false) };
    if !is_good {
        // Send nothing to an untrusted server.
        return Ok(false);
    }
    steps.report("answer", check_response(stream, as_server).await)
}

/// Reports whether the server's certificate is trusted and matches the host name.
fn report_certificate(
    shown: &InspectedChain,
    context: &TlsContext,
    steps: &mut CheckReport,
) -> Result<bool, Failure> {
    let own = shown
        .certificates
        .first()
        .map_or("the certificate cannot be parsed".to_owned(), describe_certificate);
    let trust = shown.trust.as_ref();
    let mut is_good =
        steps.report("certificate", trust.map(|()| own.clone()).map_err(ToString::to_string))?;
    if context.options().checks_server_names() {
        let host = shown.host.as_ref().map(|()| "the certificate matches the host name".to_owned());
        is_good &= steps.report("host", host.map_err(ToString::to_string))?;
    }
    Ok(is_good)
}

fn describe_certificate(certificate: &CertificateSummary) -> String {
    let CertificateSummary { subject, issuer, hosts, expires, .. } = certificate;
    let hosts = if hosts.is_empty() { String::new() } else { format!(" for {}", hosts.join(", ")) };
    format!("{subject}{hosts}, issued by {issuer}, valid until {expires}")
}

async fn connect(addresses: &[SocketAddr]) -> io::Result<(TcpStream, SocketAddr)> {
    let mut fault = io::ErrorKind::NotFound.into();
    for address in addresses {
        match timeout(STEP_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(socket)) => return Ok((socket, *address)),
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                fault = io::Error::new(error.kind(), format!("nothing is listening on {address}"));
            }
            Ok(Err(error)) => fault = error,
            Err(_) => {
                fault = io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("connecting to {address} timed out; is there a firewall?"),
                )
            }
        }
    }
    Err(fault)
}

fn describe_negotiated(stream: &TlsStream<TcpStream>) -> String {
    let (_, connection) = stream.get_ref();
    let version = connection.protocol_version().map_or_default(|version| format!("{version:?}"));
    let suite = connection.negotiated_cipher_suite().map_or_default(|suite| format!("{:?}", suite.suite()));
    format!("{} with {}", version.replace('_', "."), suite.replacen("TLS13_", "TLS_", 1))
}

fn explain_tls_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            "the server closed the connection; either it does not use TLS on this port, or it is not ready"
                .to_owned()
        }
        _ => explain(error),
    }
}

/// Checks that the server really accepted the connection. A completed TLS 1.3 handshake does not prove this,
/// because a rejection of the client's certificate arrives only afterwards.
async fn check_response(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    as_server: bool,
) -> Result<String, String> {
    let mut text = Vec::new();
    if as_server {
        // A peer that accepts us waits for us to identify ourselves; one that rejects us closes the
        // connection.
        return match timeout(REJECTION_TIMEOUT, stream.read_u8()).await {
            Ok(Err(error)) => Err(explain_tls_error(&error)),
            Ok(Ok(_)) | Err(_) => {
                Ok("the server kept the connection open, so it accepts our certificate".to_owned())
            }
        };
    }
    let asked = async {
        stream.write_all(b"srvr").await?;
        stream.flush().await?;
        stream.read_to_end(&mut text).await
    };
    match timeout(STEP_TIMEOUT, asked).await {
        Ok(Err(error)) if text.is_empty() => return Err(explain_tls_error(&error)),
        Err(_) if text.is_empty() => {
            return Err("the server did not respond to the four-letter word srvr".to_owned());
        }
        _ => {}
    }
    if text.starts_with(&TLS_ALERT) {
        return Err("the server uses TLS on this port; set zookeeper.client.secure=true".to_owned());
    }
    let text = String::from_utf8_lossy(&text);
    let mode = text.lines().find_map(|line| line.strip_prefix("Mode: "));
    match (mode, text.lines().next()) {
        (Some(mode), _) => Ok(format!("the server accepted the connection; mode: {mode}")),
        (None, Some(line)) => {
            Ok(format!("the server accepted the connection and responded: {}", line.escape_debug()))
        }
        (None, None) => Err("the server closed the connection without a response".to_owned()),
    }
}
