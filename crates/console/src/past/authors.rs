//! Finds out which client made a change. A transaction log records only the session id.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use zabra_admin_api::Author;
use zabra_types::SessionId;

use crate::response::shorten;

/// The number of the console's own sessions that are remembered.
const REMEMBERED_MAX: usize = 1000;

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

    pub(super) fn find(&self, session: SessionId) -> Option<Author> {
        let recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.iter().find(|(id, _)| *id == session).map(|(_, author)| author.clone())
    }
}

/// Returns an author of whom only the session is known.
pub(super) fn unknown(session: SessionId) -> Author {
    let session = (session != SessionId::NONE).then(|| format!("{:#x}", session.raw()));
    Author { session, address: None, identities: Vec::new() }
}
