//! The server side of a GSSAPI login.

use std::mem;
use std::sync::Arc;

use crate::library::{Context, Credential, CredentialUsage, Name};
use crate::{GssError, layer};

/// The Kerberos service principal that clients authenticate to, together with the server's key for that
/// principal.
#[derive(Clone, Debug)]
pub struct Service(Arc<Credential>);

impl Service {
    /// Acquires the key of `principal` (`name/host@REALM`) from `keytab`, or from the system keytab. Keys
    /// added to the keytab later take effect immediately.
    ///
    /// # Errors
    /// Fails if the keytab has no key for the principal, or if the Kerberos library is unavailable.
    pub fn new(principal: &str, keytab: Option<&str>) -> Result<Self, GssError> {
        let name = Name::new(principal)?;
        let cred_store = keytab.map(|keytab| ("keytab", keytab));
        let doing = || match keytab {
            Some(keytab) => format!("cannot load the Kerberos key for {principal} from the keytab {keytab}"),
            None => format!("cannot load the Kerberos key for {principal} from the system keytab"),
        };
        Credential::acquire(Some(&name), CredentialUsage::Accept, cred_store.as_slice(), doing)
            .map(|credential| Self(Arc::new(credential)))
    }
}

/// The server's state for one GSSAPI authentication.
#[derive(Debug)]
pub struct ServerLogin {
    service: Service,
    context: Context,
    stage: ServerLoginState,
}

#[derive(Debug)]
enum ServerLoginState {
    /// The security context is being established.
    Establishing,
    /// The client has authenticated as this principal. Next, the server sends its list of supported SASL
    /// security layers.
    Established(String),
    /// The server has sent its list of SASL security layers and is waiting for the client's choice. The value
    /// is the client's principal.
    Offered(String),
    /// The client has been accepted or rejected.
    Finished,
}

/// The result of processing a client's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerStep {
    /// A challenge to send to the client, which must respond.
    Challenge(Vec<u8>),
    /// The client is authenticated. There is no further message to send.
    Accepted {
        /// The client's principal, `name@REALM` or `name/host@REALM`.
        principal: String,
        /// The authorization identity that the client requested, if any.
        authorization_id: Option<String>,
    },
}

impl ServerLogin {
    /// Starts an authentication.
    ///
    /// # Errors
    /// Fails if the Kerberos library is unavailable.
    pub fn new(service: &Service) -> Result<Self, GssError> {
        Ok(Self { service: service.clone(), context: Context::new()?, stage: ServerLoginState::Establishing })
    }

    /// Processes a client's message.
    ///
    /// # Errors
    /// Fails if the client is rejected. All later messages are then rejected too.
    pub fn answer(&mut self, message: &[u8]) -> Result<ServerStep, GssError> {
        match mem::replace(&mut self.stage, ServerLoginState::Finished) {
            ServerLoginState::Establishing => {
                let (step, client) = self.context.accept(&self.service.0, message)?;
                match client {
                    None => self.stage = ServerLoginState::Establishing,
                    // A client that did not request mutual authentication expects the security layer offer
                    // immediately.
                    Some(client) if step.token.is_empty() => return self.offer(client),
                    Some(client) => self.stage = ServerLoginState::Established(client),
                }
                Ok(ServerStep::Challenge(step.token))
            }
            ServerLoginState::Established(client) => self.offer(client),
            ServerLoginState::Offered(principal) => {
                let wants = layer::verify_choice(&mut self.context, message)?;
                Ok(ServerStep::Accepted { principal, authorization_id: wants })
            }
            ServerLoginState::Finished => Err(GssError::Protocol("the SASL exchange has already finished")),
        }
    }

    fn offer(&mut self, client: String) -> Result<ServerStep, GssError> {
        let offer = layer::offer(&mut self.context)?;
        self.stage = ServerLoginState::Offered(client);
        Ok(ServerStep::Challenge(offer))
    }
}
