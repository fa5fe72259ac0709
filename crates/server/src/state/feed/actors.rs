//! Remembers who made each transaction until it is archived. The transaction log records only the session.
//!
//! The server that prepares transactions sees the identities of every write. It stores them only when they
//! change for a session, so a long outage of the archive costs little memory.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;
use zabra_types::{Epoch, Identity, SessionId, Zxid};

/// The maximum number of client identity changes that are remembered for archiving, across all sessions. Once
/// the limit is reached, if a session's identity changes, its later transactions are archived without client
/// information.
const RUNS_MAX: usize = 250_000;

type SessionMap<T> = HashMap<SessionId, T, BuildHasherDefault<SessionHasher>>;

/// A hasher that is fast enough to run for every write. Servers assign session ids, so clients cannot choose
/// ids that collide.
#[derive(Default)]
struct SessionHasher(u64);

impl Hasher for SessionHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&byte| self.write_u64(byte.into()));
    }

    fn write_u64(&mut self, number: u64) {
        // Fibonacci hashing. The rotation moves the best bits to where the table takes its index from.
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The client that made a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actor {
    /// The client's IP address.
    pub address: Option<String>,
    /// The client's other identities, as `scheme:id`. A digest identity has only the user name.
    pub identities: Vec<String>,
}

impl Actor {
    /// Creates the record of a client with `identities`. If the web console made the request, `caller` is the
    /// address of the console's HTTP client.
    fn new(identities: &[Identity], caller: Option<IpAddr>) -> Self {
        let mut actor = Self { address: caller.map(|caller| caller.to_string()), identities: Vec::new() };
        for Identity { scheme, id } in identities {
            let id = match scheme.as_str() {
                "ip" => {
                    actor.address.get_or_insert_with(|| id.clone());
                    continue;
                }
                // The hash after the colon would allow guessing the password.
                "digest" => id.split(':').next().unwrap_or_default(),
                _ => id,
            };
            actor.identities.push(format!("{scheme}:{id}"));
        }
        actor
    }
}

/// The client addresses and identities of the sessions that have made writes.
#[derive(Debug, Default)]
pub(crate) struct Actors {
    sessions: SessionMap<SessionActors>,
    /// The total length of all [`SessionActors::runs`].
    runs: usize,
}

#[derive(Debug, Default)]
struct SessionActors {
    /// The client identities that this session has used, oldest first, each with the zxid of the first write
    /// made with it. An entry applies only to writes in the epoch of that zxid, because writes in other
    /// epochs were handled by another leader.
    runs: Vec<(Zxid, Arc<Actor>)>,
    /// The identities from which the last entry of `runs` was built.
    identities: Arc<[Identity]>,
    /// The epoch of the last entry of `runs`. Reading it from there would cost every write a cache miss.
    epoch: Option<Epoch>,
    /// The zxid of the session's last transaction.
    last: Zxid,
}

impl Actors {
    /// Records which client requested the transaction `zxid` that this server has prepared. `identities` are
    /// the client's identities. If the session belongs to the web console, the callback `caller` returns the
    /// HTTP client's address.
    ///
    /// If `identities` is the same `Arc` as in the session's previous write, its contents are not read.
    pub(crate) fn record(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        identities: &(impl Deref<Target = [Identity]> + Clone + Into<Arc<[Identity]>>),
        caller: impl FnOnce() -> Option<IpAddr>,
    ) {
        let known = self.sessions.entry(session).or_default();
        known.last = zxid;
        let (old, new) = (&*known.identities, &**identities);
        if known.epoch == Some(zxid.epoch()) && (std::ptr::eq(old, new) || old == new) {
            return;
        }
        if self.runs >= RUNS_MAX {
            // Keeping the session would attribute this write to its previous actor.
            self.runs -= known.runs.len();
            self.sessions.remove(&session);
            return;
        }
        (known.identities, known.epoch) = (identities.clone().into(), Some(zxid.epoch()));
        known.runs.push((zxid, Arc::new(Actor::new(identities, caller()))));
        self.runs += 1;
    }

    /// Records that the transaction `zxid` closed a session, so that the session's client identity is kept
    /// until that transaction is archived.
    pub(crate) fn record_end(&mut self, session: SessionId, zxid: Zxid) {
        if let Some(known) = self.sessions.get_mut(&session) {
            known.last = known.last.max(zxid);
        }
    }

    /// Returns who made the transaction `zxid` of `session`.
    fn of(&self, session: SessionId, zxid: Zxid) -> Attribution {
        let runs = self.sessions.get(&session).map_or(&[][..], |known| &known.runs);
        let (begun, later) = runs.split_at(runs.partition_point(|(first, _)| *first <= zxid));
        let current = begun.last().filter(|(first, _)| first.epoch() == zxid.epoch());
        let epoch_end = Zxid::new(zxid.epoch(), u32::MAX);
        Attribution {
            actor: current.map(|(_, actor)| Arc::clone(actor)),
            until: later.first().map_or(epoch_end, |(first, _)| epoch_end.min(*first)),
        }
    }

    /// Discards the recorded client identities that are no longer needed now that all transactions up to
    /// `archived` are archived. An open session keeps its newest identity, because the transaction that later
    /// expires the session is attributed to it.
    pub(crate) fn forget(&mut self, archived: Zxid, is_open: impl Fn(SessionId) -> bool) {
        self.sessions.retain(|session, known| {
            let begun = known.runs.partition_point(|(first, _)| *first <= archived);
            known.runs.drain(..begun.saturating_sub(1));
            known.last > archived || is_open(*session)
        });
        self.runs = self.sessions.values().map(|known| known.runs.len()).sum();
    }
}

/// The client that made a transaction, if this server knows it.
struct Attribution {
    actor: Option<Arc<Actor>>,
    /// The session's later transactions before this zxid have the same actor, if they are already prepared.
    until: Zxid,
}

/// Looks up the actors of many transactions, and takes the lock that writes need only once for each session.
/// The transactions must be in zxid order, and must have been prepared before the first lookup.
pub(crate) struct ActorCache<'a> {
    actors: &'a Mutex<Actors>,
    sessions: SessionMap<Attribution>,
}

impl<'a> ActorCache<'a> {
    pub(crate) fn new(actors: &'a Mutex<Actors>) -> Self {
        Self { actors, sessions: SessionMap::default() }
    }

    /// Returns who made the transaction `zxid` of `session`, if this server knows.
    pub(crate) fn of(&mut self, session: SessionId, zxid: Zxid) -> Option<&Actor> {
        let cached = self.sessions.entry(session).or_insert(Attribution { actor: None, until: zxid });
        if zxid >= cached.until {
            *cached = self.actors.lock().of(session, zxid);
        }
        cached.actor.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId::from_raw(7);

    fn zxid(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch::new(epoch), counter)
    }

    fn from(address: &str) -> Arc<[Identity]> {
        [Identity::new("ip", address), Identity::new("digest", "alice:aGFzaA==")].into()
    }

    fn address(actors: &Actors, zxid: Zxid) -> Option<String> {
        actors.of(SESSION, zxid).actor?.address.clone()
    }

    #[test]
    fn archived_client_identity_omits_the_password_hash_and_uses_the_address_of_the_http_caller() {
        let actor = Actor::new(&from("127.0.0.1"), Some([10, 0, 0, 9].into()));
        assert_eq!(actor.address.as_deref(), Some("10.0.0.9"));
        assert_eq!(actor.identities, ["digest:alice"]);
    }

    #[test]
    fn transaction_is_attributed_to_the_identity_last_recorded_for_its_session_in_the_same_epoch() {
        let mut actors = Actors::default();
        for (counter, address) in [(3, "10.0.0.1"), (4, "10.0.0.1"), (6, "10.0.0.2")] {
            actors.record(SESSION, zxid(1, counter), &from(address), || None);
        }
        assert_eq!(actors.runs, 2);
        assert_eq!(address(&actors, zxid(1, 2)), None);
        assert_eq!(address(&actors, zxid(1, 4)), Some("10.0.0.1".into()));
        assert_eq!(address(&actors, zxid(1, 6)), Some("10.0.0.2".into()));
        assert_eq!(address(&actors, zxid(2, 1)), None, "another leader prepared it");
    }

    #[test]
    fn unchanged_identities_are_recorded_once_in_each_epoch() {
        let (mut actors, identities) = (Actors::default(), from("10.0.0.1"));
        for zxid in [zxid(1, 1), zxid(1, 2), zxid(2, 1), zxid(2, 2)] {
            actors.record(SESSION, zxid, &identities, || None);
            assert_eq!(address(&actors, zxid), Some("10.0.0.1".into()));
        }
        assert_eq!(actors.runs, 2);
    }

    #[test]
    fn cached_lookups_follow_changes_of_identity_and_epoch() {
        let actors = Mutex::new(Actors::default());
        for (first, address) in [(zxid(1, 3), "10.0.0.1"), (zxid(1, 6), "10.0.0.2"), (zxid(2, 4), "10.0.0.3")]
        {
            actors.lock().record(SESSION, first, &from(address), || None);
        }
        let mut cache = ActorCache::new(&actors);
        for zxid in (1..=3).flat_map(|epoch| (1..9).map(move |counter| zxid(epoch, counter))) {
            let expected = actors.lock().of(SESSION, zxid).actor;
            assert_eq!(cache.of(SESSION, zxid), expected.as_deref(), "{zxid}");
            assert_eq!(cache.of(SessionId::NONE, zxid), None);
        }
    }

    #[test]
    fn client_identities_are_kept_until_their_last_transaction_is_archived() {
        let mut actors = Actors::default();
        actors.record(SESSION, zxid(1, 1), &from("10.0.0.1"), || None);
        actors.record(SESSION, zxid(1, 5), &from("10.0.0.2"), || None);
        actors.record_end(SESSION, zxid(1, 9));
        actors.forget(zxid(1, 3), |_| false);
        assert_eq!(address(&actors, zxid(1, 4)), Some("10.0.0.1".into()));
        actors.forget(zxid(1, 8), |_| false);
        assert_eq!((actors.runs, address(&actors, zxid(1, 9))), (1, Some("10.0.0.2".into())));
        actors.forget(zxid(1, 9), |_| false);
        assert!(actors.sessions.is_empty());
    }

    #[test]
    fn author_of_a_transaction_is_unknown_once_the_limit_on_recorded_identity_changes_is_reached() {
        let mut actors = Actors::default();
        actors.record(SESSION, zxid(1, 1), &from("10.0.0.1"), || None);
        actors.runs = RUNS_MAX;
        actors.record(SESSION, zxid(1, 2), &from("10.0.0.2"), || None);
        assert_eq!(address(&actors, zxid(1, 2)), None);
    }
}
