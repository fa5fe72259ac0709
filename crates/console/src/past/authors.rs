//! Finds out which client made a change. A transaction log records only the session id.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use zabra_admin_api::Author;
use zabra_types::{SessionId, Zxid};

use super::search::Search;
use crate::response::shorten;

/// The number of the console's own sessions that are remembered.
const REMEMBERED_MAX: usize = 1000;
/// The time after which no further transaction is looked up in the archive.
const ARCHIVE_TIME_MAX: Duration = Duration::from_secs(2);

/// The users for whom the console has recently opened a session.
#[derive(Debug, Default)]
pub(crate) struct Authors(Mutex<VecDeque<(SessionId, Author)>>);

impl Authors {
    /// Records that `session` acts for the HTTP caller with this address and these displayable identities.
    pub(crate) fn remember(
        &self,
        session: SessionId,
        address: IpAddr,
        identities: impl Iterator<Item = String>,
    ) {
        let identities = identities.map(shorten).collect();
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.truncate(REMEMBERED_MAX - 1);
        recent.push_front((
            session,
            Author { address: Some(address.to_string()), identities, ..unknown(session) },
        ));
    }

    fn find(&self, session: SessionId) -> Option<Author> {
        let recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.iter().find(|(id, _)| *id == session).map(|(_, author)| author.clone())
    }
}

/// Returns an author of whom only the session is known.
pub(super) fn unknown(session: SessionId) -> Author {
    let session = (session != SessionId::NONE).then(|| format!("{:#x}", session.raw()));
    Author { session, address: None, identities: Vec::new() }
}

impl Search {
    /// Returns a function that describes the client of a transaction. Call it for the newest transactions first.
    pub(super) fn author_finder(&self) -> impl Fn(SessionId, Zxid) -> Author {
        let (connected, began) = (self.inspector.connected_authors(), Instant::now());
        move |session, zxid| {
            let archived = || {
                let actor = (began.elapsed() < ARCHIVE_TIME_MAX).then(|| self.source.actor_of(zxid))??;
                Some(Author { address: actor.address, identities: actor.identities, ..unknown(session) })
            };
            let find =
                || self.authors.find(session).or_else(archived).or_else(|| connected.get(&session).cloned());
            let mut author =
                (session != SessionId::NONE).then(find).flatten().unwrap_or_else(|| unknown(session));
            // The address already shows this identity.
            author.identities.retain(|identity| !identity.starts_with("ip:"));
            author
        }
    }
}
