//! What the two HTTP ports share, the admin server's and that of the metrics: listening with a limit on connections,
//! and closing those where nothing moves.

mod idle;
mod slots;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::config::{Admin, BusyPort, Endpoint, Metrics};
use crate::listener::{self, ListeningPort};
use crate::processes;
use crate::server::StartError;
use crate::transport::{Acceptor, Security, Stream};
pub use idle::Working;
use idle::{Activity, Idle};
use slots::{IDLE_MIN, Slots};

/// Connections that one port serves at once. As many more may wait for a slot.
const CONNECTIONS_MAX: usize = 200;
/// How long to wait when the system refuses to accept, as it does when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// Who asks, as handlers see it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The client's address.
    pub(crate) address: SocketAddr,
    /// The server's address that the client connected to; `None` if the system no longer knows it.
    local_address: Option<SocketAddr>,
    /// Keeps the connection open while a request is worked on.
    pub(crate) busy: Activity,
    /// The certificate that the client has shown.
    pub(crate) certificate: Option<zabra_tls::Peer>,
}

impl Peer {
    /// Where the connection comes from: a client, or a proxy in front of it.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server's address that the client connected to; `None` if the system no longer knows it.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.local_address
    }

    /// Keeps the connection open, until the result is dropped, although nothing moves on it.
    pub fn working(&self) -> Working {
        self.busy.begin()
    }
}

/// Binds the port of the admin server; nothing when there is to be none.
///
/// # Errors
/// The port is taken or not ours, and the server is not to go on without it.
pub(crate) fn bind_admin(admin: &Admin) -> Result<Option<BoundListener>, StartError> {
    if !admin.enabled {
        return Ok(None);
    }
    match BoundListener::bind(&admin.listen) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if admin.busy_port == BusyPort::GoOnWithout => {
            warn!(
                address = %admin.listen, %error,
                "going on without the admin server, which cannot have its port{}; admin.serverPort gives it another, \
                 admin.enableServer=false does without",
                processes::bind_hint(&error, admin.listen.port)
            );
            Ok(None)
        }
        Err(source) => Err(StartError::Admin { endpoint: admin.listen.clone(), source }),
    }
}

/// Binds the port of the metrics; nothing when there is to be none.
///
/// # Errors
/// The port is taken or not ours.
pub(crate) fn bind_metrics(metrics: &Metrics) -> Result<Option<BoundListener>, StartError> {
    bind("metricsProvider.httpPort", metrics.http.as_ref())
}

/// Binds the TLS port of the metrics; nothing when there is to be none.
///
/// # Errors
/// The port is taken or not ours.
pub(crate) fn bind_secure_metrics(metrics: &Metrics) -> Result<Option<BoundListener>, StartError> {
    bind("metricsProvider.httpsPort", metrics.https.as_ref())
}

fn bind(key: &'static str, endpoint: Option<&Endpoint>) -> Result<Option<BoundListener>, StartError> {
    let bind = |endpoint: &Endpoint| {
        BoundListener::bind(endpoint).map_err(|source| StartError::Bind {
            key,
            endpoint: endpoint.clone(),
            source,
        })
    };
    endpoint.map(bind).transpose()
}

/// A port that is bound, and which one it is.
#[derive(Debug)]
pub(crate) struct BoundListener {
    listener: ListeningPort,
    address: SocketAddr,
}

impl BoundListener {
    fn bind(endpoint: &Endpoint) -> io::Result<Self> {
        let listener = listener::bind(endpoint, None)?;
        let address = listener.local_addr()?;
        Ok(Self { listener, address })
    }
}

/// What a port serves, and how.
#[derive(Debug)]
pub(crate) struct HttpService {
    /// What the port is called in the log: its key.
    pub(crate) name: &'static str,
    /// Answers requests.
    pub(crate) router: Router,
    /// What protects its connections.
    pub(crate) security: Security,
    /// A connection on which nothing moves for so long is closed, unless a request of it is being worked on.
    pub(crate) idle_timeout: Duration,
}

/// Begins to serve requests, until told to stop; returns the address.
pub(crate) fn start(bound: BoundListener, service: HttpService, stop: &watch::Receiver<bool>) -> SocketAddr {
    let BoundListener { listener, address } = bound;
    let mut stop = stop.clone();
    tokio::spawn(serve(listener, service, async move {
        let _ = stop.wait_for(|&stop| stop).await;
    }));
    address
}

impl Peer {
    /// Serves plain HTTP for another program, with the admin server's limits on connections, until `stop` completes and the
    /// requests in progress are answered. Handlers can extract `ConnectInfo<`[`Peer`]`>`.
    pub async fn serve_http(
        listener: TcpListener,
        router: Router,
        idle_timeout: Duration,
        stop: impl Future<Output = ()> + Send + 'static,
    ) {
        let service = HttpService { name: "HTTP", router, security: Security::Plain, idle_timeout };
        serve(listener.into(), service, stop).await;
    }
}

async fn serve(
    listener: ListeningPort,
    service: HttpService,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let HttpService { name, router, security, idle_timeout } = service;
    let acceptor = Acceptor::new(name, listener, security, idle_timeout);
    let listener =
        Limited { acceptor, idle_timeout, slots: Slots::new(CONNECTIONS_MAX), on_drop: Arc::default() };
    let service = router.into_make_service_with_connect_info::<Peer>();
    // Serving ends when it is told to; no error reaches this place.
    let _ = axum::serve(listener, service).with_graceful_shutdown(stop).await;
}

/// A listener that hands out so many connections and no more.
#[derive(Debug)]
struct Limited {
    acceptor: Acceptor,
    idle_timeout: Duration,
    slots: Slots<(Stream, SocketAddr)>,
    /// Notified when a connection ends.
    on_drop: Arc<Notify>,
}

impl Listener for Limited {
    type Io = Idle;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            if let Some(((stream, address), activity)) = self.slots.admit(Instant::now()) {
                return (Idle::new(stream, self.idle_timeout, activity, Arc::clone(&self.on_drop)), address);
            }
            // Accepting goes on while all slots are taken: in the system's backlog, one host could queue ahead of all others.
            tokio::select! {
                accepted = self.acceptor.accept() => match accepted {
                    Ok((stream, address)) => self.slots.push(address.ip().to_canonical(), (stream, address)),
                    Err(error) => {
                        warn!(%error, "cannot accept an HTTP connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                () = self.on_drop.notified(), if self.slots.has_waiting() => {}
                () = sleep(IDLE_MIN / 4), if self.slots.has_waiting() => {}
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.acceptor.port().local_addr()
    }
}

impl Connected<IncomingStream<'_, Limited>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Limited>) -> Self {
        Self {
            address: *stream.remote_addr(),
            local_address: stream.io().stream().socket().local_addr().ok(),
            busy: stream.io().activity(),
            certificate: stream.io().stream().peer(),
        }
    }
}
