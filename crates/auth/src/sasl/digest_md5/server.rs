//! The server side of DIGEST-MD5.

use super::{Directives, Exchange, NONCE_COUNT, Service};
use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use subtle::ConstantTimeEq as _;

/// The maximum size in bytes of a client's response.
const MESSAGE_LEN_MAX: usize = 4096;

/// The server's state for one DIGEST-MD5 authentication.
#[derive(Debug)]
pub struct ServerLogin {
    service: Service,
    nonce: String,
    stage: DigestLoginState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DigestLoginState {
    /// Waiting for the client's first message.
    Initial,
    /// The challenge has been sent.
    Challenged,
    /// The client has been accepted or rejected.
    Finished,
}

/// The result of processing a client's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerStep {
    /// A challenge to send to the client, which must respond.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Accepted {
        /// The authenticated user name.
        user: String,
        /// The final message to send to the client.
        reply: Vec<u8>,
    },
}

/// A failed authentication. The details are not sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct LoginRefused {
    /// The user name that the client sent, or `None` if authentication failed before a name was read.
    pub user: Option<String>,
    /// The reason, for the server's log.
    pub why: &'static str,
}

impl ServerLogin {
    /// Starts an authentication. `nonce` must be unpredictable and must never be reused.
    pub const fn new(service: Service, nonce: String) -> Self {
        Self { service, nonce, stage: DigestLoginState::Initial }
    }

    /// Processes one DIGEST-MD5 message from the client. `password_of` returns all valid passwords for a user
    /// name, and the client may use any of them.
    ///
    /// # Errors
    /// Fails if the client is rejected. All later messages are then rejected too.
    pub fn answer<P: IntoIterator<Item = String>>(
        &mut self,
        message: &[u8],
        password_of: impl FnOnce(&str) -> P,
    ) -> Result<ServerStep, LoginRefused> {
        match core::mem::replace(&mut self.stage, DigestLoginState::Finished) {
            // The first message should be empty. As in ZooKeeper, its content is ignored.
            DigestLoginState::Initial => {
                self.stage = DigestLoginState::Challenged;
                let (realm, nonce) = (self.service.realm(), &self.nonce);
                let challenge =
                    format!("realm=\"{realm}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess");
                Ok(ServerStep::Challenge(challenge.into_bytes()))
            }
            DigestLoginState::Challenged => self.verify_response(message, password_of),
            DigestLoginState::Finished => {
                Err(LoginRefused { user: None, why: "the SASL exchange has already finished" })
            }
        }
    }

    fn verify_response<P: IntoIterator<Item = String>>(
        &self,
        message: &[u8],
        password_of: impl FnOnce(&str) -> P,
    ) -> Result<ServerStep, LoginRefused> {
        let reject_anonymous = |why| LoginRefused { user: None, why };
        if message.len() > MESSAGE_LEN_MAX {
            return Err(reject_anonymous("the client's DIGEST-MD5 response is too long"));
        }
        let response = Directives::read(message).ok_or(reject_anonymous("the response is malformed"))?;
        let user = response.get("username").ok_or(reject_anonymous("the response has no username"))?;
        let refused = |why| LoginRefused { user: Some(user.to_owned()), why };
        let get = |name| response.get(name).ok_or(refused("the response is incomplete"));
        let (nonce, client_nonce, digest_uri) = (get("nonce")?, get("cnonce")?, get("digest-uri")?);
        if nonce != self.nonce || get("nc")? != NONCE_COUNT {
            return Err(refused("the response has the wrong nonce or nonce count"));
        }
        let realm = response.get("realm").unwrap_or_default();
        if realm != self.service.realm() || !digest_uri.eq_ignore_ascii_case(self.service.digest_uri()) {
            return Err(refused("the response has the wrong realm or digest-uri"));
        }
        if response.get("qop").is_some_and(|qop| qop != "auth") {
            return Err(refused(
                "the client requested SASL integrity or encryption; only qop=auth is supported",
            ));
        }
        let mut why = "there is no such user";
        for password in password_of(user) {
            let authorization = response.get("authzid");
            let exchange =
                Exchange { user, password: &password, realm, nonce, client_nonce, digest_uri, authorization };
            if exchange.client_proof().as_bytes().ct_eq(get("response")?.as_bytes()).into() {
                let reply = format!("rspauth={}", exchange.server_proof()).into_bytes();
                return Ok(ServerStep::Accepted { user: user.to_owned(), reply });
            }
            why = "the password is wrong";
        }
        Err(refused(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a valid DIGEST-MD5 client response, modifies it with `edit`, and returns the server's result
    /// for it.
    fn respond(edit: impl FnOnce(&str) -> String) -> Result<ServerStep, LoginRefused> {
        let (realm, digest_uri) = ("zk-sasl-md5", "zookeeper/zk-sasl-md5");
        let mut server = ServerLogin::new(Service::Clients, "n".to_owned());
        let password_of = |user: &str| (user == "bob").then(|| "secret".to_owned());
        let Ok(ServerStep::Challenge(_)) = server.answer(b"", password_of) else { panic!("no challenge") };
        let exchange = Exchange {
            user: "bob",
            password: "secret",
            realm,
            nonce: "n",
            client_nonce: "c",
            digest_uri,
            authorization: None,
        };
        let response = format!(
            "username=\"bob\",realm=\"{realm}\",nonce=\"n\",nc=00000001,cnonce=\"c\",digest-uri=\"{digest_uri}\",\
             response={},qop=auth",
            exchange.client_proof()
        );
        let answered = server.answer(edit(&response).as_bytes(), password_of);
        assert!(server.answer(b"", password_of).is_err(), "no message is accepted after the response");
        answered
    }

    #[test]
    fn digest_md5_server_rejects_a_tampered_response_and_gives_the_reason() {
        assert!(matches!(respond(str::to_owned), Ok(ServerStep::Accepted { user, .. }) if user == "bob"));
        let edits = [
            ("username=\"bob\"", "username=\"eve\"", "there is no such user"),
            ("username=\"bob\",", "", "the response has no username"),
            ("nonce=\"n\",nc", "nonce=\"m\",nc", "the response has the wrong nonce or nonce count"),
            ("nc=00000001", "nc=00000002", "the response has the wrong nonce or nonce count"),
            ("cnonce=\"c\"", "cnonce=\"d\"", "the password is wrong"),
            ("cnonce=\"c\",", "", "the response is incomplete"),
            ("realm=\"zk", "realm=\"x", "the response has the wrong realm or digest-uri"),
            ("zookeeper/", "kafka/", "the response has the wrong realm or digest-uri"),
            (
                "qop=auth",
                "qop=auth-conf",
                "the client requested SASL integrity or encryption; only qop=auth is supported",
            ),
            ("response=", "authzid=\"eve\",response=", "the password is wrong"),
            ("response=", "response=0", "the password is wrong"),
            ("qop=auth", "qop", "the response is malformed"),
        ];
        for (from, to, why) in edits {
            let refused = respond(|response| response.replacen(from, to, 1)).unwrap_err();
            assert_eq!(refused.why, why, "{from} -> {to}");
        }
        assert!(respond(|response| response.to_owned() + &",x=y".repeat(2000)).is_err());
    }
}
