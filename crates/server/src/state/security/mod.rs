//! The state that the server needs to authenticate clients, operators and other servers.

mod login_throttle;
mod sasl_tokens;

use std::sync::Arc;

use zabra_net::sasl::{Logins, SaslLogin};
use zabra_net::transport::{PortSecurity, Security};
use zabra_tls::TlsContext;

pub(crate) use self::login_throttle::LoginSource;
use self::login_throttle::LoginThrottle;
pub(crate) use self::sasl_tokens::SaslExchange;
use self::sasl_tokens::SaslTokens;
use crate::audit::Callers;

/// TLS settings and credentials.
#[derive(Debug)]
pub(crate) struct ServerSecurity {
    /// The TLS configuration of each port.
    pub(crate) ports: PortSecurity,
    /// The SASL configuration: the accepted users, and this server's own credentials.
    pub(crate) logins: Logins,
    /// Records which HTTP user each of the web console's sessions acts for, so that the audit log can name
    /// that user.
    pub(crate) callers: Callers,
    /// The wrong passwords that HTTP clients have sent.
    pub(crate) login_throttle: LoginThrottle,
    /// The SASL logins of HTTP clients.
    pub(crate) sasl_tokens: SaslTokens,
}

impl ServerSecurity {
    pub(super) fn new(ports: PortSecurity, logins: Logins) -> Self {
        Self {
            ports,
            logins,
            callers: Callers::default(),
            login_throttle: LoginThrottle::default(),
            sasl_tokens: SaslTokens::default(),
        }
    }

    /// Returns the SASL login behind a handle, if the JAAS file still accepts it. May read that file.
    pub(crate) fn sasl_login(&self, handle: &[u8]) -> Option<SaslLogin> {
        let login = self.sasl_tokens.login_of(handle)?;
        self.logins.clients.as_ref()?.accepts(&login)?.then_some(login)
    }

    /// Returns the TLS context that the two client ports share, if either accepts TLS.
    pub(crate) fn client_tls(&self) -> Option<&Arc<TlsContext>> {
        match &self.ports.secure_client {
            Security::Plain => None,
            Security::Tls(tls) | Security::Either(tls) => Some(tls),
        }
    }
}
