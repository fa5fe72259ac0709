//! Repeatedly writes to a server, crashes it and verifies its recovery, always on the same data directory.

use crate::action::{COUNTER, QUEUE, ROOT, home};
use crate::check::{Baseline, Round, RoundStats, VerifiedRound, verify_round};
use crate::files;
use crate::model::SlotModel;
use crate::observe::{Observed, observe};
use crate::settings;
use crate::slot::{Slot, handshake};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use zabra_proto::OpCode;
use zabra_testkit::{Program, RawClient, RawRequest, Rng, ServerProcess};
use zabra_types::chain;

/// Text that must not appear in Zabra's log output when it recovers from a crash. Killing a process does not
/// lose data that it has already written, so recovery should never find an incomplete snapshot, or a
/// transaction log that lacks transactions included in the snapshot.
const BAD_LINES: &[&str] = &[
    " ERROR ",
    "panicked",
    "the tree differs from",
    "a snapshot cannot be used",
    "the snapshot contains changes",
    "removed ephemeral nodes of sessions",
];
/// Maximum number of temporary files allowed after a restart: one snapshot and one log.
const UNFINISHED_MAX: usize = 2;

/// Options for a crash test run.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) program: Program,
    /// Number of concurrent writers.
    pub(crate) writers: usize,
    /// Number of bytes to erase from the end of the transaction log before every restart.
    pub(crate) cut_log: Option<usize>,
    /// Whether the server under test is Zabra. Its log output and files are checked only if it is.
    pub(crate) is_zabra: bool,
}

/// The way the server is stopped after each period of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopMode {
    /// SIGKILL.
    Kill,
    /// Kill the server with SIGKILL, restart it, and kill it again while it is recovering.
    KillTwice,
    /// SIGTERM.
    Stop,
}

/// A server that is crashed and restarted repeatedly on the same data directory.
pub(crate) struct RoundSeries {
    server: ServerProcess,
    slots: Vec<Slot>,
    base: Baseline,
    rng: Rng,
    /// Number of bytes of the server's log already checked.
    log_read: u64,
    cut_log: Option<usize>,
    is_zabra: bool,
}

/// Statistics about one kill-and-restart round in which the server recovered correctly.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Report {
    pub(crate) stats: RoundStats,
    /// Whether a snapshot or log file was being created when the server was killed.
    pub(crate) unfinished: bool,
    /// Time from starting the server to its first response.
    pub(crate) start: Duration,
}

/// Details of a server crash and restart that failed the test's checks.
pub(crate) struct Failure {
    pub(crate) faults: Vec<String>,
    /// The server's directory.
    pub(crate) home: PathBuf,
    /// The server's settings before and after the kill.
    pub(crate) settings: String,
}

impl RoundSeries {
    /// Starts a server on a new data directory and creates the initial znodes. Records their state as the
    /// baseline for verifying the first crash recovery.
    pub(crate) fn begin(options: &Options, mut rng: Rng) -> Result<Self, String> {
        let mut spec = settings::base(options.program.clone(), &mut rng);
        settings::vary(&mut spec, &mut rng);
        let server = spec.start().map_err(|error| format!("the first start: {}", chain(&error)))?;
        prepare(&server, options.writers)?;
        let observed = observe(server.addr(), [])?;
        let seen =
            |path: &str| observed.nodes.get(path).ok_or_else(|| format!("{path} could not be created"));
        let slots = (0..options.writers)
            .map(|number| {
                let home = home(number);
                let seen = seen(&home)?;
                let world = SlotModel::new(home, seen.data.clone().into(), &seen.stat);
                Ok(Slot { number, world, sessions: Vec::new() })
            })
            .collect::<Result<_, String>>()?;
        let base = Baseline {
            zxid: observed.zxid_after,
            sessions: 0,
            counter: seen(COUNTER)?.clone(),
            queue: seen(QUEUE)?.clone(),
            last_entry: None,
            session_ids: BTreeSet::new(),
        };
        let (cut_log, is_zabra) = (options.cut_log, options.is_zabra);
        Ok(Self { server, slots, base, rng, log_read: 0, cut_log, is_zabra })
    }

    /// Runs the writers, kills the server, restarts it and verifies the recovered state.
    pub(crate) fn round(&mut self, number: u64) -> Result<Report, Box<Failure>> {
        let before = settings::describe(self.server.spec_mut());
        let manner =
            self.rng.weighted(&[(16, StopMode::Kill), (3, StopMode::KillTwice), (1, StopMode::Stop)]);
        let (least, range) = self.rng.weighted(&[(3, (1, 15)), (5, (15, 100)), (2, (100, 400))]);
        let lasts = Duration::from_micros((least * 1000 + self.rng.below(range * 1000)) as u64);
        let round = self.write_and_kill(number, lasts, manner == StopMode::Stop);
        round.and_then(|round| self.restart_and_verify(&round, manner)).map_err(|faults| {
            let after = settings::describe(self.server.spec_mut());
            let settings = format!("{before}; {manner:?} after {lasts:?}; then {after}");
            Box::new(Failure { faults, home: self.server.home().to_owned(), settings })
        })
    }

    /// Restarts the stopped server and verifies the recovered state against the requests in `round`.
    fn restart_and_verify(&mut self, round: &Round, stop_mode: StopMode) -> Result<Report, Vec<String>> {
        let unfinished = files::unfinished(self.server.home()) > 0;
        let observed = self.restart(stop_mode).and_then(|start| Ok((start, self.observe(round)?)));
        let verified = match &observed {
            Ok((start, observed)) => verify_round(round, observed).map(|sound| (*start, sound)),
            Err(fault) => Err(vec![fault.clone()]),
        };
        let signs = self.log_and_file_problems();
        match verified {
            Ok((start, sound)) if signs.is_empty() => {
                let figures = sound.stats;
                self.advance_baseline(round, sound);
                Ok(Report { stats: figures, unfinished, start })
            }
            judged => {
                let mut faults = judged.err().unwrap_or_default();
                faults.extend(signs);
                let observed = observed.as_ref().ok().map(|(_, observed)| observed);
                write_history(self.server.home(), round, observed, &faults);
                Err(faults)
            }
        }
    }

    /// Keeps the server's directory instead of deleting it on drop.
    pub(crate) fn keep(&mut self) {
        self.server.keep_home();
    }

    fn write_and_kill(&mut self, number: u64, lasts: Duration, stop: bool) -> Result<Round, Vec<String>> {
        let clock = Instant::now();
        let addr = self.server.addr();
        let (rng, server, slots) = (&mut self.rng, &mut self.server, &self.slots);
        let (ended, killed, slots) = std::thread::scope(|scope| {
            let writers: Vec<_> = slots
                .iter()
                .map(|slot| {
                    let rng = Rng::new(rng.next_u64());
                    scope.spawn(move || slot.write(addr, clock, number, rng))
                })
                .collect();
            std::thread::sleep(lasts);
            let ended = clock.elapsed();
            let killed = if stop { server.stop() } else { server.kill() };
            let joined = writers.into_iter().map(|writer| writer.join().expect("a writer thread panicked"));
            (ended, killed, joined.collect())
        });
        killed.map_err(|error| vec![format!("stopping the server: {}", chain(&error))])?;
        Ok(Round { base: self.base.clone(), slots, ended })
    }

    /// Restarts the server with new random settings and returns the startup time.
    fn restart(&mut self, stop_mode: StopMode) -> Result<Duration, String> {
        settings::vary(self.server.spec_mut(), &mut self.rng);
        if let Some(len) = self.cut_log {
            files::cut_log(self.server.home(), len).map_err(|error| format!("cutting the log: {error}"))?;
        }
        let failed = |error| format!("the server failed to restart: {}", chain(&error));
        if stop_mode == StopMode::KillTwice {
            self.server.spawn().map_err(failed)?;
            std::thread::sleep(Duration::from_micros(self.rng.below(40_000) as u64));
            self.server.kill().map_err(failed)?;
        }
        let begun = Instant::now();
        self.server.start().map_err(failed)?;
        Ok(begun.elapsed())
    }

    fn observe(&self, round: &Round) -> Result<Observed, String> {
        let sessions = round.slots.iter().flat_map(|slot| {
            let alive = slot.before.sessions();
            let old = self.slots[slot.slot].sessions.len();
            let known = slot.sessions.iter().enumerate();
            known
                .filter(move |(key, _)| *key >= old || alive.contains(key))
                .map(|(key, session)| (slot.slot, key, session))
        });
        observe(self.server.addr(), sessions)
    }

    /// Returns problems that clients cannot see: unexpected errors or warnings in the server's log, and
    /// leftover temporary files.
    fn log_and_file_problems(&mut self) -> Vec<String> {
        if !self.is_zabra {
            return Vec::new();
        }
        let log = fs::read(self.server.home().join("server.log")).unwrap_or_default();
        let new = String::from_utf8_lossy(&log[(self.log_read as usize).min(log.len())..]).into_owned();
        self.log_read = log.len() as u64;
        let mut signs: Vec<_> = new
            .lines()
            .filter(|line| BAD_LINES.iter().any(|bad| line.contains(bad)))
            .map(|line| format!("log: {line}"))
            .collect();
        let unfinished = files::unfinished(self.server.home());
        if unfinished > UNFINISHED_MAX {
            signs.push(format!("{unfinished} temporary files were left behind"));
        }
        signs
    }

    fn advance_baseline(&mut self, round: &Round, sound: VerifiedRound) {
        for ((slot, world), done) in self.slots.iter_mut().zip(sound.worlds).zip(&round.slots) {
            slot.world = world;
            slot.sessions.clone_from(&done.sessions);
        }
        self.base = sound.base;
    }
}

/// Creates the initial znodes: the test's root, the shared queue and counter, and one subtree root per
/// writer.
fn prepare(server: &ServerProcess, writers: usize) -> Result<(), String> {
    let mut client = RawClient::open(server.addr()).map_err(|error| format!("connecting: {error}"))?;
    handshake(&mut client, None)?;
    let mut paths = vec![ROOT.to_owned(), QUEUE.to_owned(), COUNTER.to_owned()];
    paths.extend((0..writers).map(home));
    let creates = paths.iter().map(|path| RawRequest::create(path, b"", 0));
    for request in creates.chain([RawRequest::bare(OpCode::CloseSession)]) {
        let reply = client.call(&request).map_err(|error| format!("preparing: {error}"))?;
        if reply.err != 0 {
            return Err(format!("preparing: {reply:?}"));
        }
    }
    Ok(())
}

/// Writes the violations, all requests and responses, and the recovered tree to `history.txt` in the server's
/// directory.
fn write_history(home: &Path, round: &Round, observed: Option<&Observed>, faults: &[String]) {
    let mut text = faults.join("\n");
    let _ = writeln!(text, "\n\nkilled after {:?}, base {:?}\n", round.ended, round.base);
    for slot in &round.slots {
        let _ = writeln!(text, "{slot}");
    }
    if let Some(observed) = observed {
        let _ = writeln!(text, "last zxid 0x{:x}, renewed {:?}", observed.zxid, observed.resumed);
        for (path, seen) in &observed.nodes {
            let _ = writeln!(text, "{path} \"{}\" {:?}", crate::action::tag(&seen.data), seen.stat);
        }
    }
    // Best effort, since the violations are printed anyway.
    let _ = fs::write(home.join("history.txt"), text);
}
