//! Client for the witness, the test server that records and checks what every competing client does.

use std::fmt::Display;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, PoisonError};

/// A connection to the witness, the test server that records and checks what each client does. Calls block
/// the thread until the reply arrives, which is normally brief.
#[derive(Clone, Debug)]
pub(super) struct WitnessClient(Arc<Mutex<BufReader<TcpStream>>>);

impl WitnessClient {
    pub(super) fn connect(address: &str, who: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        let seen = Self(Arc::new(Mutex::new(BufReader::new(stream))));
        seen.send(format_args!("hello {who}"))?;
        Ok(seen)
    }

    /// Sends one line of text to the witness (the test's checking server) and returns its one-line reply.
    pub(super) fn send(&self, line: impl Display) -> io::Result<String> {
        let mut stream = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stream.get_mut().write_all(format!("{line}\n").as_bytes())?;
        let mut answer = String::new();
        if stream.read_line(&mut answer)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        answer.truncate(answer.trim_end().len());
        Ok(answer)
    }

    /// Reports to the witness server that this client has acquired a resource. Returns `None` if the witness
    /// rejects its fencing token as stale.
    pub(super) fn enter(&self, place: &str, mode: &str, fence: Option<i64>) -> io::Result<Option<HoldGuard>> {
        let fence = fence.map_or_else(|| "-".to_owned(), |fence| fence.to_string());
        let answer = self.send(format_args!("enter {place} {mode} {fence}"))?;
        Ok((answer == "ok").then(|| HoldGuard { witness: self.clone(), place: place.to_owned() }))
    }
}

/// A guard for a resource that a test client holds. Dropping the guard reports the release to the witness
/// server. This ensures that even a cancelled task reports its release before another client can acquire the
/// resource.
#[derive(Debug)]
pub(super) struct HoldGuard {
    witness: WitnessClient,
    place: String,
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        // If this fails, the witness server later reports that this client never released the resource.
        let _ = self.witness.send(format_args!("leave {}", self.place));
    }
}
