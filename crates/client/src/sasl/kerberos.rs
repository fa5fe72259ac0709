//! Kerberos for [`crate::ClientBuilder::sasl`].

use crate::BoxFuture;
use crate::sasl::{SaslConversation, SaslMechanism, SaslStep};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use zabra_gssapi::{Account, ClientLogin, GssError, Target, Tickets};

/// The default service name of the servers.
const SERVICE: &str = "zookeeper";
/// The placeholder for the server's host name in a principal.
const HOST: &str = "_HOST";

/// SASL `GSSAPI` authentication with a Kerberos ticket. The connection is not encrypted afterwards.
///
/// Requires the MIT Kerberos library `libgssapi_krb5.so.2`, which is loaded at the first login and reads
/// `krb5.conf`.
///
/// ```
/// use zabra_client::{Client, sasl::Kerberos};
///
/// let app = Kerberos::with_keytab("app@EXAMPLE.COM", "/etc/app.keytab");
/// let builder = Client::builder().sasl(app);
/// # let _ = builder;
/// ```
#[derive(Clone, Debug)]
pub struct Kerberos {
    account: Arc<Account>,
    servers: Servers,
    /// A lock that allows only one KDC request at a time, so that an unresponsive KDC cannot block a growing
    /// number of threads.
    kdc_lock: Arc<Mutex<()>>,
}

/// The rule for deriving a server's principal.
#[derive(Clone, Debug)]
enum Servers {
    /// A Kerberos service name, such as `zookeeper`. Each server's principal is formed from this name and the
    /// server's host name.
    OfHosts(String),
    /// An explicit principal, in which `_HOST` is replaced by the server's host name.
    Principal(String),
}

impl Servers {
    fn at(&self, host: &str) -> Target {
        let host = host.to_lowercase();
        match self {
            Self::OfHosts(service) => Target::OfHost { service: service.clone(), host },
            Self::Principal(principal) => Target::Principal(principal.replace(HOST, &host)),
        }
    }
}

impl Kerberos {
    /// Authenticates as `principal` with its key from a keytab. Tickets are renewed before they expire.
    pub fn with_keytab(principal: impl Into<String>, keytab: impl Into<String>) -> Self {
        Self::new(Some(principal.into()), Tickets::Keytab(Some(keytab.into())))
    }

    /// Authenticates with the tickets in the default credential cache, as obtained by `kinit`.
    pub fn with_tickets() -> Self {
        Self::new(None, Tickets::Cache(None))
    }

    pub(super) fn new(principal: Option<String>, tickets: Tickets) -> Self {
        let servers = Servers::OfHosts(SERVICE.to_owned());
        Self { account: Arc::new(Account::new(principal, tickets)), servers, kdc_lock: Arc::default() }
    }

    /// Sets the servers' principal. `_HOST` is replaced by each server's host name as written in the connect
    /// string. Defaults to the host-based service `zookeeper`, whose canonical host name and realm are
    /// determined by `krb5.conf`.
    #[must_use]
    pub fn service(mut self, principal: impl Into<String>) -> Self {
        self.servers = Servers::Principal(principal.into());
        self
    }

    /// Sets the Kerberos service name. Each server's principal is formed from this name and the server's host
    /// name.
    pub(super) fn service_name(mut self, name: String) -> Self {
        self.servers = Servers::OfHosts(name);
        self
    }
}

impl SaslMechanism for Kerberos {
    /// Starts a Kerberos exchange without knowing the server's host name. This works only if
    /// [`Self::service`] was set to a principal without `_HOST`. May block while waiting for the KDC.
    fn begin(&self) -> Box<dyn SaslConversation> {
        Box::new(Ticket::fetch(&self.account, &self.servers.at("localhost")))
    }

    fn begin_with(&self, host: &str) -> BoxFuture<Result<Box<dyn SaslConversation>, String>> {
        let account = Arc::clone(&self.account);
        let (server, asking) = (self.servers.at(host), Arc::clone(&self.kdc_lock));
        Box::pin(async move {
            let guard = asking.lock_owned().await;
            let fetched = spawn_blocking(move || {
                let _guard = guard;
                Ticket::fetch(&account, &server)
            });
            let fetched = fetched.await;
            let ticket = fetched.map_err(|error| error.to_string())?;
            if let Err(error) = &ticket.0 {
                return Err(error.to_string());
            }
            Ok(Box::new(ticket) as Box<dyn SaslConversation>)
        })
    }
}

/// The result of starting a Kerberos (GSSAPI) login: either the login state and the first token to send to
/// the server, or an error.
#[derive(Debug)]
struct Ticket(Result<(ClientLogin, Vec<u8>), GssError>);

impl Ticket {
    fn fetch(account: &Account, service: &Target) -> Self {
        Self(ClientLogin::begin(account, service))
    }
}

impl SaslConversation for Ticket {
    fn first(&mut self) -> Vec<u8> {
        self.0.as_mut().map_or_else(|_| Vec::new(), |(_, first)| std::mem::take(first))
    }

    fn answer(&mut self, challenge: &[u8]) -> Result<SaslStep, String> {
        let (login, _) = self.0.as_mut().map_err(|error| error.to_string())?;
        let answer = login.answer(challenge).map_err(|error| error.to_string())?;
        Ok(answer.map_or(SaslStep::Done, SaslStep::Answer))
    }
}
