//! Tracking changes to the ensemble's membership.

use crate::{Client, Error, Host};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use zabra_types::{Members, ServerSpec};

/// The delay before reading the configuration again after an error.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A guard that keeps a client's server list in sync with the ensemble's configuration. Dropping the guard
/// stops the updates. While it exists, the guard keeps the session open, as a clone of the client would. See
/// [`Client::track_ensemble`].
#[derive(Debug)]
#[must_use = "the client stops tracking the configuration when this tracker is dropped"]
pub struct EnsembleTracker {
    task: AbortHandle,
    servers: watch::Receiver<Vec<Host>>,
}

impl EnsembleTracker {
    /// Returns the server list that was last applied to the client. Empty while the client still uses its
    /// connect string.
    pub fn servers(&self) -> Vec<Host> {
        self.servers.borrow().clone()
    }
}

impl Drop for EnsembleTracker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Client {
    /// Watches `/zookeeper/config` and replaces the client's server list with the members listed there, as
    /// [`Client::update_servers`] does. Mirrors Curator's `EnsembleTracker`.
    ///
    /// Members without a client port are skipped. If no member has one, the list is not changed. Do not use
    /// this if the client reaches the servers at other addresses or ports than those listed, for example
    /// through a proxy or on `secureClientPort`.
    pub fn track_ensemble(&self) -> EnsembleTracker {
        let (sender, servers) = watch::channel(Vec::new());
        let task = self.session.runtime().spawn(track(self.clone(), sender)).abort_handle();
        EnsembleTracker { task, servers }
    }
}

/// Reads the configuration after each change and in each new session, until the client shuts down.
async fn track(client: Client, sender: watch::Sender<Vec<Host>>) {
    loop {
        match client.config().watch().await {
            Ok(((text, _), changed)) => {
                let servers = servers_in(&text);
                if !servers.is_empty() && servers != *sender.borrow() {
                    client.session.update_servers(servers.clone());
                    sender.send_replace(servers);
                }
                changed.await;
            }
            Err(Error::SessionClosed { .. } | Error::AuthFailed { .. }) => return,
            Err(error) if error.is_session_over() && !client.renews_expired() => return,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// Returns the client addresses of the members in a configuration, or an empty list if it cannot be parsed.
fn servers_in(text: &[u8]) -> Vec<Host> {
    let members = Members::parse(&String::from_utf8_lossy(text)).unwrap_or_default();
    members.servers.values().filter_map(host_of).collect()
}

/// Returns an ensemble member's client address. If that is a wildcard address, the host is taken from the
/// member's quorum address instead.
fn host_of(server: &ServerSpec) -> Option<Host> {
    let client = server.client.as_ref()?;
    let mut hosts = [&client.host].into_iter().chain(server.addresses.iter().map(|address| &address.host));
    let name = hosts.find(|host| !host.is_any())?.to_string();
    Some(Host { name: name.trim_matches(['[', ']']).to_owned(), port: client.port })
}

#[cfg(test)]
mod tests {
    use super::servers_in;

    #[test]
    fn client_addresses_are_extracted_from_the_membership_configuration() {
        let text = "server.1=a:1:2:participant;0.0.0.0:7\nserver.2=b:1:2:observer;front:8\nserver.3=c:1:2:participant\n\
                    server.4=[::1]:1:2:participant;[::]:9\nversion=100000000";
        let found: Vec<_> = servers_in(text.as_bytes()).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["a:7", "front:8", "[::1]:9"]);
        for nothing in [&b""[..], b"server.1=a:1:2", b"\xff=", b"server.1=0.0.0.0:1:2;7"] {
            assert_eq!(servers_in(nothing), []);
        }
    }
}
