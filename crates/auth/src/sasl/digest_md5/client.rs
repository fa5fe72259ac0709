//! The client side of DIGEST-MD5.

use super::{Directives, Exchange, NONCE_COUNT, Service};
use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// The `maxbuf` value that the client sends in DIGEST-MD5 authentication. The value has no effect, because no
/// SASL security layer is negotiated.
const MAX_BUF: u32 = 65_536;

/// The client's state for one DIGEST-MD5 authentication.
pub struct ClientLogin {
    service: Service,
    user: String,
    password: String,
    client_nonce: String,
    /// The `rspauth` hash that the server must send to prove that it knows the password. Set once the client
    /// has responded to the challenge.
    expected: Option<String>,
}

impl fmt::Debug for ClientLogin {
    /// Keeps the password out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientLogin").field("user", &self.user).finish_non_exhaustive()
    }
}

impl ClientLogin {
    /// Starts an authentication. `client_nonce` must be unpredictable and must never be reused.
    pub fn new(
        service: Service,
        user: impl Into<String>,
        password: impl Into<String>,
        client_nonce: String,
    ) -> Self {
        Self { service, user: user.into(), password: password.into(), client_nonce, expected: None }
    }

    /// Processes a server challenge and returns the response, or `None` when authentication is complete.
    ///
    /// # Errors
    /// Returns a description of the problem if the challenge is malformed or unsupported, or if the server
    /// fails to prove that it knows the password.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, &'static str> {
        let directives = Directives::read(challenge).ok_or("the server's challenge is malformed")?;
        let Some(expected) = &self.expected else { return self.respond(&directives).map(Some) };
        if directives.get("rspauth") == Some(expected) {
            Ok(None)
        } else {
            Err("the server did not prove that it knows the password (rspauth mismatch)")
        }
    }

    fn respond(&mut self, challenge: &Directives) -> Result<Vec<u8>, &'static str> {
        let nonce = challenge
            .get("nonce")
            .ok_or("the server does not offer DIGEST-MD5: its challenge has no nonce")?;
        if challenge.get("algorithm").is_some_and(|algorithm| !algorithm.eq_ignore_ascii_case("md5-sess")) {
            return Err("the server requires an algorithm other than md5-sess");
        }
        if !challenge.get("qop").unwrap_or("auth").split(',').any(|offered| offered.trim() == "auth") {
            return Err("the server requires SASL integrity or encryption; only qop=auth is supported");
        }
        let exchange = Exchange {
            user: &self.user,
            password: &self.password,
            realm: challenge.get("realm").unwrap_or_default(),
            nonce,
            client_nonce: &self.client_nonce,
            digest_uri: self.service.digest_uri(),
            authorization: None,
        };
        let answer = format!(
            "charset=utf-8,username=\"{}\",realm=\"{}\",nonce=\"{}\",nc={NONCE_COUNT},cnonce=\"{}\",\
             digest-uri=\"{}\",maxbuf={MAX_BUF},response={},qop=auth",
            quoted(exchange.user),
            quoted(exchange.realm),
            quoted(nonce),
            exchange.client_nonce,
            exchange.digest_uri,
            exchange.client_proof(),
        );
        self.expected = Some(exchange.server_proof());
        Ok(answer.into_bytes())
    }
}

fn quoted(text: &str) -> String {
    if text.contains(['\\', '"']) { text.replace('\\', "\\\\").replace('"', "\\\"") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login() -> ClientLogin {
        ClientLogin::new(Service::Clients, "ann", "hunter2", "c".to_owned())
    }

    #[test]
    fn malformed_or_unsupported_challenges_are_rejected() {
        for challenge in [
            "",
            "x",
            "nonce=\"n",
            "nonce=\"n\\",
            "realm=\"r\"",
            "nonce=\"n\",qop=\"auth-conf\"",
            "nonce=\"n\",algorithm=md5",
        ] {
            assert!(login().answer(challenge.as_bytes()).is_err(), "{challenge}");
        }
        assert!(login().answer(b"nonce=\"n\",qop=\"auth-int,auth\"").is_ok());
    }

    #[test]
    fn client_verifies_the_servers_rspauth() {
        let mut login = login();
        assert!(matches!(login.answer(b"nonce=\"n\""), Ok(Some(_))));
        assert!(login.answer(b"rspauth=00").is_err());
        let expected = format!("rspauth={}", login.expected.clone().unwrap());
        assert_eq!(login.answer(expected.as_bytes()), Ok(None));
        assert!(!format!("{login:?}").contains("hunter2"));
    }
}
