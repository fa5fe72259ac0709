//! Keeps this host's session away from servers of another history, whose plans its agents would otherwise obey.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use zabra_client::{BoxFuture, Dial, Host, Stream};

use super::lineage::Position;
use super::peers::{PATIENT, Peers};
use super::srvr::Answer;
use super::witness::Witness;

/// The timeout of the TCP handshake for a report, which even a busy host completes at once. A firewall may drop the
/// packets, and the shortest session timeout leaves each of three servers less than 700 ms.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// A transport that connects only to servers of the history that this host remembers.
#[derive(Clone)]
pub(super) struct HistoryGate {
    pub(super) peers: Peers,
    pub(super) witness: Arc<Witness>,
}

impl fmt::Debug for HistoryGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HistoryGate")
    }
}

impl HistoryGate {
    /// Returns whether the server at `address` has this host's history. A host without one takes the server's.
    pub(super) async fn admits(&self, address: SocketAddr) -> bool {
        if let Some(report) = self.witness.exchange(address, CONNECT_TIMEOUT, PATIENT).await {
            return self.witness.update(|memory| {
                let is_admitted = !report.has_other_data && memory.history.admits(&report.history.position);
                if is_admitted {
                    memory.history.merge(&report.history);
                }
                is_admitted
            });
        }
        // The host is busy, or a firewall blocks the port of its reports. Its server's epoch still reveals a recovery.
        let is_admitted = match self.peers.probe(&[address].into(), PATIENT).await[..] {
            [(_, Answer::Serving(epoch))] => self.witness.history().admits(&Position::of_epoch(epoch)),
            // The server refuses the session itself, and the contact keeps the session alive during an election.
            [(_, Answer::WithoutQuorum)] => true,
            _ => false,
        };
        is_admitted && !self.witness.rivals.borrow().contains(&address)
    }
}

impl Dial for HistoryGate {
    fn connect(&self, host: &Host, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let (this, connecting) = (self.clone(), self.peers.transport.connect(host, address));
        Box::pin(async move {
            // The client expires a session only while it reaches no server. A server of the new history would either refuse
            // the session's zxid forever, or resume the session with the caches of the old history.
            if this.witness.has_old_session() {
                return Err(io::Error::other("the session belongs to a history that this host has left"));
            }
            // A server restarts when its data is replaced, so a check after the connection holds for that connection.
            let stream = connecting.await?;
            if this.admits(address).await {
                return Ok(stream);
            }
            this.witness.note_dissenter(address);
            Err(io::Error::other("the server does not serve the history that this host has seen"))
        })
    }
}
