//! The archiver's settings.

use std::path::PathBuf;
use std::time::Duration;

use crate::encryption::Recipient;
use crate::note::Signer;
use crate::piece::Keys;

const HOUR: Duration = Duration::from_secs(3600);

/// The settings of an [`Archiver`](crate::Archiver).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ArchiverOptions {
    /// This server's signing key.
    pub signer: Signer,
    /// A small file that records which archive and timeline this server's data belongs to.
    pub state_file: PathBuf,
    /// The public keys to encrypt to. Without any, the archive is not encrypted.
    pub recipients: Vec<Recipient>,
    /// Whether a server without recipients may write to an encrypted archive. The default is `false`.
    pub ends_encryption: bool,
    /// How far back a restore must remain possible, or `None` to keep everything. The default is 7 days.
    pub retention: Option<Duration>,
    /// The time between two uploads of transactions while clients write. The default is 1 second.
    pub interval: Duration,
    /// How long a transaction may remain unarchived, in addition to `interval`, before a follower archives it in
    /// place of the leader. The default is 30 seconds.
    pub takeover: Duration,
    /// How often to check the archive for its last stored transaction while clients are writing. The default
    /// is 5 seconds.
    pub poll: Duration,
    /// The maximum time between two base snapshots, provided that the data has changed. The default is 24
    /// hours.
    pub base_interval: Duration,
    /// The minimum time between base snapshots that are taken because the log has grown larger than the data
    /// tree. The default is 10 minutes.
    pub base_spacing: Duration,
    /// The minimum log growth in bytes that triggers a new base snapshot. It applies when the data tree is
    /// smaller than this value. The default is 64 MiB.
    pub base_log_len: u64,
    /// The time between two cleanups, which combine small log pieces and delete expired data. The default is
    /// 1 hour.
    pub join_interval: Duration,
    /// The time between two checks that the latest state can be restored, or `None` for no checks. Each new base
    /// snapshot is checked too. The default is 6 hours.
    pub verify_interval: Option<Duration>,
    /// The size in bytes of the largest snapshot and log that a check restores in memory. The default is 32 MiB.
    pub replay_len_max: u64,
    /// The approximate size in bytes of pending transactions that triggers an immediate upload. The default is
    /// 4 MiB.
    pub piece_len: usize,
}

impl ArchiverOptions {
    /// Returns the default settings.
    pub fn new(signer: Signer, state_file: impl Into<PathBuf>) -> Self {
        Self {
            signer,
            state_file: state_file.into(),
            recipients: Vec::new(),
            ends_encryption: false,
            retention: Some(7 * 24 * HOUR),
            interval: Duration::from_secs(1),
            takeover: Duration::from_secs(30),
            poll: Duration::from_secs(5),
            base_interval: 24 * HOUR,
            base_spacing: HOUR / 6,
            base_log_len: 64 << 20,
            join_interval: HOUR,
            verify_interval: Some(6 * HOUR),
            replay_len_max: 32 << 20,
            piece_len: 4 << 20,
        }
    }

    pub(super) fn keys(&self) -> Keys<'_> {
        Keys { signer: &self.signer, recipients: &self.recipients }
    }

    /// Returns how long the archive may stand still before a follower takes over. A healthy leader lets it
    /// stand still for one interval.
    pub(super) fn stall_limit(&self) -> Duration {
        self.interval.saturating_add(self.takeover)
    }

    /// Returns the interval at which the archiver polls the server's role and last zxid.
    pub(super) fn tick(&self) -> Duration {
        (self.interval / 10).clamp(Duration::from_millis(1), Duration::from_millis(100))
    }
}
