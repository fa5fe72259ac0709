//! Fault injection for tests.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use object_store::PutMode;

/// A way in which a store misbehaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    /// The store works.
    #[default]
    None,
    /// Requests fail without effect.
    Fail,
    /// Requests wait until the fault ends or they time out.
    Hang,
    /// Requests take effect, and then fail.
    LoseReplies,
    /// Writes replace existing objects.
    Overwrite,
}

/// A switch for the faults of a store; see [`Store::with_faults`](crate::Store::with_faults).
#[derive(Clone, Debug, Default)]
pub struct Faults(Arc<Mutex<Fault>>);

impl Faults {
    /// Applies `fault` to all requests from now on.
    pub fn set(&self, fault: Fault) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = fault;
    }

    fn get(&self) -> Fault {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn put_mode(&self, mode: PutMode) -> PutMode {
        if self.get() == Fault::Overwrite { PutMode::Overwrite } else { mode }
    }

    pub(super) async fn apply<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> object_store::Result<T> {
        let injected = || object_store::Error::Generic { store: "test", source: "injected fault".into() };
        while self.get() == Fault::Hang {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if self.get() == Fault::Fail {
            return Err(injected());
        }
        let result = request.await;
        if self.get() == Fault::LoseReplies { Err(injected()) } else { result }
    }
}
