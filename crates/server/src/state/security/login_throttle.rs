//! Limits how quickly an HTTP client can try passwords.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use parking_lot::Mutex;

/// The most clients that are remembered.
const CLIENTS_MAX: usize = 4096;
/// The number of wrong logins that are remembered for each client.
const KNOWN_MAX: usize = 16;

/// The allowance of one client.
const PER_CLIENT: Allowance = Allowance { burst: 10, interval: Duration::from_secs(2) };
/// The allowance of all clients that a proxy names. It also bounds a client that only pretends to be a proxy.
const PER_PROXY: Allowance = Allowance { burst: 50, interval: Duration::from_millis(400) };

/// A number of wrong logins that may be tried at once, and the time after which one more may be tried.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    burst: u32,
    interval: Duration,
}

/// The origin of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LoginSource {
    /// The connection's address.
    pub(crate) peer: IpAddr,
    /// Keeps the clients of a proxy on this machine apart from the operators on it.
    pub(crate) is_local: bool,
    /// The client that the peer claims to forward.
    pub(crate) forwarded: Option<IpAddr>,
}

impl LoginSource {
    /// Returns the accounts that this source's wrong logins are charged to, starting with the client's own.
    fn accounts(self) -> impl Iterator<Item = (Account, Allowance)> {
        let own = Self { peer: network(self.peer), forwarded: self.forwarded.map(network), ..self };
        let proxy = self.forwarded.map(|_| (Account::Proxy(own.peer), PER_PROXY));
        [(Account::Client(own), PER_CLIENT)].into_iter().chain(proxy)
    }
}

/// Reduces an IPv6 address to its /64, all of which one machine can use.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Account {
    Client(LoginSource),
    Proxy(IpAddr),
}

#[derive(Debug, Default)]
struct Record {
    /// The time at which the whole allowance is available again.
    clear_at: Duration,
    /// Hashes of the latest wrong logins.
    known: VecDeque<u64>,
}

/// The wrong logins of recent clients. Times are durations since any fixed moment.
///
/// Repeating a wrong login is free, because it reveals nothing. A page that keeps polling with an old password
/// therefore does not lock its user out, and neither does a digest login that the server cannot verify.
#[derive(Debug, Default)]
pub(crate) struct LoginThrottle {
    records: Mutex<HashMap<Account, Record>>,
    hasher: RandomState,
}

impl LoginThrottle {
    /// Counts an attempt to log in with `credentials`.
    ///
    /// # Errors
    /// Returns the time to wait if the source has used up its allowance. That does not depend on `is_right`, which
    /// the caller must then not reveal.
    pub(crate) fn attempt(
        &self,
        source: LoginSource,
        credentials: &[u8],
        is_right: bool,
        now: Duration,
    ) -> Result<(), Duration> {
        let (hash, mut records) = (self.hasher.hash_one(credentials), self.records.lock());
        for (account, Allowance { burst, interval }) in source.accounts() {
            let Some(record) = records.get(&account) else { continue };
            if record.known.contains(&hash) {
                return Ok(());
            }
            let wait = record.clear_at.saturating_sub(now + interval * (burst - 1));
            if !wait.is_zero() {
                return Err(wait);
            }
        }
        for (account, allowance) in source.accounts().filter(|_| !is_right) {
            if records.len() >= CLIENTS_MAX && !records.contains_key(&account) {
                // Refusing new clients instead would let one with many addresses lock out all others.
                let mildest = records.iter().min_by_key(|(_, record)| record.clear_at).map(|(key, _)| *key);
                mildest.and_then(|mildest| records.remove(&mildest));
            }
            let record = records.entry(account).or_default();
            record.clear_at = record.clear_at.max(now) + allowance.interval;
            if matches!(account, Account::Client(_)) {
                record.known.truncate(KNOWN_MAX - 1);
                record.known.push_front(hash);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    fn source(peer: &str, forwarded: Option<IpAddr>) -> LoginSource {
        LoginSource { peer: peer.parse().expect("an address"), is_local: false, forwarded }
    }

    /// Returns how many of 1,000 different wrong logins are answered.
    fn guesses(throttle: &LoginThrottle, source: impl Fn(u32) -> LoginSource, now: Duration) -> usize {
        let guess =
            |&n: &u32| throttle.attempt(source(n), format!("{n} {now:?}").as_bytes(), false, now).is_ok();
        (0..1000).filter(guess).count()
    }

    #[test]
    fn allowance_of_a_guessing_client_returns_slowly() {
        let (throttle, guesser) = (LoginThrottle::default(), source("10.0.0.1", None));
        assert_eq!(guesses(&throttle, |_| guesser, START), 10);
        assert_eq!(throttle.attempt(guesser, b"right", true, START), Err(Duration::from_secs(2)));
        assert_eq!(throttle.attempt(source("10.0.0.2", None), b"right", true, START), Ok(()));
        assert_eq!(guesses(&throttle, |_| guesser, Duration::from_secs(6)), 3);
    }

    #[test]
    fn right_and_repeated_logins_are_free() {
        let (throttle, client) = (LoginThrottle::default(), source("10.0.0.1", None));
        for _ in 0..100 {
            assert_eq!(throttle.attempt(client, b"old", false, START), Ok(()));
            assert_eq!(throttle.attempt(client, b"right", true, START), Ok(()));
        }
    }

    #[test]
    fn changing_the_claimed_or_ipv6_address_does_not_lift_the_limit() {
        let throttle = LoginThrottle::default();
        assert_eq!(guesses(&throttle, |n| source("10.0.0.1", Some(n.to_be_bytes().into())), START), 50);
        assert_eq!(guesses(&throttle, |n| source(&format!("2001:db8::{n}"), None), START), 10);
    }

    #[test]
    fn many_addresses_neither_grow_the_table_nor_free_a_guesser() {
        let (throttle, guesser) = (LoginThrottle::default(), source("10.0.0.1", None));
        guesses(&throttle, |_| guesser, START);
        for n in 0..CLIENTS_MAX as u32 + 100 {
            let other = LoginSource { peer: n.to_be_bytes().into(), ..guesser };
            assert_eq!(throttle.attempt(other, b"wrong", false, START), Ok(()));
        }
        assert_eq!(throttle.records.lock().len(), CLIENTS_MAX);
        assert!(throttle.attempt(guesser, b"another", false, START).is_err());
    }
}
