//! Accepts clients, within the connection limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::{debug, info, warn};
use zabra_config::Endpoint;
use zabra_net::port::{ListeningPort, bind};
use zabra_net::transport::{OpenError, PortSecurity, Security, Stream, limit_unsent, log_refusal};

use super::serve;
use crate::audit;
use crate::state::Core;
use crate::state::admission::{ConnectionPermit, LimitReached};
use crate::state::conns::{ClientPortKind, Endpoints, Incoming, ListedPort};
use crate::stats::ServerStats;

/// Delay before retrying after `accept` fails, for example because file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts client connections on the plaintext and the TLS port until `stop` is set.
pub(crate) async fn accept(core: Arc<Core>, mut ports: [ClientPort; 2], mut stop: watch::Receiver<bool>) {
    let mut listed = core.endpoints.listed_ports.subscribe();
    // The member may have learned of a reconfig before this task started.
    listed.mark_changed();
    loop {
        let [plain, secure] = &mut ports;
        let next = async {
            // Closed connections must release their file descriptors before their replacements take new ones.
            core.fairness.closing.drain().await;
            tokio::select! {
                accepted = plain.accept() => (ClientPortKind::Plain, accepted),
                accepted = secure.accept() => (ClientPortKind::Secure, accepted),
            }
        };
        let (kind, accepted) = tokio::select! {
            accepted = next => accepted,
            Ok(()) = listed.changed() => {
                let listed = listed.borrow_and_update().clone();
                update_ports(&core, &mut ports, listed);
                continue;
            }
            _ = stop.wait_for(|&stop| stop) => return,
        };
        match accepted {
            Ok((socket, remote)) => admit(&core, kind, socket, remote),
            Err(error) => {
                warn!(%error, "cannot accept a client connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Applies the `listed` addresses to both ports. It closes before it binds, so that one port can take the other's number.
fn update_ports(core: &Core, ports: &mut [ClientPort; 2], listed: [ListedPort; 2]) {
    for ((port, own), other) in ports.iter_mut().zip(&listed).zip(listed.iter().rev()) {
        let bound = *core.endpoints.client(port.kind).lock();
        let is_taken = |at: SocketAddr| matches!(other, ListedPort::At(other) if other.port == at.port());
        if *own != port.listed && (*own == ListedPort::Closed || bound.is_some_and(is_taken)) {
            port.close(core);
        }
    }
    for (port, own) in ports.iter_mut().zip(listed) {
        if let ListedPort::At(endpoint) = &own
            && own != port.listed
        {
            port.move_to(core, endpoint);
        }
        port.listed = own;
    }
}

/// The plaintext or the TLS client port.
#[derive(Debug)]
pub(crate) struct ClientPort {
    kind: ClientPortKind,
    /// The bound sockets, or `None` while the port is closed.
    listener: Option<ListeningPort>,
    /// The last decision that was applied.
    listed: ListedPort,
}

impl ClientPort {
    /// Publishes the address of a port that was `bound` at startup.
    pub(crate) fn new(
        endpoints: &Endpoints,
        kind: ClientPortKind,
        bound: Option<(ListeningPort, SocketAddr)>,
    ) -> Self {
        let (listener, address) = bound.unzip();
        *endpoints.client(kind).lock() = address;
        Self { kind, listener, listed: ListedPort::Unchanged }
    }

    async fn accept(&mut self) -> std::io::Result<(TcpStream, SocketAddr)> {
        match &mut self.listener {
            Some(listener) => listener.accept().await,
            None => std::future::pending().await,
        }
    }

    /// Binds the port to a new endpoint, keeping existing connections open. If binding fails, the old listener stays in
    /// use.
    fn move_to(&mut self, core: &Core, endpoint: &Endpoint) {
        let (port, address) = (self.kind.key(), core.endpoints.client(self.kind));
        match bind(endpoint, core.config.listen.backlog) {
            Ok(listener) => {
                info!(port, address = %endpoint, "the client port moved to a new address");
                *address.lock() = listener.local_addr().ok();
                self.listener = Some(listener);
            }
            Err(error) if address.lock().is_some_and(|at| at.port() == endpoint.port) => {
                debug!(port, address = %endpoint, %error, "already listening on this client port");
            }
            Err(error) => {
                warn!(port, address = %endpoint, %error, "cannot bind the client port set in the ensemble configuration; keeping the old one")
            }
        }
    }

    /// Closes the port and its connections. Their sessions survive.
    fn close(&mut self, core: &Core) {
        self.listener = None;
        *core.endpoints.client(self.kind).lock() = None;
        info!(
            port = self.kind.key(),
            "closed a client port, because a reconfig removed it from this server's line"
        );
        core.conns
            .all()
            .iter()
            .filter(|conn| conn.port() == self.kind)
            .for_each(|conn| conn.close_when_answered());
    }
}

fn security_of(ports: &PortSecurity, port: ClientPortKind) -> &Security {
    match port {
        ClientPortKind::Plain => &ports.client,
        ClientPortKind::Secure => &ports.secure_client,
    }
}

/// Serves a connection that the console opened from within this process, as if it came to the plaintext port.
pub(crate) fn admit_console(core: &Arc<Core>, socket: TcpStream, remote: SocketAddr) {
    admit(core, ClientPortKind::Plain, socket, remote);
}

fn admit(core: &Arc<Core>, port: ClientPortKind, socket: TcpStream, remote: SocketAddr) {
    let config = core.live.config();
    let listen = &config.listen;
    let has_tls = security_of(&core.security.ports, port).has_tls();
    let permit = if has_tls {
        core.admission.handshake_limiter.acquire_for_handshake(remote.ip(), port, listen)
    } else {
        core.admission.connection_limiter.acquire(remote.ip(), port, listen)
    };
    let permit = match permit {
        Ok(place) => place,
        Err(limit) => return refuse(&core.stats, &socket, remote, limit),
    };
    limit_unsent(&socket);
    let options = SockRef::from(&socket);
    if let Err(error) = options
        .set_tcp_nodelay(true)
        .and_then(|()| if listen.tcp_keep_alive { options.set_keepalive(true) } else { Ok(()) })
    {
        debug!(client = %remote, %error, "cannot set socket options on a client connection");
    }
    if !has_tls {
        let client = Incoming::new(remote, port);
        tokio::spawn(serve(Arc::clone(core), Stream::plain(socket), client, permit));
        return;
    }
    if port == ClientPortKind::Secure && listen.early_drop_handshakes && !core.lifecycle.is_running() {
        core.stats.cnxn_closed_without_zk_server_running.increment();
        return;
    }
    match Handshake::begin(core) {
        Some(handshake) => {
            drop(tokio::spawn(serve_with_tls(handshake, permit, socket, Incoming::new(remote, port))))
        }
        None => core.stats.tls_handshake_exceeded.increment(),
    }
}

/// Performs the handshake on a TLS-enabled port and then serves the client. Failures are logged with their
/// cause. `waiting` is the permit that counts this connection against the handshake limit.
async fn serve_with_tls(
    handshake: Handshake,
    waiting: ConnectionPermit,
    socket: TcpStream,
    mut client: Incoming,
) {
    let Incoming { remote, port, .. } = client;
    let core = Arc::clone(&handshake.0);
    let security = security_of(&core.security.ports, port);
    // Boxed, so that the session does not keep the memory of the TLS handshake.
    let opened = Box::pin(security.accept(socket, core.config.listen.sessionless_timeout)).await;
    drop(handshake);
    let count_failure = || {
        core.stats.auth_failed_count.increment();
        if core.live.audits() {
            audit::refused_login(None, None, remote.ip()).write();
        }
    };
    let stream = match opened {
        Ok(stream) => stream,
        Err(why) => {
            if !matches!(why, OpenError::ClosedWithoutData) {
                core.stats.unsuccessful_handshake.increment();
                count_failure();
            }
            log_refusal(port.key(), remote, &why);
            return;
        }
    };
    let permit =
        match core.admission.connection_limiter.acquire(remote.ip(), port, &core.live.config().listen) {
            Ok(place) => place,
            Err(limit) => return refuse(&core.stats, stream.socket(), remote, limit),
        };
    drop(waiting);
    if !stream.has_tls() {
        let is_local = remote.ip().is_loopback();
        let count = if is_local { &core.stats.plain_local_clients } else { &core.stats.plain_remote_clients };
        count.increment();
    }
    let identity = security.identity(&stream, remote.ip());
    let subject = identity.as_ref().ok().and_then(Option::as_ref);
    let mask = core.config.sessions.password_mask.clone();
    client.password_mask = mask.filter(|mask| stream.has_tls() && subject != Some(&mask.trusted_subject));
    match identity {
        Ok(None) => {}
        Ok(Some(name)) => {
            debug!(client = %remote, name, "client authenticated with a certificate");
            if core.live.audits() {
                audit::login(None, &name, remote.ip()).write();
            }
            client.identities.extend(core.live.settings().providers.certificate_identities(&name));
        }
        Err(why) => {
            count_failure();
            warn!(client = %remote, %why, "refusing a client");
            return;
        }
    }
    serve(core, stream, client, permit).await;
}

/// A guard that counts a TLS handshake as outstanding until it is dropped.
struct Handshake(Arc<Core>);

impl Handshake {
    /// Starts counting a handshake. Returns `None` if `netty.server.outstandingHandshake.limit` has been
    /// reached.
    fn begin(core: &Arc<Core>) -> Option<Self> {
        let before = core.stats.outstanding_handshakes.fetch_add(1, Ordering::Relaxed);
        let handshake = Self(Arc::clone(core));
        let max = core.config.listen.handshakes_max;
        max.is_none_or(|max| before < i64::from(max)).then_some(handshake)
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.0.stats.outstanding_handshakes.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Records that a client was refused because of a connection limit. The caller then drops the connection.
fn refuse(stats: &ServerStats, stream: &TcpStream, remote: SocketAddr, limit: LimitReached) {
    stats.connection_rejected.increment();
    let LimitReached { key, max } = limit;
    warn!(client = %remote, limit = key, max, "too many connections; refusing a new client connection");
    // Close with a TCP reset, as ZooKeeper does: the client notices at once and no socket lingers in
    // TIME_WAIT.
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}
