//! Maps the ZooKeeper sessions that the web console opens to the IP addresses of the HTTP clients that it
//! acts for.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use zabra_types::SessionId;

/// Maps each session that the web console opened to the IP address of the HTTP client that it acts for. Only
/// code in this process can add entries, and only the audit log reads them. ACL checks never use these
/// addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Callers(Arc<Mutex<HashMap<SessionId, IpAddr>>>);

impl Callers {
    /// Records that `session` acts for the HTTP client at `caller`, until the returned guard is dropped.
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
