//! Identifies the caller: signatures, passwords, roles, and the limit on failed attempts.

pub(crate) mod caller;
pub(crate) mod grant;
pub(crate) mod login_queue;
pub(crate) mod password;
pub(crate) mod signature;
pub(crate) mod throttle;
