//! The tie between a ticket or a URL and the user who requested it.

use corral_model::{UserId, World};

use super::caller::Caller;

/// A user's access at one moment. It ends with the user's next [revocation](corral_model::User::revoke).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) user: UserId,
    /// The user's `revoked_ms` at that moment.
    pub(crate) revoked_ms: i64,
}

impl Grant {
    pub(crate) fn new(world: &World, user: UserId) -> Self {
        Self { user, revoked_ms: world.users.get(&user).map_or(0, |it| it.revoked_ms) }
    }

    /// Returns the user, unless the grant has ended. A cache that is behind that of the issuing server ends nothing.
    pub(crate) fn holder(self, world: &World) -> Option<Caller> {
        world.users.get(&self.user).filter(|it| it.revoked_ms <= self.revoked_ms)?;
        Caller::new(world, self.user).ok()
    }
}
