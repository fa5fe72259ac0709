//! Proxies between servers that record the traffic.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use zabra_testkit::{Direction, Proxy, Verdict};

/// How long a proxy keeps trying to connect to a server that is not listening yet.
const REACH_TIMEOUT: Duration = Duration::from_secs(15);

/// One of the two ports on which a server talks to other servers: the quorum port or the election port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    /// The port on which a leader accepts learners.
    Quorum,
    /// The leader election port.
    Election,
}

/// Identifies which end of a recorded connection sent a chunk of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// The server that opened the connection.
    Dialler,
    /// The server that accepted the connection.
    Acceptor,
}

/// The traffic recorded on one connection.
#[derive(Clone, Debug)]
pub(crate) struct Capture {
    pub(crate) port: Port,
    pub(crate) dialler: u8,
    pub(crate) acceptor: u8,
    /// The chunks of data in arrival order, each with its sender.
    pub(crate) chunks: Vec<(Side, Vec<u8>)>,
}

/// All recording proxies of an ensemble. There is one proxy for each combination of connecting server, target
/// server and target port.
#[derive(Debug)]
pub(crate) struct Taps {
    captures: Arc<Mutex<Vec<Capture>>>,
    proxies: BTreeMap<(u8, u8, Port), Proxy>,
}

impl Taps {
    /// Starts proxies for the given servers, each described as (id, quorum port, election port).
    pub(crate) fn open(servers: &[(u8, u16, u16)]) -> io::Result<Self> {
        let captures = Arc::default();
        let mut proxies = BTreeMap::new();
        for &(acceptor, quorum, election) in servers {
            for &(dialler, ..) in servers.iter().filter(|(id, ..)| *id != acceptor) {
                // A learner retries a refused connection, but treats a closed one as the loss of its leader,
                // so the proxy waits until the quorum port is open. It must not wait for the election port: a
                // server that receives a delayed election handshake from a lower id connects back directly,
                // bypassing the proxy.
                for (port, target, wait) in
                    [(Port::Quorum, quorum, REACH_TIMEOUT), (Port::Election, election, Duration::ZERO)]
                {
                    let captures = Arc::clone(&captures);
                    let empty = Capture { port, dialler, acceptor, chunks: Vec::new() };
                    let proxy = Proxy::to((Ipv4Addr::LOCALHOST, target).into())
                        .wait_for_target(wait)
                        .hook(move || record(Arc::clone(&captures), empty.clone()))
                        .start()?;
                    proxies.insert((dialler, acceptor, port), proxy);
                }
            }
        }
        Ok(Self { captures, proxies })
    }

    /// Returns the port of the proxy that server `dialler` connects to in order to reach `port` on server
    /// `acceptor`.
    pub(crate) fn port(&self, dialler: u8, acceptor: u8, port: Port) -> u16 {
        self.proxies[&(dialler, acceptor, port)].addr().port()
    }

    /// Returns the traffic recorded on the most recent non-empty connection from server `dialler` to another
    /// server's quorum or election port, as selected by `port`.
    pub(crate) fn last(&self, port: Port, dialler: u8) -> Option<Capture> {
        let is_it = |c: &&Capture| c.port == port && c.dialler == dialler && !c.chunks.is_empty();
        lock(&self.captures).iter().rfind(is_it).cloned()
    }

    /// Returns the recorded traffic of every connection that carried data, oldest connection first.
    pub(crate) fn captures(&self) -> Vec<Capture> {
        lock(&self.captures).iter().filter(|capture| !capture.chunks.is_empty()).cloned().collect()
    }

    /// Isolates a server: drops all its traffic without closing its connections, and refuses new connections.
    /// Data that the server sends is still recorded.
    pub(crate) fn isolate(&self, server: u8) {
        for (&(dialler, acceptor, _), proxy) in &self.proxies {
            if dialler == server || acceptor == server {
                proxy.refuse();
                proxy.black_hole();
            }
        }
    }

    /// Restores traffic to and from isolated servers. Their existing connections are closed, because data on
    /// those connections was dropped during the isolation.
    pub(crate) fn heal(&self) {
        self.proxies.values().for_each(Proxy::heal);
    }
}

/// Adds `capture` to `captures`, and returns a proxy hook that appends one connection's data to that capture.
fn record(captures: Arc<Mutex<Vec<Capture>>>, capture: Capture) -> impl FnMut(Direction, &[u8]) -> Verdict {
    let index = {
        let mut captures = lock(&captures);
        captures.push(capture);
        captures.len() - 1
    };
    move |direction, chunk| {
        let side = match direction {
            Direction::ToServer => Side::Dialler,
            Direction::ToClient => Side::Acceptor,
        };
        lock(&captures)[index].chunks.push((side, chunk.to_vec()));
        Verdict::Forward
    }
}

/// Locks `mutex`, ignoring poisoning. Data recorded by a thread that panicked is still valid.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
