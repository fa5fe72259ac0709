//! Waiting for a usable session.

use zabra_client::{Client, Error, StateStream};

/// Waits until the client is connected. Returns `false` if the client can never connect again, because it was
/// closed or its session ended and will not be replaced.
///
/// `states` must be a stream of this client that was created before the event that made the caller wait.
pub(crate) async fn connected(client: &Client, states: &mut StateStream) -> bool {
    while !client.state().is_connected() {
        if states.next().await.is_none() {
            return false;
        }
    }
    true
}

/// Returns whether a request failed because of the connection or the session, not because of the request
/// itself. Such a request can be retried once [`connected`] returns.
pub(crate) const fn is_outage(error: &Error) -> bool {
    error.is_passing() || error.is_session_over() || matches!(error, Error::NotConnected { .. })
}
