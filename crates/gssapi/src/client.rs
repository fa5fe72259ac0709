//! The client's side.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fmt, process};

use crate::library::{Context, Credential, Name, Purpose};
use crate::{GssError, layer};

/// Where an account has its tickets from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tickets {
    /// From the KDC, by the key in this key table, or in the one that `krb5.conf` has for clients. They are renewed in time.
    Keytab(Option<String>),
    /// From this cache, or from that of the user, where `kinit` leaves them. Who renews them there is heard at once.
    Cache(Option<String>),
    /// From the cache while it has a usable ticket, and otherwise from the keytab.
    CacheOrKeytab {
        /// As for [`Tickets::Cache`].
        cache: Option<String>,
        /// As for [`Tickets::Keytab`].
        keytab: Option<String>,
    },
}

impl Tickets {
    /// The meaning of the options `useTicketCache`, `ticketCache`, `useKeyTab` and `keyTab` of Java's `Krb5LoginModule`.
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

/// A service to log in to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// By its principal, `name/host@REALM`.
    Principal(String),
    /// By its name and host; `krb5.conf` decides about the host's full name and its realm.
    OfHost {
        /// The name, such as `zookeeper`.
        service: String,
        /// The host.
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

/// Somebody who can log in to services.
#[derive(Debug)]
pub struct Account {
    principal: Option<String>,
    tickets: Tickets,
    /// Where tickets are kept that were asked for here.
    own_cache: String,
}

impl Account {
    /// The account `principal`; without a name, the one whose key or ticket is found first.
    pub fn new(principal: Option<String>, tickets: Tickets) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let own_cache = format!("MEMORY:zabra-{}-{}", process::id(), COUNT.fetch_add(1, Relaxed));
        Self { principal, tickets, own_cache }
    }

    /// The principal, if one was named.
    pub fn principal(&self) -> Option<&str> {
        self.principal.as_deref()
    }

    fn cached_credential(&self, cache: Option<&str>) -> Result<Credential, GssError> {
        self.credential(cache.map(|cache| ("ccache", cache)).as_slice(), |who| match cache {
            Some(cache) => format!("no ticket for {who} in {cache}"),
            None => format!("no ticket for {who}; kinit fetches one"),
        })
    }

    /// Asks the KDC for new tickets if the last ones are old.
    fn keytab_credential(&self, keytab: Option<&str>) -> Result<Credential, GssError> {
        let mut places = vec![("ccache", &*self.own_cache)];
        places.extend(keytab.map(|keytab| ("client_keytab", keytab)));
        self.credential(&places, |who| match keytab {
            Some(keytab) => format!("no ticket for {who} by the key table {keytab}"),
            None => format!("no ticket for {who} by the key table for clients"),
        })
    }

    fn credential(
        &self,
        places: &[(&str, &str)],
        failure: impl Fn(&str) -> String,
    ) -> Result<Credential, GssError> {
        let name = self.principal.as_deref().map(Name::new).transpose()?;
        let doing = || failure(self.principal.as_deref().unwrap_or("anybody"));
        Credential::find(name.as_ref(), Purpose::Initiate, places, doing)
    }
}

/// A client that logs in on one connection.
#[derive(Debug)]
pub struct ClientLogin {
    credential: Credential,
    service: Name,
    context: Context,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Both sides prove who they are.
    Proving,
    /// Both have, and the server is to offer that nothing is encrypted.
    Proved,
    /// That was agreed upon.
    Done,
}

impl ClientLogin {
    /// Begins a login to `service`; what is to be sent first. It may ask the KDC, which takes time.
    ///
    /// # Errors
    /// There is no ticket for it, or no Kerberos.
    pub fn begin(account: &Account, service: &Target) -> Result<(Self, Vec<u8>), GssError> {
        let from_cache = |cache: Option<&str>| Self::begin_with(account.cached_credential(cache)?, service);
        let from_keytab =
            |keytab: Option<&str>| Self::begin_with(account.keytab_credential(keytab)?, service);
        match &account.tickets {
            Tickets::Cache(cache) => from_cache(cache.as_deref()),
            Tickets::Keytab(keytab) => from_keytab(keytab.as_deref()),
            // The library may notice an expired ticket only when it is used, so the whole attempt is repeated.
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
        let mut login =
            Self { credential, service: service.name()?, context: Context::new()?, stage: Stage::Proving };
        let doing = || format!("there is no ticket for the service {service}");
        let step = login.context.initiate(&login.credential, &login.service, &[], doing)?;
        if step.is_complete {
            login.stage = Stage::Proved;
        }
        Ok((login, step.token))
    }

    /// Answers the server; none when the login is done.
    ///
    /// # Errors
    /// The server cannot be answered, or is not who it should be.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, GssError> {
        match self.stage {
            Stage::Proving => {
                let doing = || "the server does not prove who it is".to_owned();
                let step = self.context.initiate(&self.credential, &self.service, challenge, doing)?;
                if step.is_complete {
                    self.stage = Stage::Proved;
                }
                Ok(Some(step.token))
            }
            Stage::Proved => {
                let choice = layer::choose(&mut self.context, challenge)?;
                self.stage = Stage::Done;
                Ok(Some(choice))
            }
            Stage::Done if challenge.is_empty() => Ok(None),
            Stage::Done => Err(GssError::Protocol("the server goes on after the login")),
        }
    }

    /// Whether nothing more has to be said by either side.
    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }
}
