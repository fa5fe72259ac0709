//! Bounds the logins that wait for the verification of their password. Passwords are verified one at a time, so without a
//! limit queued logins could occupy all of the server's connections.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::error::ApiError;

/// The number of places that any login may take. As many again are reserved for accounts that have no place yet, so that
/// one account cannot keep out the others.
const OPEN_PLACES: usize = 32;

/// The accounts of the waiting logins.
pub(crate) struct LoginQueue(Mutex<Vec<String>>);

/// A place in the queue, which is freed when this is dropped.
pub(crate) struct LoginPlace<'a> {
    queue: &'a LoginQueue,
    account: String,
}

impl LoginQueue {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn enter(&self, account: String) -> Result<LoginPlace<'_>, ApiError> {
        let mut waiting = self.waiting();
        if waiting.len() >= if waiting.contains(&account) { OPEN_PLACES } else { 2 * OPEN_PLACES } {
            let text = format!("{} other logins are waiting; try again in a few seconds", waiting.len());
            return Err(ApiError::new(429, text));
        }
        waiting.push(account.clone());
        Ok(LoginPlace { queue: self, account })
    }
}

impl Drop for LoginPlace<'_> {
    fn drop(&mut self) {
        let mut waiting = self.queue.waiting();
        if let Some(index) = waiting.iter().position(|account| *account == self.account) {
            waiting.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_with_many_logins_leaves_places_for_others() {
        let queue = LoginQueue::new();
        let own: Vec<_> = (0..100).filter_map(|_| queue.enter("ada".into()).ok()).collect();
        let others: Vec<_> = (0..100).filter_map(|number: u8| queue.enter(number.to_string()).ok()).collect();
        assert_eq!((own.len(), others.len()), (32, 32));
        drop((own, others));
        assert!(queue.waiting().is_empty());
    }
}
