//! The reasons for closing a connection, and the explanations recorded for lost connections.

use std::io;
use std::time::Duration;

use zabra_system::Clock;
use zabra_types::SessionId;

use crate::state::Core;
use crate::state::conns::Conn;
use crate::state::journal::LostConnectionRecord;
use crate::state::lifecycle::Lifecycle;

/// The reason a connection was closed.
#[derive(Debug)]
pub(super) enum Closed {
    /// The client disconnected.
    ByClient,
    /// The connection closed normally after all output was sent.
    Finished,
    /// The server aborted the connection.
    ByServer,
    /// The client violated the protocol.
    ProtocolError(String),
    /// The client violated the protocol. The connection is closed only after the replies to its earlier
    /// requests have been sent.
    ProtocolErrorAfterFlush(String),
    /// The client sent an admin command over HTTP. Contains the bytes that have been read.
    Http(Vec<u8>),
    /// The client stopped reading its replies.
    Stuck,
    /// The socket failed.
    Socket(io::Error),
}

/// Records why a client's connection was lost, for later diagnosis. Does nothing if the connection had no
/// session or closed its session cleanly.
pub(super) fn note_closed(core: &Core, conn: &Conn, closed: &Closed) {
    if conn.session() == SessionId::NONE || matches!(closed, Closed::Finished) {
        return;
    }
    let silent = core.clock.now().since(conn.last_activity());
    let why = match closed {
        Closed::Finished | Closed::Http(_) => return,
        Closed::ByClient => {
            "The client closed its connection without ending the session. Its process exited, or it moved to \
                             another server."
                .to_owned()
        }
        Closed::Socket(error) => format!("The connection failed: {error}."),
        Closed::Stuck => "The client stopped reading responses.".to_owned(),
        Closed::ProtocolError(why) | Closed::ProtocolErrorAfterFlush(why) => {
            format!("This server rejected a request and closed the connection: {why}.")
        }
        Closed::ByServer => closed_by_server(&core.lifecycle, conn, silent),
    };
    let note = LostConnectionRecord {
        time: Clock::wall(),
        session: conn.session(),
        timeout_ms: conn.timeout_ms(),
        remote: conn.remote(),
        silent,
        why,
    };
    core.journal.note_lost(note);
}

fn closed_by_server(lifecycle: &Lifecycle, conn: &Conn, silent: Duration) -> String {
    let timeout = Duration::from_millis(conn.timeout_ms().max(0).unsigned_abs().into());
    if conn.outbox().is_shed {
        "This server was short of memory, and closed the connection to free its unread responses and waiting requests."
            .to_owned()
    } else if lifecycle.is_shedding() {
        "This server sent its clients to other members.".to_owned()
    } else if !lifecycle.is_running() {
        "This server lost its leader and disconnected its clients.".to_owned()
    } else if silent >= timeout {
        format!(
            "The client sent nothing for {:.1} s; its session timeout is {:.1} s. It was paused or overloaded, or the network \
             failed.",
            silent.as_secs_f64(),
            timeout.as_secs_f64()
        )
    } else {
        "This server closed the connection: the session moved to another connection or ended, or the client left too many \
         watch events unread."
            .to_owned()
    }
}
