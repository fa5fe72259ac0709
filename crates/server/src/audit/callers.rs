//! Tracks which HTTP client each web console session belongs to, for showing that client's IP address in the
//! audit log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use zabra_types::SessionId;

/// A map from each session that the web console opened on behalf of an HTTP client to that client's IP
/// address. Only code in this process can add entries, and only the audit log reads them. ACL checks never
/// use these addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Callers(Arc<Mutex<HashMap<SessionId, IpAddr>>>);

impl Callers {
    /// Records that `session` makes requests on behalf of the HTTP client with the IP address `caller`. The
    /// record is removed when the returned guard is dropped.
    pub(crate) fn attribute(&self, session: SessionId, caller: IpAddr) -> Attribution {
        self.0.lock().insert(session, caller);
        Attribution { callers: self.clone(), session }
    }

    /// Returns the IP address of the HTTP client that `session` acts for, or `None` if the web console did
    /// not open the session.
    pub(crate) fn of(&self, session: SessionId) -> Option<IpAddr> {
        self.0.lock().get(&session).copied()
    }
}

/// A guard that makes the audit log attribute a session's requests to an HTTP client's IP address. The
/// attribution ends when the guard is dropped.
#[derive(Debug)]
#[must_use]
pub struct Attribution {
    callers: Callers,
    session: SessionId,
}

impl Drop for Attribution {
    fn drop(&mut self) {
        self.callers.0.lock().remove(&self.session);
    }
}
