//! DIGEST-MD5 for [`crate::ClientBuilder::sasl`].

use crate::sasl::{SaslConversation, SaslMechanism, SaslStep};
use std::fmt;
use zabra_auth::sasl::digest_md5::{ClientLogin, Service};

/// SASL `DIGEST-MD5` authentication with a user name and password. The connection is not encrypted
/// afterwards.
///
/// This protects the password only against passive eavesdropping, so use it on connections that are otherwise
/// trusted.
#[derive(Clone)]
pub struct DigestMd5 {
    user: String,
    password: String,
}

impl DigestMd5 {
    /// Creates the mechanism from a user name and password.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }
}

impl fmt::Debug for DigestMd5 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DigestMd5").field("user", &self.user).finish_non_exhaustive()
    }
}

impl SaslMechanism for DigestMd5 {
    fn begin(&self) -> Box<dyn SaslConversation> {
        // The nonce must be unpredictable. A v4 UUID has 122 random bits.
        let client_nonce = uuid::Uuid::new_v4().simple().to_string();
        Box::new(ClientLogin::new(Service::Clients, &*self.user, &*self.password, client_nonce))
    }
}

impl SaslConversation for ClientLogin {
    fn answer(&mut self, challenge: &[u8]) -> Result<SaslStep, String> {
        let answer = Self::answer(self, challenge)?;
        Ok(answer.map_or(SaslStep::Done, SaslStep::Answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_md5_client_sends_an_empty_first_token_and_hides_the_password_in_debug_output() {
        let who = DigestMd5::new("ann", "hunter2");
        let mut conversation = who.begin();
        assert!(conversation.first().is_empty());
        let step = conversation.answer(b"nonce=\"n\"");
        assert!(matches!(step, Ok(SaslStep::Answer(_))));
        assert!(!format!("{who:?} {conversation:?} {step:?}").contains("hunter2"));
        assert_ne!(who.begin().answer(b"nonce=\"n\""), step, "each exchange must use a new nonce");
    }
}
