//! The HTTP routes: the CloudStack API, sessions, and the console's JSON API.

pub(crate) mod login_events;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod view;
