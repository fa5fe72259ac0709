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
    /// How far back a restore must remain possible, or `None` to keep everything. The default is 7 days.
    pub retention: Option<Duration>,
    /// The time between two pieces while clients write. The default is 1 second.
    pub interval: Duration,
    /// How long a follower lets a transaction wait before it archives it. The default is 30 seconds.
    pub takeover: Duration,
    /// The time between two checks of the archive's end while clients write. The default is 5 seconds.
    pub poll: Duration,
    /// The longest time between two bases of a tree that changes. The default is 24 hours.
    pub base_interval: Duration,
    /// The shortest time between two bases when the log outgrows the tree. The default is 10 minutes.
    pub base_spacing: Duration,
    /// The log between two bases may reach this length even if the tree is smaller. The default is 64 MiB.
    pub base_log_len: u64,
    /// The time between two passes that join pieces and apply the retention. The default is 1 hour.
    pub join_interval: Duration,
    /// The length of transactions at which a piece is written without waiting. The default is 4 MiB.
    pub piece_len: usize,
}

impl ArchiverOptions {
    /// Returns the default settings.
    pub fn new(signer: Signer, state_file: impl Into<PathBuf>) -> Self {
        Self {
            signer,
            state_file: state_file.into(),
            recipients: Vec::new(),
            retention: Some(7 * 24 * HOUR),
            interval: Duration::from_secs(1),
            takeover: Duration::from_secs(30),
            poll: Duration::from_secs(5),
            base_interval: 24 * HOUR,
            base_spacing: HOUR / 6,
            base_log_len: 64 << 20,
            join_interval: HOUR,
            piece_len: 4 << 20,
        }
    }

    pub(super) fn keys(&self) -> Keys<'_> {
        Keys { signer: &self.signer, recipients: &self.recipients }
    }

    /// Returns the time between two looks at the server's position.
    pub(super) fn tick(&self) -> Duration {
        (self.interval / 10).clamp(Duration::from_millis(1), Duration::from_millis(100))
    }
}
