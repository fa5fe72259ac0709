//! The state that the archiver's threads share.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tracing::{error, info};
use zabra_types::Zxid;

use super::keys::may_differ;
use super::options::ArchiverOptions;
use super::source::{Source, Status};
use crate::error::Error;
use crate::piece::Header;
use crate::store::Store;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Running,
    /// The archiver is stopping: its upload thread archives the remaining transactions and then exits.
    Finishing,
    Aborted,
}

/// An activity that can fail independently of the others, in order of importance.
#[derive(Clone, Copy)]
pub(super) enum Task {
    Log,
    Base,
    Verify,
    Cleanup,
}

#[derive(Default)]
struct Inner {
    status: Status,
    problems: [Option<String>; 4],
    /// The header of the last log piece, if this server is currently the one that writes to the archive.
    written: Option<Header>,
    /// The end of the last piece that may have been written with other encryption keys than this server's.
    other_keys_until: Option<Zxid>,
    phase: Phase,
}

pub(super) struct Shared {
    pub(super) store: Store,
    pub(super) source: Arc<dyn Source>,
    pub(super) options: ArchiverOptions,
    inner: Mutex<Inner>,
    phase_changed: Condvar,
    /// The last status given to the source. The lock keeps reports in order.
    reported: Mutex<Status>,
}

impl Shared {
    pub(super) fn new(store: Store, source: Arc<dyn Source>, options: ArchiverOptions) -> Self {
        let (inner, phase_changed, reported) = Default::default();
        Self { store, source, options, inner, phase_changed, reported }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn status(&self) -> Status {
        self.lock().status.clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.lock().status);
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        let status = self.status();
        if status != *reported {
            self.source.report(&status);
            *reported = status;
        }
    }

    /// Records the outcome of an attempt. Only the start and the end of a problem are logged.
    pub(super) fn record(&self, task: Task, problem: Option<&Error>) {
        let text = problem.map(Error::to_string);
        let mut inner = self.lock();
        let previous = std::mem::replace(&mut inner.problems[task as usize], text.clone());
        inner.status.error = inner.problems.iter().flatten().next().cloned();
        [_, inner.status.base_error, inner.status.verify_error, inner.status.cleanup_error] =
            inner.problems.clone();
        inner.status.errors += u64::from(problem.is_some());
        drop(inner);
        let activity =
            ["archiving", "archiving a snapshot", "verifying the archive", "cleaning up the archive"]
                [task as usize];
        // The text of a store's error differs with each request.
        let is_repeat =
            previous.is_some() && (previous == text || matches!(problem, Some(Error::Store { .. })));
        match text {
            Some(text) if !is_repeat => error!("{activity} failed and will be retried: {text}"),
            None if previous.is_some() => info!("{activity} works again"),
            _ => {}
        }
        self.update(|_| {});
    }

    pub(super) fn written(&self) -> Option<Header> {
        self.lock().written.clone()
    }

    pub(super) fn set_written(&self, header: Option<Header>) {
        let differs = header.as_ref().filter(|header| may_differ(header, &self.options));
        let mut inner = self.lock();
        inner.other_keys_until = inner.other_keys_until.max(differs.map(|header| header.last));
        inner.written = header;
    }

    pub(super) fn other_keys_until(&self) -> Option<Zxid> {
        self.lock().other_keys_until
    }

    pub(super) fn phase(&self) -> Phase {
        self.lock().phase
    }

    pub(super) fn finish(&self) {
        self.enter(Phase::Finishing);
    }

    pub(super) fn abort(&self) {
        self.enter(Phase::Aborted);
    }

    fn enter(&self, phase: Phase) {
        self.lock().phase = phase;
        self.phase_changed.notify_all();
    }

    /// Sleeps, unless the archiver is asked to stop. Returns the phase afterwards.
    pub(super) fn sleep(&self, duration: Duration) -> Phase {
        let is_running = |inner: &mut Inner| inner.phase == Phase::Running;
        let woken = self.phase_changed.wait_timeout_while(self.lock(), duration, is_running);
        woken.unwrap_or_else(PoisonError::into_inner).0.phase
    }
}
