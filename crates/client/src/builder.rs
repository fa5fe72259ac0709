//! Client configuration.

use crate::client::bad_connect_string;
use crate::core::{Core, CoreOptions, Credentials};
use crate::driver::{Dial, Driver, Tcp};
use crate::handle::Session;
use crate::sasl::SaslMechanism;
use crate::view::View;
use crate::{Client, ConnectString, Error, Outcome, RetryPolicy, SessionState, SessionTicket};
use std::sync::Arc;
use std::time::Duration;
use zabra_proto::FRAME_LEN_MAX_DEFAULT;

/// The default session timeout to request.
const SESSION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The longest session timeout that the protocol can represent (about 24 days).
const SESSION_TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);
/// The default limit on outstanding requests.
const PENDING_MAX_DEFAULT: usize = 1 << 16;

/// A builder for configuring and connecting a [`Client`]. See [`Client::builder`].
#[derive(Clone, Debug)]
#[must_use = "a client builder does nothing until you call .connect()"]
pub struct ClientBuilder {
    options: CoreOptions,
    retry: Option<RetryPolicy>,
    pending_max: usize,
    dial: Arc<dyn Dial>,
}

impl Client {
    /// Connects with the default settings and waits, without a timeout, until a session is established.
    ///
    /// `servers` is a connect string such as `h1:2181,h2:2181/chroot`; see [`ConnectString`].
    ///
    /// # Errors
    /// Fails if the connect string is invalid.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    pub async fn connect(servers: &str) -> Result<Self, Error> {
        Self::builder().connect(servers).await
    }

    /// Returns a builder for configuring a client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            options: CoreOptions {
                session_timeout: SESSION_TIMEOUT_DEFAULT,
                connect_timeout: None,
                connect_within: None,
                read_only: false,
                renew_expired: true,
                reset_watches: true,
                shuffle: true,
                packet_len_max: FRAME_LEN_MAX_DEFAULT,
                ticket: None,
                auth: Vec::new(),
                sasl: None,
            },
            retry: None,
            pending_max: PENDING_MAX_DEFAULT,
            dial: Arc::new(Tcp),
        }
    }
}

impl ClientBuilder {
    /// Sets the session timeout to request. Defaults to 30 seconds. The server may negotiate a different
    /// value.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.options.session_timeout = timeout.min(SESSION_TIMEOUT_MAX);
        self
    }

    /// Limits how long the client tries to establish its first connection, and how long later requests wait
    /// for a reconnect. By default, the client tries indefinitely and requests wait until the session ends.
    pub fn connect_within(mut self, limit: Duration) -> Self {
        self.options.connect_within = Some(limit);
        self
    }

    /// Sets the timeout for each step of connecting to one server. Defaults to the session timeout divided by
    /// the number of servers.
    pub fn connect_timeout(mut self, limit: Duration) -> Self {
        self.options.connect_timeout = Some(limit);
        self
    }

    /// Sets whether the client may use a read-only server (one that has lost its quorum) until a read-write
    /// server is available.
    pub fn read_only(mut self, allowed: bool) -> Self {
        self.options.read_only = allowed;
        self
    }

    /// Adds credentials to send to every server, such as scheme `digest` with `user:password`. Can be called
    /// several times.
    pub fn auth(mut self, scheme: &str, auth: impl Into<Vec<u8>>) -> Self {
        self.options.auth.push(Credentials { scheme: scheme.to_owned(), auth: auth.into() });
        self
    }

    /// Authenticates with SASL on every connection before sending any request. If authentication fails, the
    /// client shuts down.
    ///
    /// ```
    /// use zabra_client::{Client, sasl::DigestMd5};
    ///
    /// let builder = Client::builder().sasl(DigestMd5::new("ann", "correct horse"));
    /// # let _ = builder;
    /// ```
    pub fn sasl(mut self, mechanism: impl SaslMechanism) -> Self {
        self.options.sasl = Some(Arc::new(mechanism));
        self
    }

    /// Sets whether the client opens a new session when its session expires. Defaults to `true`.
    pub fn renew_expired(mut self, renew: bool) -> Self {
        self.options.renew_expired = renew;
        self
    }

    /// Resumes another client's session. Connecting fails if that session has ended.
    pub fn session(mut self, ticket: SessionTicket) -> Self {
        self.options.ticket = Some(ticket);
        self
    }

    /// Sets the maximum request size in bytes (the servers' `jute.maxbuffer`). Defaults to 1,048,575.
    pub fn packet_len_max(mut self, len: usize) -> Self {
        self.options.packet_len_max = len;
        self
    }

    /// Sets whether watches are restored after a reconnect. Defaults to `true`. If `false`, a connection loss
    /// ends all watches.
    pub fn reset_watches(mut self, reset: bool) -> Self {
        self.options.reset_watches = reset;
        self
    }

    /// Sets whether servers are tried in random order instead of the order of the connect string. Defaults to
    /// `true`.
    pub fn shuffle(mut self, shuffle: bool) -> Self {
        self.options.shuffle = shuffle;
        self
    }

    /// Sets the policy for retrying failed requests. By default, requests are not retried.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.retry = Some(policy);
        self
    }

    /// Sets the maximum number of outstanding requests. Defaults to 65,536. Further requests fail with
    /// [`Error::Overloaded`].
    pub fn pending_max(mut self, max: usize) -> Self {
        self.pending_max = max;
        self
    }

    /// Sets the transport used to open connections. Defaults to plain TCP.
    pub fn dial(mut self, dial: impl Dial) -> Self {
        self.dial = Arc::new(dial);
        self
    }

    /// Connects and waits until a session is established.
    ///
    /// # Errors
    /// Fails if the connect string is invalid, no session is established within the configured time, the
    /// session to resume has ended, or a server rejects the credentials.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    pub async fn connect(self, servers: &str) -> Result<Client, Error> {
        let within = self.options.connect_within;
        let client = self.start(servers)?;
        let mut states = client.states();
        let connected = async {
            // The state may have changed before we subscribed.
            let mut state = client.state();
            loop {
                let outcome = Outcome::DidNotHappen;
                let (op, path) = ("connect", servers.to_owned());
                match state {
                    state if state.is_connected() => return Ok(()),
                    SessionState::Expired => return Err(Error::SessionExpired { outcome, op, path }),
                    SessionState::AuthFailed => {
                        let reason = client.obstacle().unwrap_or_default();
                        return Err(Error::AuthFailed { reason, outcome, op, path });
                    }
                    SessionState::Closed => return Err(Error::SessionClosed { outcome, op, path }),
                    _ => {}
                }
                state = states.next().await.unwrap_or(SessionState::Closed);
            }
        };
        match within {
            None => connected.await?,
            Some(within) => tokio::time::timeout(within, connected).await.unwrap_or_else(|_| {
                let last = client.obstacle().unwrap_or_else(|| "no server was tried yet".to_owned());
                Err(Error::CannotConnect { within, last })
            })?,
        }
        Ok(client)
    }

    /// Returns a client immediately and connects in the background. Requests wait for the connection.
    ///
    /// # Errors
    /// Fails if the connect string is invalid.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    pub fn start(self, servers: &str) -> Result<Client, Error> {
        let ConnectString { hosts, chroot } = servers.parse().map_err(bad_connect_string)?;
        let mut view = View { retry: self.retry.map(Arc::new), ..View::default() };
        if !chroot.is_empty() {
            view = view.below(&chroot)?;
        }
        let runtime = tokio::runtime::Handle::current();
        let (session, commands, shared) = Session::new(&self.options, self.pending_max, runtime.clone());
        let seed = fastrand::u64(..);
        let options = self.options;
        let driver = Driver::new(|now| Core::new(options, hosts, seed, now), self.dial, commands, shared);
        runtime.spawn(driver.run());
        Ok(Client { session, view })
    }
}
