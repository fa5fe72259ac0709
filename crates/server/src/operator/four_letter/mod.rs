//! Four-letter words: operator commands on the client port (`server/command` in ZooKeeper).
//!
//! A word is sent at the start of a connection, in place of the frame length. No valid length can be mistaken
//! for one. The response is text and ends when the connection closes.

mod text;

use std::sync::Arc;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::debug;
use zabra_admin_api::peers::Operator;
use zabra_config::Config;

use super::authority::{Entrance, ListPaths, Permit, Requester};
use super::observe::NOT_SERVING;
use crate::state::Core;
use crate::state::conns::Conn;
use crate::stats::ServerStats;

/// A supported four-letter word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FourLetterWord {
    /// Shows the current configuration.
    Conf,
    /// Shows the details of all connections.
    Cons,
    /// Resets the connection statistics.
    Crst,
    /// Shows the size of the data on disk.
    Dirs,
    /// Shows sessions and ephemeral znodes.
    Dump,
    /// Shows the server's environment.
    Envi,
    /// Shows the trace mask.
    Gtmk,
    /// Shows the digest history.
    Hash,
    /// Shows whether the server is read-only.
    Isro,
    /// Shows the metrics.
    Mntr,
    /// Checks that the server is running.
    Ruok,
    /// Resets the server statistics.
    Srst,
    /// Shows the server's state.
    Srvr,
    /// Shows the server's state and a summary of each connection.
    Stat,
    /// Sets the trace mask.
    Stmk,
    /// Lists watches by session.
    Wchc,
    /// Lists watches by path.
    Wchp,
    /// Shows watch counts.
    Wchs,
    /// The bytes that telnet sends when it is interrupted.
    TelnetClose,
}

impl FourLetterWord {
    const ALL: [Self; 19] = [
        Self::Conf,
        Self::Cons,
        Self::Crst,
        Self::Dirs,
        Self::Dump,
        Self::Envi,
        Self::Gtmk,
        Self::Hash,
        Self::Isro,
        Self::Mntr,
        Self::Ruok,
        Self::Srst,
        Self::Srvr,
        Self::Stat,
        Self::Stmk,
        Self::Wchc,
        Self::Wchp,
        Self::Wchs,
        Self::TelnetClose,
    ];

    const fn bytes(self) -> [u8; 4] {
        match self {
            Self::Conf => *b"conf",
            Self::Cons => *b"cons",
            Self::Crst => *b"crst",
            Self::Dirs => *b"dirs",
            Self::Dump => *b"dump",
            Self::Envi => *b"envi",
            Self::Gtmk => *b"gtmk",
            Self::Hash => *b"hash",
            Self::Isro => *b"isro",
            Self::Mntr => *b"mntr",
            Self::Ruok => *b"ruok",
            Self::Srst => *b"srst",
            Self::Srvr => *b"srvr",
            Self::Stat => *b"stat",
            Self::Stmk => *b"stmk",
            Self::Wchc => *b"wchc",
            Self::Wchp => *b"wchp",
            Self::Wchs => *b"wchs",
            Self::TelnetClose => [0xff, 0xf4, 0xff, 0xfd],
        }
    }

    /// Returns the name by which this four-letter word is listed in `4lw.commands.whitelist`.
    fn name(self) -> String {
        match self {
            Self::TelnetClose => "telnet close".to_owned(),
            word => String::from_utf8_lossy(&word.bytes()).into_owned(),
        }
    }

    /// Returns whether building the response takes a time that grows with the number of znodes or watches.
    fn is_scan(self) -> bool {
        matches!(self, Self::Dump | Self::Wchc | Self::Wchp | Self::Wchs)
    }

    fn is_allowed(self, config: &Config) -> bool {
        match self {
            // `srvr` is always allowed, because the `zkServer.sh` script needs it.
            Self::Srvr => true,
            // In read-only mode, `isro` is always allowed, because clients use it to find a read-write
            // server.
            Self::Isro if config.read_only_mode => true,
            word => config.four_letter_words.allows(&word.name()),
        }
    }
}

/// Returns the names of all four-letter words.
pub fn four_letter_words() -> impl Iterator<Item = String> {
    FourLetterWord::ALL
        .into_iter()
        .filter(|word| *word != FourLetterWord::TelnetClose)
        .map(FourLetterWord::name)
}

/// Decides which znodes a word may name. Returns the response to send if it may name none. May block.
fn audience(core: &Core, conn: &Conn, word: FourLetterWord) -> Result<text::Audience, String> {
    let permit = permit_paths(core, conn, word)?;
    let identities = conn.identities().to_vec();
    let tree = core.db.tree.read();
    // A placeholder has no namespaces.
    if tree.is_placeholder() {
        return Err(format!("{NOT_SERVING}\n"));
    }
    Ok(text::Audience { permit, namespaces: tree.namespaces().clone(), identities })
}

/// Decides whether a word may name znodes. Returns the response to send if not. May block.
fn permit_paths(core: &Core, conn: &Conn, word: FourLetterWord) -> Result<Permit<ListPaths>, String> {
    let (name, source) = (word.name(), conn.remote().ip());
    if let Some(permit) = Permit::of_whitelist(&core.live.config(), &name) {
        return Ok(permit);
    }
    let requester = Requester {
        entrance: Entrance::ClientPort,
        identities: conn.identities().to_vec(),
        source,
        local: None,
        operator: Operator { user: None, address: source },
    };
    requester.permit_blocking(core).map_err(|_| {
        format!(
            "{name} is not executed because it lists paths, and the server protects some znodes from you or requires a \
             login. Use /commands/{name} on the admin port as the super user or the server's user, or allow it for \
             all clients by listing the words in 4lw.commands.whitelist instead of *.\n"
        )
    })
}

/// Returns the four-letter word at the start of a connection's input, if there is one.
pub(crate) fn recognize(bytes: &[u8]) -> Option<FourLetterWord> {
    let head = bytes.first_chunk::<4>()?;
    FourLetterWord::ALL.into_iter().find(|word| word.bytes() == *head)
}

/// Answers a four-letter word, now or on another thread, and marks the connection for closing. Returns `false` if more
/// input is needed, which happens only when the argument of `stmk` is incomplete.
pub(crate) fn respond(core: &Arc<Core>, conn: &Arc<Conn>, word: FourLetterWord, rest: &[u8]) -> bool {
    let allowed = word.is_allowed(&core.live.config());
    if allowed && word == FourLetterWord::Stmk && rest.len() < size_of::<i64>() {
        return false;
    }
    debug!(client = %conn.remote(), word = word.name(), allowed, "received a four-letter word");
    core.stats.packets_received.increment();
    // Update the connection before building the response, because `cons` and `stat` include this connection.
    conn.outbox().stats.received += 1;
    if allowed && word.is_scan() {
        tokio::spawn(respond_in_background(Arc::clone(core), Arc::clone(conn), word));
        return true;
    }
    conn.outbox().closing = true;
    let text = if allowed {
        text::response(core, word, rest, || audience(core, conn, word))
    } else {
        format!("{} is not executed because it is not in the whitelist.\n", word.name())
    };
    finish(&core.stats, conn, text);
    true
}

async fn respond_in_background(core: Arc<Core>, conn: Arc<Conn>, word: FourLetterWord) {
    // Without a timeout, a monitor that gives up and retries would queue ever more scans.
    let turn = timeout(core.config.listen.sessionless_timeout, core.admission.scan_turn.lock()).await;
    let Ok(_turn) = turn else { return conn.abort() };
    let (shared, client) = (Arc::clone(&core), Arc::clone(&conn));
    let respond = move || text::response(&shared, word, &[], || audience(&shared, &client, word));
    match spawn_blocking(respond).await {
        Ok(text) => finish(&core.stats, &conn, text),
        Err(_) => conn.abort(),
    }
    conn.wake();
}

fn finish(stats: &ServerStats, conn: &Conn, text: String) {
    let mut outbox = conn.outbox();
    // The response is the connection's only output.
    outbox.bytes = text.into_bytes();
    outbox.closing = true;
    outbox.stats.sent += 1;
    stats.packets_sent.increment();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_letter_word_is_recognized_from_first_four_bytes() {
        for (bytes, word) in [
            (&b"ruok"[..], Some(FourLetterWord::Ruok)),
            (b"ruok\r\n", Some(FourLetterWord::Ruok)),
            (b"stmk\0\0\0\0\0\0\0\x01", Some(FourLetterWord::Stmk)),
            (b"\xff\xf4\xff\xfd", Some(FourLetterWord::TelnetClose)),
            (b"ruo", None),
            (b"RUOK", None),
            (b"lead", None),
            (b"\0\0\0\x2c", None),
            (b"", None),
        ] {
            assert_eq!(recognize(bytes), word, "{bytes:?}");
        }
    }
}
