//! The client side of a GSSAPI login.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fmt, process};

use crate::library::{Context, Credential, CredentialUsage, Name};
use crate::{GssError, layer};

/// The source of an account's Kerberos tickets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tickets {
    /// Requests tickets from the KDC with the given keytab, or with the default client keytab from
    /// `krb5.conf`. Tickets are renewed before they expire.
    Keytab(Option<String>),
    /// Reads Kerberos tickets from the given ticket cache, or from the user's default cache (the one filled
    /// by `kinit`). Renewed tickets in the cache are used immediately.
    Cache(Option<String>),
    /// Uses the Kerberos ticket cache as long as it contains a usable ticket, and otherwise obtains tickets
    /// with the keytab.
    CacheOrKeytab {
        /// The name of the Kerberos ticket cache, or `None` for the default cache. See [`Tickets::Cache`].
        cache: Option<String>,
        /// The path of the fallback keytab, or `None` for the default client keytab. See [`Tickets::Keytab`].
        keytab: Option<String>,
    },
}

impl Tickets {
    /// Selects where Kerberos tickets come from, based on the `useTicketCache`, `ticketCache`, `useKeyTab`
    /// and `keyTab` options of Java's `Krb5LoginModule`.
    pub fn from_options(
        use_cache: bool,
        cache: Option<String>,
        use_keytab: bool,
        keytab: Option<String>,
    ) -> Self {
        match (use_cache, use_keytab) {
            (true, true) => Self::CacheOrKeytab { cache, keytab },
            (false, true) => Self::Keytab(keytab),
            (_, false) => Self::Cache(cache),
        }
    }
}

/// The service that a client authenticates to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A service principal, `name/host@REALM`.
    Principal(String),
    /// A host-based service. `krb5.conf` determines the host's canonical name and realm.
    OfHost {
        /// The service name, such as `zookeeper`.
        service: String,
        /// The host that runs the service.
        host: String,
    },
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Principal(principal) => f.write_str(principal),
            Self::OfHost { service, host } => write!(f, "{service}/{host}"),
        }
    }
}

impl Target {
    fn name(&self) -> Result<Name, GssError> {
        match self {
            Self::Principal(principal) => Name::new(principal),
            Self::OfHost { service, host } => Name::of_service(service, host),
        }
    }
}

/// A client's Kerberos identity and the source of its tickets.
#[derive(Debug)]
pub struct Account {
    principal: Option<String>,
    tickets: Tickets,
    /// The name of the in-memory cache for tickets obtained with a keytab.
    own_cache: String,
}

impl Account {
    /// Creates a Kerberos client identity for `principal`. If `principal` is `None`, the first keytab entry
    /// or cached ticket that is found is used.
    pub fn new(principal: Option<String>, tickets: Tickets) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let own_cache = format!("MEMORY:zabra-{}-{}", process::id(), COUNT.fetch_add(1, Relaxed));
        Self { principal, tickets, own_cache }
    }

    /// Returns the principal, if one was given.
    pub fn principal(&self) -> Option<&str> {
        self.principal.as_deref()
    }

    fn cached_credential(&self, cache: Option<&str>) -> Result<Credential, GssError> {
        self.credential(cache.map(|cache| ("ccache", cache)).as_slice(), |who| match cache {
            Some(cache) => format!("no Kerberos ticket for {who} in the ticket cache {cache}"),
            None => format!("no Kerberos ticket for {who} (run kinit to obtain one)"),
        })
    }

    /// Acquires a credential with a keytab, requesting new tickets from the KDC if the cached ones are about
    /// to expire.
    fn keytab_credential(&self, keytab: Option<&str>) -> Result<Credential, GssError> {
        let mut cred_store = vec![("ccache", &*self.own_cache)];
        cred_store.extend(keytab.map(|keytab| ("client_keytab", keytab)));
        self.credential(&cred_store, |who| match keytab {
            Some(keytab) => format!("cannot obtain a Kerberos ticket for {who} with the keytab {keytab}"),
            None => format!("cannot obtain a Kerberos ticket for {who} with the default client keytab"),
        })
    }

    fn credential(
        &self,
        cred_store: &[(&str, &str)],
        failure: impl Fn(&str) -> String,
    ) -> Result<Credential, GssError> {
        let name = self.principal.as_deref().map(Name::new).transpose()?;
        let doing = || failure(self.principal.as_deref().unwrap_or("the default principal"));
        Credential::acquire(name.as_ref(), CredentialUsage::Initiate, cred_store, doing)
    }
}

/// The client's state for one GSSAPI authentication.
#[derive(Debug)]
pub struct ClientLogin {
    credential: Credential,
    service: Name,
    context: Context,
    stage: ClientLoginState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientLoginState {
    /// The security context is being established, with mutual authentication.
    Establishing,
    /// The GSSAPI security context is established, and the client is waiting for the server's list of
    /// supported SASL security layers.
    AwaitingOffer,
    /// Authentication is complete. Both sides have agreed not to sign or encrypt later traffic (no SASL
    /// security layer).
    Done,
}

impl ClientLogin {
    /// Starts authenticating to `service` and returns the first token to send. May block while contacting the
    /// KDC.
    ///
    /// # Errors
    /// Fails if no ticket can be obtained for the service, or if the Kerberos library is unavailable.
    pub fn begin(account: &Account, service: &Target) -> Result<(Self, Vec<u8>), GssError> {
        let from_cache = |cache: Option<&str>| Self::begin_with(account.cached_credential(cache)?, service);
        let from_keytab =
            |keytab: Option<&str>| Self::begin_with(account.keytab_credential(keytab)?, service);
        match &account.tickets {
            Tickets::Cache(cache) => from_cache(cache.as_deref()),
            Tickets::Keytab(keytab) => from_keytab(keytab.as_deref()),
            // The Kerberos library may notice an expired cached ticket only when it is used, so fall back to
            // the keytab for the whole login, not just for acquiring the credential.
            Tickets::CacheOrKeytab { cache, keytab } => from_cache(cache.as_deref()).or_else(|first| {
                from_keytab(keytab.as_deref()).map_err(|second| match second {
                    GssError::Failed { doing, why } => {
                        GssError::Failed { doing: format!("{first}; and {doing}"), why }
                    }
                    other => other,
                })
            }),
        }
    }

    fn begin_with(credential: Credential, service: &Target) -> Result<(Self, Vec<u8>), GssError> {
        let mut login = Self {
            credential,
            service: service.name()?,
            context: Context::new()?,
            stage: ClientLoginState::Establishing,
        };
        let doing = || format!("cannot obtain a Kerberos ticket for the service {service}");
        let step = login.context.initiate(&login.credential, &login.service, &[], doing)?;
        if step.is_complete {
            login.stage = ClientLoginState::AwaitingOffer;
        }
        Ok((login, step.token))
    }

    /// Processes a server challenge and returns the response, or `None` when authentication is complete.
    ///
    /// # Errors
    /// Fails if the challenge is invalid or the server cannot be authenticated.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, GssError> {
        match self.stage {
            ClientLoginState::Establishing => {
                let doing = || "cannot verify the server's Kerberos identity".to_owned();
                let step = self.context.initiate(&self.credential, &self.service, challenge, doing)?;
                if step.is_complete {
                    self.stage = ClientLoginState::AwaitingOffer;
                }
                Ok(Some(step.token))
            }
            ClientLoginState::AwaitingOffer => {
                let choice = layer::choose(&mut self.context, challenge)?;
                self.stage = ClientLoginState::Done;
                Ok(Some(choice))
            }
            ClientLoginState::Done if challenge.is_empty() => Ok(None),
            ClientLoginState::Done => Err(GssError::Protocol(
                "the server sent an unexpected GSSAPI token after authentication completed",
            )),
        }
    }
}
