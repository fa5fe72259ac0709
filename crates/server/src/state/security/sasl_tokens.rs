//! The secrets that carry a SASL login from one HTTP request to the next.
//!
//! A *token* travels over the network, so it works only once, and only from the address that it was issued to. Without
//! TLS, a party at that address or on the path can still use it first. A *handle* stands for a completed login inside
//! this process, where the console keeps it for its users.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use uuid::Uuid;
use zabra_net::sasl::{IncomingLogin, SaslLogin};

const TOKEN_LIFETIME: Duration = Duration::from_secs(60);
const TOKENS_MAX: usize = 1024;

/// The state of an exchange.
pub(crate) enum SaslExchange {
    Pending(Box<IncomingLogin>),
    Done(SaslLogin),
}

struct Entry {
    exchange: SaslExchange,
    client: IpAddr,
    expires: Duration,
}

/// The tokens and handles of this server. Each is a v4 UUID, which has 122 random bits. Times are durations since any
/// fixed moment.
#[derive(Default)]
pub(crate) struct SaslTokens {
    tokens: Mutex<HashMap<Uuid, Entry>>,
    /// One entry for each user and password, so only the operator's users make it grow.
    handles: Mutex<HashMap<Uuid, SaslLogin>>,
}

impl fmt::Debug for SaslTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslTokens").finish_non_exhaustive()
    }
}

impl SaslTokens {
    /// Returns a new token for `exchange`.
    pub(crate) fn issue(&self, exchange: SaslExchange, client: IpAddr, now: Duration) -> Uuid {
        let mut tokens = self.tokens.lock();
        tokens.retain(|_, entry| entry.expires > now);
        if tokens.len() >= TOKENS_MAX {
            // A client that floods the table displaces only its own tokens.
            let mut counts = HashMap::<IpAddr, usize>::new();
            tokens.values().for_each(|entry| *counts.entry(entry.client).or_default() += 1);
            let rank = |entry: &Entry| (counts[&entry.client], Duration::MAX - entry.expires);
            let displaced = tokens.iter().max_by_key(|(_, entry)| rank(entry)).map(|(token, _)| *token);
            displaced.and_then(|token| tokens.remove(&token));
        }
        let token = Uuid::new_v4();
        tokens.insert(token, Entry { exchange, client, expires: now + TOKEN_LIFETIME });
        token
    }

    /// Uses up a token that was issued to `client`. Another address's token stays valid.
    pub(crate) fn redeem(&self, token: &[u8], client: IpAddr, now: Duration) -> Option<SaslExchange> {
        let (token, mut tokens) = (Uuid::try_parse_ascii(token).ok()?, self.tokens.lock());
        // Each port of the server may report an IPv4 client in another form.
        tokens.get(&token).filter(|entry| entry.client.to_canonical() == client.to_canonical())?;
        let entry = tokens.remove(&token)?;
        (entry.expires > now).then_some(entry.exchange)
    }

    /// Returns the handle of `login`, which must never be sent to a client.
    pub(crate) fn handle_of(&self, login: SaslLogin) -> Uuid {
        let mut handles = self.handles.lock();
        let known = handles.iter().find(|(_, known)| **known == login).map(|(handle, _)| *handle);
        let handle = known.unwrap_or_else(Uuid::new_v4);
        handles.insert(handle, login);
        handle
    }

    /// Returns the login behind a handle, which may have been revoked since.
    pub(super) fn login_of(&self, handle: &[u8]) -> Option<SaslLogin> {
        self.handles.lock().get(&Uuid::try_parse_ascii(handle).ok()?).cloned()
    }
}

#[cfg(test)]
mod tests {
    use zabra_auth::sasl::digest_md5::{ServerLogin, Service};

    use super::*;

    const FIRST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn issue(tokens: &SaslTokens, client: u8) -> String {
        let login = IncomingLogin::Password(ServerLogin::new(Service::Clients, String::new()));
        tokens
            .issue(SaslExchange::Pending(login.into()), [10, 0, 0, client].into(), Duration::ZERO)
            .to_string()
    }

    #[test]
    fn token_expires() {
        let tokens = SaslTokens::default();
        assert!(tokens.redeem(issue(&tokens, 1).as_bytes(), FIRST, TOKEN_LIFETIME / 2).is_some());
        assert!(tokens.redeem(issue(&tokens, 1).as_bytes(), FIRST, TOKEN_LIFETIME).is_none());
    }

    #[test]
    fn flood_of_logins_displaces_no_token_of_another_client() {
        let tokens = SaslTokens::default();
        let other = issue(&tokens, 1);
        (0..TOKENS_MAX + 20).for_each(|_| drop(issue(&tokens, 2)));
        assert_eq!(tokens.tokens.lock().len(), TOKENS_MAX);
        assert!(tokens.redeem(other.as_bytes(), FIRST, Duration::ZERO).is_some());
    }
}
