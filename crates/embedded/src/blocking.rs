//! A blocking API for tests that are not asynchronous.
//!
//! ```
//! # fn main() -> Result<(), zabra_embedded::Error> {
//! let server = zabra_embedded::blocking::Server::start()?;
//! let hosts = server.connect_string();
//! server.kill();
//! server.restart()?;
//! # Ok(())
//! # }
//! ```

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;

use zabra_types::SessionId;

use crate::{Builder, EnsembleBuilder, Error, Standing};

/// Blocking version of [`crate::Server`].
#[derive(Debug)]
pub struct Server(crate::Server);

impl From<crate::Server> for Server {
    fn from(server: crate::Server) -> Self {
        Self(server)
    }
}

impl Server {
    /// Starts an empty server on a free port. See [`crate::Server::start`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn start() -> Result<Self, Error> {
        block_on(crate::Server::start()).map(Self)
    }

    /// Returns a builder for a server with custom settings; see [`crate::Server::builder`]. Finish it with
    /// [`Builder::start_blocking`].
    pub fn builder() -> Builder {
        crate::Server::builder()
    }

    /// Returns the connect string for clients. See [`crate::Server::connect_string`].
    pub fn connect_string(&self) -> String {
        self.0.connect_string()
    }

    /// Returns the address that clients connect to. See [`crate::Server::address`].
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Returns the path of the data directory. See [`crate::Server::data_dir`].
    pub fn data_dir(&self) -> &Path {
        self.0.data_dir()
    }

    /// Returns `true` unless the server has been stopped or killed. See [`crate::Server::is_running`].
    pub fn is_running(&self) -> bool {
        self.0.is_running()
    }

    /// Kills the server like `kill -9`. See [`crate::Server::kill`].
    pub fn kill(&self) {
        block_on(self.0.kill());
    }

    /// Stops the server gracefully. See [`crate::Server::stop`].
    pub fn stop(&self) {
        block_on(self.0.stop());
    }

    /// Starts the server again with the same port and data. See [`crate::Server::restart`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn restart(&self) -> Result<(), Error> {
        block_on(self.0.restart())
    }

    /// Pauses the server like `SIGSTOP`. See [`crate::Server::pause`].
    pub fn pause(&self) {
        block_on(self.0.pause());
    }

    /// Resumes a paused server. See [`crate::Server::resume`].
    pub fn resume(&self) {
        self.0.resume();
    }

    /// Expires a session immediately, as if it had timed out. See [`crate::Server::expire`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn expire(&self, session: SessionId) -> Result<(), Error> {
        block_on(self.0.expire(session))
    }

    /// Returns whether the session exists on this server. See [`crate::Server::has_session`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn has_session(&self, session: SessionId) -> Result<bool, Error> {
        block_on(self.0.has_session(session))
    }

    /// Breaks a session's connection without ending the session. See [`crate::Server::cut`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn cut(&self, session: SessionId) -> Result<(), Error> {
        block_on(self.0.cut(session))
    }

    /// Breaks all client connections and returns their number. See [`crate::Server::cut_all`].
    pub fn cut_all(&self) -> usize {
        block_on(self.0.cut_all())
    }

    /// Returns the server's role, or `None` if it is stopped or paused. See [`crate::Server::standing`].
    pub fn standing(&self) -> Option<Standing> {
        block_on(self.0.standing())
    }
}

/// Blocking version of [`crate::Ensemble`].
#[derive(Debug)]
pub struct Ensemble(crate::Ensemble);

impl From<crate::Ensemble> for Ensemble {
    fn from(ensemble: crate::Ensemble) -> Self {
        Self(ensemble)
    }
}

impl Ensemble {
    /// Starts an ensemble and waits until all its servers serve clients. See [`crate::Ensemble::start`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn start(servers: usize) -> Result<Self, Error> {
        block_on(crate::Ensemble::start(servers)).map(Self)
    }

    /// Returns a builder for an ensemble with custom settings; see [`crate::Ensemble::builder`]. Finish it
    /// with [`EnsembleBuilder::start_blocking`].
    pub fn builder(servers: usize) -> EnsembleBuilder {
        crate::Ensemble::builder(servers)
    }

    /// Returns a connect string that lists all servers. See [`crate::Ensemble::connect_string`].
    pub fn connect_string(&self) -> String {
        self.0.connect_string()
    }

    /// Returns the client address of each server.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.0.servers().iter().map(crate::Server::address).collect()
    }

    /// Returns the role of each server, or `None` for a server that is stopped or paused.
    pub fn standings(&self) -> Vec<Option<Standing>> {
        block_on(self.0.standings())
    }

    /// Returns the leader's index, waiting for an election if necessary. See [`crate::Ensemble::leader`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn leader(&self) -> Result<usize, Error> {
        block_on(self.0.leader())
    }

    /// Waits until there is a leader and every running server serves clients. See
    /// [`crate::Ensemble::wait_serving`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn wait_serving(&self) -> Result<(), Error> {
        block_on(self.0.wait_serving())
    }

    /// Kills the server at this zero-based index like `kill -9`. See [`crate::Ensemble::kill`].
    ///
    /// # Panics
    /// Panics if there is no server with this number, as do all methods that take a server number.
    pub fn kill(&self, number: usize) {
        block_on(self.0.kill(number));
    }

    /// Gracefully stops the server at this zero-based index. See [`crate::Ensemble::stop`].
    pub fn stop(&self, number: usize) {
        block_on(self.0.stop(number));
    }

    /// Restarts the server at this zero-based index, with the same ports and data. See
    /// [`crate::Ensemble::restart`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn restart(&self, number: usize) -> Result<(), Error> {
        block_on(self.0.restart(number))
    }

    /// Pauses the server at this zero-based index, like `SIGSTOP`. See [`crate::Server::pause`].
    pub fn pause(&self, number: usize) {
        block_on(self.0.server(number).pause());
    }

    /// Resumes the paused server at this zero-based index. See [`crate::Server::resume`].
    pub fn resume(&self, number: usize) {
        self.0.server(number).resume();
    }

    /// Expires a session on the leader, as if it had timed out. See [`crate::Ensemble::expire`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn expire(&self, session: SessionId) -> Result<(), Error> {
        block_on(self.0.expire(session))
    }

    /// Breaks a session's connection without ending the session. See [`crate::Ensemble::cut`].
    ///
    /// # Errors
    /// Returns the same errors as the asynchronous method.
    pub fn cut(&self, session: SessionId) -> Result<(), Error> {
        block_on(self.0.cut(session))
    }

    /// Breaks all client connections on all servers and returns their number. See
    /// [`crate::Ensemble::cut_all`].
    pub fn cut_all(&self) -> usize {
        block_on(self.0.cut_all())
    }
}

impl Builder {
    /// Starts the server and blocks the current thread until it is running.
    ///
    /// # Errors
    /// See [`Builder::start`].
    pub fn start_blocking(self) -> Result<Server, Error> {
        block_on(self.start()).map(Server::from)
    }
}

impl EnsembleBuilder {
    /// Starts the servers and blocks the current thread until all of them serve clients.
    ///
    /// # Errors
    /// See [`EnsembleBuilder::start`].
    pub fn start_blocking(self) -> Result<Ensemble, Error> {
        block_on(self.start()).map(Ensemble::from)
    }
}

/// Blocks the current thread until a future from this crate completes. No async runtime is needed, because
/// this crate's futures only wait for other threads.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut future = std::pin::pin!(future);
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}
