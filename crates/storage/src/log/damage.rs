//! Descriptions of transaction log corruption.

use std::fmt;
use std::path::PathBuf;

use zabra_types::Zxid;

use super::scan::StopReason;
use super::tail::HiddenEntries;
use crate::advice::or_resync;

/// A point at which the log is corrupt or incomplete. Starting from such a log could lose acknowledged
/// writes.
///
/// `Display` describes the problem, and [`Damage::advice`] suggests how to recover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub file: PathBuf,
    /// The offset in the file.
    pub offset: u64,
    /// The last zxid before the damage.
    pub last: Zxid,
    /// Whether the damage looks like a write torn by a power failure, which would not have been acknowledged.
    pub torn: bool,
    /// The kind of damage.
    pub found: DamageKind,
}

/// A kind of log damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The file is shorter than a header.
    ShortHeader,
    /// The file does not start with the log's magic bytes.
    WrongMagic([u8; 4]),
    /// The transaction log has an unreadable entry at this offset, and the rest of the file is not just zero
    /// padding.
    Stop {
        /// The reason why no log entry could be read at the damaged offset.
        stop: StopReason,
        /// The intact transactions found later in the file, beyond the unreadable entry.
        hidden: Option<HiddenEntries>,
    },
    /// An entry is intact, but its record cannot be decoded.
    BadRecord(zabra_proto::DecodeError),
    /// One or more transactions are missing from the log before the transaction `zxid`.
    Gap {
        /// The zxid of the first transaction after the gap.
        zxid: Zxid,
    },
}

impl Damage {
    /// Returns whether recovery may automatically truncate the log at this kind of damage, if the damage
    /// looks like a write torn by a power failure. This is true for all kinds except a checksum mismatch:
    /// such an entry was written up to its end marker, so it may have been acknowledged and corrupted later.
    /// ZooKeeper also rejects such an entry.
    pub(crate) fn may_drop_if_torn(&self) -> bool {
        !matches!(self.found, DamageKind::Stop { stop: StopReason::BadChecksum, .. })
    }

    /// Returns recovery advice for the operator.
    pub fn advice(&self) -> &'static str {
        match self.found {
            DamageKind::ShortHeader | DamageKind::WrongMagic(_) => {
                or_resync!(
                    "If this is not a transaction log, move it out of the directory. Otherwise restore the file \
                     from a backup."
                )
            }
            DamageKind::Gap { .. } => {
                or_resync!(
                    "A log file is missing or was replaced. Put the original file back, or restore it from a backup."
                )
            }
            DamageKind::Stop { .. } if self.torn => {
                "It looks like a write that a power failure cut short, so it was never acknowledged to a client. \
                 `zabra data repair` cuts it off; it keeps a copy of what it removes."
            }
            DamageKind::Stop { .. } | DamageKind::BadRecord(_) => {
                concat!(
                    or_resync!(),
                    " Without such a quorum, restore the file from a backup, or run `zabra data repair`. That command \
                     truncates the log at this point and keeps a copy of the rest; acknowledged writes after this point \
                     are lost."
                )
            }
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the transaction log {} is corrupt at offset {}", self.file.display(), self.offset)?;
        write!(f, ", after transaction {}", self.last)?;
        match &self.found {
            DamageKind::ShortHeader => f.write_str(": the file ends inside its header")?,
            DamageKind::WrongMagic(magic) => write!(f, ": the file begins with {magic:02x?}, not ZKLG")?,
            DamageKind::Gap { zxid } => write!(f, ": transactions are missing before {zxid}")?,
            DamageKind::BadRecord(error) => write!(f, ": the record cannot be decoded: {error}")?,
            DamageKind::Stop { stop, .. } => match stop {
                StopReason::Ended => f.write_str(": the file ends inside an entry")?,
                StopReason::ZeroLength => f.write_str(
                    ": a zero entry length marks the end of the log, but non-zero data follows it",
                )?,
                StopReason::BadLength(len) => write!(f, ": an entry has the invalid length {len}")?,
                StopReason::NoEnd(byte) => write!(f, ": the entry ends with {byte:#04x}, not with 'B'")?,
                StopReason::BadChecksum => f.write_str(": the checksum of the entry is wrong")?,
                StopReason::TooShort(len) => write!(f, ": an entry of {len} bytes is too short")?,
            },
        }
        if let DamageKind::Stop { hidden: Some(hidden), .. } = &self.found {
            write!(
                f,
                "; intact transactions after the damage: {} ({} to {})",
                hidden.entries, hidden.first, hidden.last
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for Damage {}
