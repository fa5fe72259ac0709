//! The logins of a client connection, and whether they let it send requests.

use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use zabra_net::sasl::SaslLogin;
use zabra_types::Identity;

/// The connection lacks the authentication that the server requires.
const REFUSED: u8 = 0;
/// The connection may send requests, but has sent none apart from logins.
const ADMITTED: u8 = 1;
/// The connection has sent a request, so it may have watches.
const SERVED: u8 = 2;

/// The authentication state of a connection. A new one is refused until [`Self::review`] admits it.
#[derive(Debug)]
pub(crate) struct ConnAuth {
    logins: Mutex<Logins>,
    /// A copy of the verdict on `logins`, so that a request needs neither their lock nor that of the settings.
    stage: AtomicU8,
}

#[derive(Debug)]
struct Logins {
    identities: Arc<[Identity]>,
    /// The credentials behind the `sasl` identities.
    sasl: Vec<SaslLogin>,
}

impl ConnAuth {
    pub(super) fn new(identities: Vec<Identity>) -> Self {
        let logins = Logins { identities: identities.into(), sasl: Vec::new() };
        Self { logins: Mutex::new(logins), stage: AtomicU8::new(REFUSED) }
    }

    pub(super) fn identities(&self) -> Arc<[Identity]> {
        Arc::clone(&self.logins.lock().identities)
    }

    pub(crate) fn sasl_logins(&self) -> Vec<SaslLogin> {
        self.logins.lock().sasl.clone()
    }

    /// Replaces the identities after a login, which `sasl` describes if it used SASL.
    pub(crate) fn record(&self, identities: Vec<Identity>, sasl: Option<SaslLogin>) {
        let mut logins = self.logins.lock();
        logins.identities = identities.into();
        let new = sasl.filter(|login| !logins.sasl.contains(login));
        logins.sasl.extend(new);
    }

    /// Admits or refuses the connection's further requests. Returns false if it refuses one that has been served.
    ///
    /// `is_enough` runs under the lock, so that an older verdict cannot replace a newer one.
    pub(crate) fn review(&self, is_enough: impl FnOnce(&[Identity]) -> bool) -> bool {
        let logins = self.logins.lock();
        if is_enough(&logins.identities) {
            self.stage.fetch_max(ADMITTED, Relaxed);
            true
        } else {
            self.stage.swap(REFUSED, Relaxed) != SERVED
        }
    }

    /// Returns whether the connection may send requests (`enforce.auth.*`).
    #[inline]
    pub(crate) fn is_admitted(&self) -> bool {
        self.stage.load(Relaxed) != REFUSED
    }

    /// Returns whether the connection has sent a request other than a login.
    pub(crate) fn is_served(&self) -> bool {
        self.stage.load(Relaxed) == SERVED
    }

    /// Like [`Self::is_admitted`], but records that a request other than a login is being served.
    #[inline]
    pub(crate) fn admit_request(&self) -> bool {
        self.stage.load(Relaxed) == SERVED
            || self.stage.compare_exchange(ADMITTED, SERVED, Relaxed, Relaxed).is_ok()
    }
}
