//! One-time login tickets. A ticket logs one browser in as the user who requested it, so that API keys never
//! appear in a URL.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use subtle::ConstantTimeEq as _;

use crate::auth::grant::Grant;
use crate::auth::password;

/// How long a ticket stays valid.
const TICKET_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// The maximum number of unredeemed console login tickets. Issuing one more evicts the oldest.
const TICKETS_MAX: usize = 100;

/// The console login tickets that have been issued but not yet redeemed. Clones share the same set.
#[derive(Clone, Debug, Default)]
pub(super) struct Tickets(Arc<Mutex<VecDeque<Ticket>>>);

#[derive(Debug)]
struct Ticket {
    secret: String,
    grant: Grant,
    expires_at: Instant,
}

impl Tickets {
    /// Issues a new ticket for a user.
    pub(super) fn issue(&self, grant: Grant, now: Instant) -> String {
        let secret = password::secret();
        let mut tickets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tickets.truncate(TICKETS_MAX - 1);
        tickets.push_front(Ticket { secret: secret.clone(), grant, expires_at: now + TICKET_LIFETIME });
        secret
    }

    /// Consumes a ticket and returns its grant, or `None` if it is unknown or expired.
    pub(super) fn redeem(&self, secret: &str, now: Instant) -> Option<Grant> {
        let mut tickets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tickets.retain(|ticket| now < ticket.expires_at);
        let place =
            tickets.iter().position(|ticket| secret.as_bytes().ct_eq(ticket.secret.as_bytes()).into())?;
        tickets.remove(place).map(|ticket| ticket.grant)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn login_ticket_can_be_redeemed_only_once_and_expires() {
        let (tickets, now) = (Tickets::default(), Instant::now());
        let [ann, ben] = [1, 2].map(|id| Grant { user: Uuid::from_u128(id).into(), revoked_ms: 0 });
        let [first, second, late] = [ann, ben, ann].map(|user| tickets.issue(user, now));
        assert_eq!(tickets.redeem("", now), None);
        assert_eq!(tickets.redeem(&second, now), Some(ben));
        assert_eq!(tickets.redeem(&second, now), None);
        assert_eq!(tickets.redeem(&first, now), Some(ann));
        assert_eq!(tickets.redeem(&late, now + TICKET_LIFETIME), None);
        for _ in 0..2 * TICKETS_MAX {
            tickets.issue(ann, now);
        }
        assert_eq!(tickets.0.lock().unwrap().len(), TICKETS_MAX);
    }
}
