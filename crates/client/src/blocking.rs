//! A blocking client for programs without an async runtime.
//!
//! [`Client`] supports all operations of the asynchronous client through the same builders. Finish a builder
//! with `.wait()`, or pipeline several requests with `.send()` and wait for each later. Async methods have
//! blocking equivalents here, and watches provide [`OneShot::wait`](crate::OneShot::wait) and
//! [`WatchStream::wait_next`](crate::WatchStream::wait_next).
//!
//! ```
//! use zabra_client::blocking::Client;
//!
//! # let server = zabra_embedded::blocking::Server::start().unwrap();
//! # let hosts = server.connect_string();
//! let client = Client::connect(&hosts)?;
//! client.create("/motto", "slow and steady").wait()?;
//! let ((data, stat), watch) = client.get("/motto").watch().wait()?;
//! assert_eq!((&*data, stat.version), (&b"slow and steady"[..], 0));
//!
//! let first = client.set("/motto", "fast").send();
//! let second = client.set("/motto", "faster").send();
//! assert_eq!(first.wait()?.version, 1);
//! assert_eq!(second.wait()?.version, 2);
//! assert_eq!(watch.wait().path, "/motto");
//! client.close()?;
//! # Ok::<(), zabra_client::Error>(())
//! ```
//!
//! All blocking clients in a process share one I/O thread, which runs until the process exits. Calling a
//! blocking method from asynchronous code panics, because it would stall the runtime's other tasks.

use crate::{Acl, ClientBuilder, Error, RetryPolicy};
use std::ops::Deref;
use std::sync::OnceLock;
use tokio::runtime::{Builder, Handle, Runtime};

/// A blocking client. See the [module documentation](self).
///
/// Dereferences to the asynchronous [`Client`](crate::Client) and uses the same request builders.
#[derive(Clone, Debug)]
pub struct Client {
    client: crate::Client,
    runtime: Handle,
}

impl Client {
    /// Connects with the default settings and blocks, without a timeout, until a session is established.
    ///
    /// # Errors
    /// Returns the same errors as [`crate::Client::connect`], or [`Error::NoThread`].
    ///
    /// # Panics
    /// Panics if called from asynchronous code.
    pub fn connect(servers: &str) -> Result<Self, Error> {
        Self::builder().connect_blocking(servers)
    }

    /// Returns a builder for configuring a client. Finish it with [`ClientBuilder::connect_blocking`].
    pub fn builder() -> ClientBuilder {
        crate::Client::builder()
    }

    /// Returns a client for the same session whose paths are relative to `path`. See
    /// [`crate::Client::chroot`].
    ///
    /// # Errors
    /// Fails if `path` is not a valid znode path.
    pub fn chroot(&self, path: &str) -> Result<Self, Error> {
        Ok(self.with(self.client.chroot(path)?))
    }

    /// Returns a client whose requests fail once the current session ends. See [`crate::Client::pinned`].
    #[must_use]
    pub fn pinned(&self) -> Self {
        self.with(self.client.pinned())
    }

    /// Returns a client that retries requests after transient errors. See [`crate::Client::retrying`].
    #[must_use]
    pub fn retrying(&self, policy: RetryPolicy) -> Self {
        self.with(self.client.retrying(policy))
    }

    /// Returns a client that uses `acl` as the default ACL for new znodes. See [`crate::Client::with_acl`].
    #[must_use]
    pub fn with_acl(&self, acl: impl IntoIterator<Item = Acl>) -> Self {
        self.with(self.client.with_acl(acl))
    }

    /// Sends credentials and blocks until a server accepts them. See [`crate::Client::add_auth`].
    ///
    /// # Errors
    /// Fails if the server rejects the credentials, which also shuts down the client.
    ///
    /// # Panics
    /// Panics if called from asynchronous code.
    pub fn add_auth(&self, scheme: &str, auth: &[u8]) -> Result<(), Error> {
        self.block_on(self.client.add_auth(scheme, auth))
    }

    /// Closes the session and blocks until a server confirms it. See [`crate::Client::close`].
    ///
    /// # Errors
    /// Fails if no server confirmed the close. The session then expires after its timeout.
    ///
    /// # Panics
    /// Panics if called from asynchronous code.
    pub fn close(&self) -> Result<(), Error> {
        self.block_on(self.client.close())
    }

    /// Disconnects but leaves the session open, so that another client can resume it. See
    /// [`crate::Client::detach`].
    ///
    /// # Errors
    /// Currently never fails.
    ///
    /// # Panics
    /// Panics if called from asynchronous code.
    pub fn detach(&self) -> Result<(), Error> {
        self.block_on(self.client.detach())
    }

    /// Returns the underlying asynchronous client.
    pub const fn asynchronous(&self) -> &crate::Client {
        &self.client
    }

    /// Blocks the current thread until `future` completes. The future may use the asynchronous client, as
    /// well as tokio timers and tasks.
    ///
    /// # Panics
    /// Panics if called from asynchronous code.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    fn with(&self, client: crate::Client) -> Self {
        Self { client, runtime: self.runtime.clone() }
    }
}

impl Deref for Client {
    type Target = crate::Client;

    fn deref(&self) -> &crate::Client {
        &self.client
    }
}

impl ClientBuilder {
    /// Connects a [`blocking::Client`](Client) and blocks until a session is established.
    ///
    /// # Errors
    /// Returns the same errors as [`ClientBuilder::connect`], or [`Error::NoThread`].
    ///
    /// # Panics
    /// Panics if called from asynchronous code.
    pub fn connect_blocking(self, servers: &str) -> Result<Client, Error> {
        let runtime = runtime()?;
        let client = runtime.block_on(self.connect(servers))?;
        Ok(Client { client, runtime })
    }
}

/// Returns the runtime shared by all blocking clients, creating it on first use.
///
/// The runtime lives until the process exits, so a dropped client can still close its session.
fn runtime() -> Result<Handle, Error> {
    static RUNTIME: OnceLock<Result<Runtime, Error>> = OnceLock::new();
    let runtime = RUNTIME.get_or_init(|| {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("zabra-client").enable_all();
        builder.build().map_err(|error| Error::NoThread { reason: error.to_string() })
    });
    match runtime {
        Ok(runtime) => Ok(runtime.handle().clone()),
        Err(error) => Err(error.clone()),
    }
}
