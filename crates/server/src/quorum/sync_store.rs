//! Access to the transaction log and snapshots for syncing: a leader sends them to its learners, and a
//! learner receives a snapshot from its leader.

use std::io::{self, BufRead, Read, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use tracing::warn;
use zabra_net::Suspension;
use zabra_net::quorum::links::{HistoryStore, PendingSnapshot};
use zabra_proto::normalize_txn;
use zabra_storage::{
    LogQuery, LogReader, ReceiveError, ReceivedSnapshot, StorageError, find_in_log, log_size_limit,
    read_transaction, send_database,
};
use zabra_system::chain;
use zabra_types::{Epoch, Zxid};
use zabra_zab::{Input, Role, Ticket};

use super::damage::report_if_damaged;
use super::driver::handle_inputs;
use super::options::log_sync_share;
use crate::options;
use crate::state::Core;
use crate::state::ensemble::LogSearch;
use crate::stats::Counter;

/// A learner gets a snapshot if it lacks more than this fraction of the memory limit from earlier epochs.
const EARLIER_EPOCHS_DIVISOR: u64 = 8;

/// Access to this server's transaction log and database.
#[derive(Debug)]
pub(super) struct SyncStore(pub(super) Weak<Core>);

impl SyncStore {
    fn core(&self) -> Result<Arc<Core>, String> {
        self.0.upgrade().ok_or_else(|| "the server is shutting down".to_owned())
    }
}

impl LogSearch for SyncStore {
    fn find(&self, ticket: Ticket, at: Zxid, before: Zxid) {
        let Ok(core) = self.core() else { return };
        std::thread::spawn(move || {
            let floor = find(&core, at, before).unwrap_or_else(|error| {
                warn!(
                    error = chain(&error),
                    "cannot search the transaction log for the transactions that a learner lacks; sending a full snapshot instead"
                );
                None
            });
            handle_inputs(&core, [Input::FoundInLog { ticket, floor }]);
        });
    }

    fn read(&self, ticket: Ticket, zxid: Zxid) {
        let Ok(core) = self.core() else { return };
        std::thread::spawn(move || {
            let (storage, limit) = (&core.storage, core.rules.field_limit());
            let payload = read_transaction(&*storage.disk, &storage.dirs.logs, zxid, limit).unwrap_or_else(|error| {
                warn!(
                    %zxid, error = chain(&error),
                    "cannot compare a learner's last transaction with the log; the learner gets a snapshot and keeps its old files"
                );
                None
            });
            handle_inputs(&core, [Input::TransactionRead { ticket, payload: payload.map(Into::into) }]);
        });
    }
}

fn find(core: &Core, at: Zxid, before: Zxid) -> Result<Option<Zxid>, StorageError> {
    let (Some(ensemble), Some(share)) = (&core.ensemble, log_sync_share(&core.config)) else {
        return Ok(None);
    };
    let dirs = &core.storage.dirs;
    let base = *ensemble.base.lock();
    let size_limit = log_size_limit(&*core.storage.disk, &dirs.snapshots, share)?;
    // A learner keeps the transactions of earlier epochs in memory until it knows that they are committed.
    let epoch = match ensemble.role() {
        Role::Leading(epoch) | Role::Following { epoch, .. } => epoch,
        _ => Epoch::new(u32::MAX),
    };
    let earlier_epochs_max = core.memory.limit().map(|limit| (epoch, limit / EARLIER_EPOCHS_DIVISOR));
    let query =
        LogQuery { base, at, before, size_limit, earlier_epochs_max, limit: core.rules.field_limit() };
    let version = core.storage.files.log_version();
    let floor = find_in_log(&core.storage.disk, dirs, &query)?;
    Ok(floor.filter(|&floor| core.storage.files.is_log_complete(floor, version)))
}

impl HistoryStore for SyncStore {
    fn suspend_purge(&self) -> Option<Suspension> {
        Some(self.0.upgrade()?.storage.purge_suspensions.begin())
    }

    fn is_log_backlogged(&self) -> bool {
        let Some(core) = self.0.upgrade() else { return false };
        core.serving_state.lock().member.as_ref().is_some_and(|member| member.peer.is_log_backlogged())
    }

    fn is_disk_low(&self) -> bool {
        self.0.upgrade().is_some_and(|core| core.storage.is_space_scarce.load(Relaxed))
    }

    fn read_log(
        &self,
        after: Zxid,
        before: Zxid,
        each: &mut dyn FnMut(Zxid, &[u8]) -> io::Result<()>,
    ) -> Result<(), String> {
        let core = self.core()?;
        let (dirs, version) = (&core.storage.dirs, core.storage.files.log_version());
        let mut reader = LogReader::open_found(
            Arc::clone(&core.storage.disk),
            dirs,
            after,
            before,
            core.rules.field_limit(),
        )
        .map_err(|error| chain(&error))?;
        if !core.storage.files.is_log_complete(after, version) {
            return Err(format!("another program has deleted a transaction log after zxid {after}"));
        }
        while let Some(entry) = reader.next().map_err(|error| chain(&error))? {
            let normalized =
                normalize_txn(entry.payload).map_err(|error| format!("{}: {error}", entry.zxid))?;
            let payload = normalized.as_deref().unwrap_or(entry.payload);
            each(entry.zxid, payload).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn write_snapshot(&self, out: &mut dyn Write) -> Result<(), String> {
        let core = self.core()?;
        send_database(&core.db, out)
            .inspect_err(|error| report_if_damaged(&core, error))
            .map(drop)
            .map_err(|error| error.to_string())
    }

    fn read_snapshot(&self, zxid: Zxid, input: &mut dyn BufRead) -> Result<PendingSnapshot, String> {
        let core = self.core()?;
        core.stats.received_snapshot_zxid.store(zxid.raw(), Relaxed);
        core.stats.snapshots_received.increment();
        let input = CountedInput { input, bytes: &core.stats.snapshot_bytes_received };
        let (storage, compression) = (&core.storage, options::snapshot(&core.config).compression);
        let received = ReceivedSnapshot::receive(&storage.disk, &storage.dirs, compression, zxid, input);
        let snapshot = received.map_err(|error| match error {
            ReceiveError::Disk(_) => {
                format!("{}; dataDir needs room for a copy of the leader's data", chain(&error))
            }
            _ => chain(&error),
        })?;
        let suspension = core.storage.snapshot_suspensions.begin();
        // Wait for any snapshot in progress, which must not see two different databases.
        drop(core.storage.snapshotting.lock());
        Ok((snapshot, suspension))
    }
}

/// A reader that counts the bytes that are taken from it.
struct CountedInput<'a> {
    input: &'a mut dyn BufRead,
    bytes: &'a Counter,
}

impl Read for CountedInput<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).inspect(|len| self.bytes.add(*len as u64))
    }
}

impl BufRead for CountedInput<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.input.fill_buf()
    }

    fn consume(&mut self, len: usize) {
        self.bytes.add(len as u64);
        self.input.consume(len);
    }
}
