//! The credentials that this server uses to log in to other servers.

use std::fmt;
use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use uuid::Uuid;
use zabra_auth::sasl::digest_md5::{self, Service};
use zabra_auth::sasl::jaas::LoginModule;
use zabra_auth::sasl::kerberos::Principal;
use zabra_gssapi::{Target, Tickets};

/// An account that this server can log in with.
pub(crate) enum Account {
    /// A user name and password (DIGEST-MD5).
    Password { user: String, password: String },
    /// A Kerberos ticket (GSSAPI).
    Ticket {
        /// The Kerberos principal to log in as, and the source of its tickets.
        account: Arc<zabra_gssapi::Account>,
        /// A lock held during a request to the Kerberos KDC, so that an unresponsive KDC blocks only one
        /// thread.
        kdc_lock: Arc<Mutex<()>>,
    },
}

impl fmt::Debug for Account {
    /// Omits the account's password from the debug output, to keep it out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Account").field(&self.name()).finish()
    }
}

impl Account {
    /// Builds an account from a JAAS section: the `username` and `password` of a `DigestLoginModule`, or the
    /// options of a `Krb5LoginModule`.
    ///
    /// # Errors
    /// Fails if the section has neither. The error text completes a sentence that starts with "section X".
    pub(crate) fn of(modules: &[LoginModule]) -> Result<Self, String> {
        if let Some(module) = modules.iter().find(|module| module.is_kerberos()) {
            let tickets = Tickets::from_options(
                module.is_on("useTicketCache"),
                module.ticket_cache(),
                module.is_on("useKeyTab"),
                module.keytab(),
            );
            let account =
                Arc::new(zabra_gssapi::Account::new(module.option("principal").map(str::to_owned), tickets));
            return Ok(Self::Ticket { account, kdc_lock: Arc::default() });
        }
        let option = |name| modules.iter().find_map(|module| module.option(name)).map(str::to_owned);
        let (Some(user), Some(password)) = (option("username"), option("password")) else {
            return Err("must set both username and password".to_owned());
        };
        Ok(Self::Password { user, password })
    }

    /// Returns the user name or principal, for messages.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Password { user, .. } => user,
            Self::Ticket { account, .. } => account.principal().unwrap_or("the default Kerberos principal"),
        }
    }

    /// Returns the Kerberos realm, if there is one.
    pub(crate) fn realm(&self) -> Option<&str> {
        match self {
            Self::Password { .. } => None,
            Self::Ticket { account, .. } => {
                Principal::parse(account.principal()?).map(|principal| principal.realm)
            }
        }
    }
}

/// An in-progress login by this server to another server.
#[derive(Debug)]
pub(crate) enum OutgoingLogin {
    /// A DIGEST-MD5 login.
    Password(digest_md5::ClientLogin),
    /// A GSSAPI login.
    Ticket(zabra_gssapi::ClientLogin),
}

impl OutgoingLogin {
    /// Starts a login to another server and returns the first token to send. `principal` is that server's
    /// principal, used only with Kerberos.
    ///
    /// # Errors
    /// Fails with the reason if no Kerberos ticket can be obtained.
    pub(crate) async fn begin(account: &Account, principal: String) -> Result<(Self, Vec<u8>), String> {
        match account {
            Account::Password { user, password } => {
                // The nonce must be unpredictable; a v4 UUID has 122 random bits.
                let nonce = Uuid::new_v4().simple().to_string();
                let login = digest_md5::ClientLogin::new(Service::Quorum, &**user, &**password, nonce);
                Ok((Self::Password(login), Vec::new()))
            }
            Account::Ticket { account, kdc_lock: asking } => {
                let (account, server) = (Arc::clone(account), Target::Principal(principal));
                let kdc_guard = Arc::clone(asking).lock_owned().await;
                let begun = spawn_blocking(move || {
                    let _kdc_guard = kdc_guard;
                    zabra_gssapi::ClientLogin::begin(&account, &server)
                });
                let begun = begun.await.map_err(|error| error.to_string())?;
                begun.map(|(login, first)| (Self::Ticket(login), first)).map_err(|error| error.to_string())
            }
        }
    }

    /// Returns the response to the other server's challenge, or `None` once the login is complete.
    ///
    /// # Errors
    /// Fails with the reason if the challenge is invalid or the other server does not prove its identity.
    pub(crate) fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match self {
            Self::Password(login) => login.answer(challenge).map_err(str::to_owned),
            Self::Ticket(login) => login.answer(challenge).map_err(|error| error.to_string()),
        }
    }
}
