//! The real callers behind the client sessions that the console opens.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use zabra_types::SessionId;

/// Only code in this process can add an entry, and only the audit log reads them: ACL checks never see these addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Callers(Arc<Mutex<HashMap<SessionId, IpAddr>>>);

impl Callers {
    /// Attributes a session to `caller` until the result is dropped.
    pub(crate) fn attribute(&self, session: SessionId, caller: IpAddr) -> Attribution {
        self.0.lock().insert(session, caller);
        Attribution { callers: self.clone(), session }
    }

    /// The caller for which a session acts, if it is one of the console's.
    pub(crate) fn of(&self, session: SessionId) -> Option<IpAddr> {
        self.0.lock().get(&session).copied()
    }
}

/// While this exists, the audit log shows a session's requests with the address of an HTTP caller.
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
