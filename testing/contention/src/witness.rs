//! The witness: a TCP server that records and checks the actions of all competing test clients. Each client
//! sends one line per action and waits for the reply.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::ledger::{ContenderEvent, Ledger, Mode};

/// The signal names for starting a scenario: each test client reports `HELLO` to the witness server when it
/// connects, then waits for `START`.
const HELLO: &str = "hello";
const START: &str = "all start 0";

/// How long the witness server waits for test clients to report an expected step, such as connecting or
/// opening a barrier.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Handle to the witness server of a run.
#[derive(Clone, Debug)]
pub(crate) struct Witness {
    shared: Arc<Shared>,
    address: SocketAddr,
}

#[derive(Debug, Default)]
struct Shared {
    ledger: Mutex<Ledger>,
    announced: Condvar,
}

impl Witness {
    /// Starts listening. The listener runs until the process exits.
    pub(crate) fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared::default());
        let witness = Self { shared: Arc::clone(&shared), address };
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                // A contender that disconnects unexpectedly is detected elsewhere.
                thread::spawn(move || drop(shared.listen(&stream)));
            }
        });
        Ok(witness)
    }

    /// Returns the address that contenders connect to.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Locks and returns the ledger of events reported so far.
    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.shared.ledger()
    }

    /// Waits for `contenders` clients to connect, then lets them start. Returns `false` on timeout.
    pub(crate) fn start_all(&self, contenders: usize) -> bool {
        let start = Instant::now();
        while self.ledger().signal_count(HELLO) < contenders {
            if start.elapsed() > SIGNAL_TIMEOUT {
                return false;
            }
            thread::sleep(POLL_INTERVAL);
        }
        self.ledger().record("", ContenderEvent::Signal(START));
        self.shared.announced.notify_all();
        true
    }

    /// Returns the log of events that the test clients have reported so far, and starts a new empty one.
    pub(crate) fn take_ledger(&self) -> Ledger {
        std::mem::take(&mut *self.ledger())
    }
}

impl Shared {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listen(&self, stream: &TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut who = String::new();
        let mut out = stream;
        for line in BufReader::new(stream).lines() {
            let line = line?;
            let answer = match line.strip_prefix("hello ") {
                Some(name) => {
                    name.clone_into(&mut who);
                    self.ledger().record(&who, ContenderEvent::Signal(HELLO));
                    "ok"
                }
                None => self.handle_line(&who, &line),
            };
            out.write_all(format!("{answer}\n").as_bytes())?;
        }
        Ok(())
    }

    fn handle_line(&self, who: &str, line: &str) -> &'static str {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |text: &str| (text != "-").then(|| text.parse().ok()).flatten();
        let sign = |words: &[&str]| words.join(" ");
        let mut book = self.ledger();
        let word = match words[..] {
            ["enter", place, mode, fence] => match parse_mode(mode) {
                Some(mode) => ContenderEvent::Enter { place, mode, fence: number(fence) },
                None => return Self::reject_malformed(&mut book, who, line),
            },
            ["leave", place] => ContenderEvent::Leave(place),
            ["lost", place] => ContenderEvent::Lost(place),
            ["write", place, fence] => ContenderEvent::Write { place, fence: number(fence) },
            ["put", _, item, sure] => ContenderEvent::Put { item, sure: sure == "sure" },
            ["take", _, item] => ContenderEvent::Take(item),
            ["add", counter, value] => ContenderEvent::Add { counter, value: number(value) },
            ["close" | "opening", place, round] => {
                let what = if words[0] == "close" { "closed" } else { "opening" };
                book.record(who, ContenderEvent::Signal(&sign(&[place, what, round])));
                self.announced.notify_all();
                return "ok";
            }
            ["passed", place, round] => {
                book.record(who, ContenderEvent::Signal(&sign(&[place, "gone", round])));
                self.announced.notify_all();
                return book.record(
                    who,
                    ContenderEvent::Passed { sign: &sign(&[place, "opening", round]), least: 1 },
                );
            }
            ["await", place, what, round] => return self.wait(book, who, &sign(&[place, what, round]), 1),
            ["gone", place, round, members] => {
                let Ok(members) = members.parse() else {
                    return Self::reject_malformed(&mut book, who, line);
                };
                return self.wait(book, who, &sign(&[place, "gone", round]), members);
            }
            ["come", place, step] => {
                return book.record(who, ContenderEvent::Signal(&sign(&[place, step])));
            }
            ["all", place, step, members] => {
                let Ok(least) = members.parse() else { return Self::reject_malformed(&mut book, who, line) };
                return book.record(who, ContenderEvent::Passed { sign: &sign(&[place, step]), least });
            }
            _ => return Self::reject_malformed(&mut book, who, line),
        };
        book.record(who, word)
    }

    /// Waits until test clients have reported the signal `sign` at least `least` times.
    fn wait(&self, mut book: MutexGuard<'_, Ledger>, who: &str, sign: &str, least: usize) -> &'static str {
        let start = Instant::now();
        while book.signal_count(sign) < least {
            let Some(left) = SIGNAL_TIMEOUT.checked_sub(start.elapsed()) else {
                let count = book.signal_count(sign);
                book.add_violation(format!("{who} timed out waiting for {sign}: {count} of {least}"));
                return "in vain";
            };
            let (heard, _) = self.announced.wait_timeout(book, left).unwrap_or_else(PoisonError::into_inner);
            book = heard;
        }
        "ok"
    }

    fn reject_malformed(book: &mut Ledger, who: &str, line: &str) -> &'static str {
        book.add_violation(format!("{who} sent a malformed line: {line}"));
        "what?"
    }
}

fn parse_mode(text: &str) -> Option<Mode> {
    match text {
        "x" => Some(Mode::Exclusive),
        "s" => Some(Mode::Shared),
        _ => text.strip_prefix('n')?.parse().ok().map(Mode::AtMost),
    }
}
