//! The problems of the archive.

use super::{ProblemList, name};
use crate::{ArchiveState, ArchiveStatus, Member, ServerStatus, Severity};

/// The archive lag, in milliseconds, above which the console shows a warning. With default settings, a
/// follower takes over archiving from a failing leader well before this lag is reached.
const ARCHIVE_LAG_MAX_MS: u64 = 60_000;
/// The age, in milliseconds, at which the last verification of the archive is reported as too old.
pub(super) const ARCHIVE_VERIFIED_AGE_MAX_MS: i64 = 24 * 3_600_000;

impl ProblemList {
    /// Reports the voters without an archive if other members have one. Joining servers do not inherit the
    /// `archive.*` settings, so replacing servers could otherwise end the archiving unnoticed.
    pub(super) fn archivers(&mut self, server: &ServerStatus, members: &[Member]) {
        let archives = |member: &Member| {
            let status = if member.is_this { Some(server) } else { member.status.as_ref() };
            status.map(|status| status.archive.is_some())
        };
        if members.iter().any(|member| archives(member) == Some(true)) {
            for member in members.iter().filter(|member| member.votes && archives(member) == Some(false)) {
                self.add(
                    Severity::Warning,
                    format!("{} has no archive.url, although other members have one.", name(member)),
                    "The archive stops whenever those members are down. Copy their archive.* settings to this server, and restart it.",
                );
            }
        }
    }

    pub(super) fn archive(&mut self, archive: &ArchiveStatus) {
        let cause =
            archive.error.as_deref().unwrap_or("See the server's log for the cause").trim_end_matches('.');
        let lag = archive.lag_ms / 1000;
        if matches!(archive.state, ArchiveState::Refused | ArchiveState::Superseded) {
            self.add(Severity::Error, "This server is not archiving its transactions.", format!("{cause}."));
        } else if archive.state == ArchiveState::Failing
            || archive.lag_ms.saturating_sub(archive.interval_ms) > ARCHIVE_LAG_MAX_MS
        {
            let what = if lag > 0 {
                format!(
                    "The archive is {lag} s behind the latest writes. A restore from the archive would lose the newer writes."
                )
            } else {
                "This server cannot use the archive.".to_owned()
            };
            let advice = format!("{cause}. Clients are not affected, and the server keeps trying.");
            self.add(Severity::Warning, what, advice);
        }
    }

    /// Reports the problems of the archive's base snapshots, verification and cleanup, and lost history.
    pub(super) fn archive_contents(&mut self, archive: &ArchiveStatus, now: i64) {
        let advice = |cause: &str, rest: &str| format!("{}. {rest}", cause.trim_end_matches('.'));
        if let Some(cause) = &archive.base_error {
            let (severity, what) = if archive.base_missing {
                (
                    Severity::Error,
                    "The archive cannot be restored, because it has no base snapshot and uploads of one fail.",
                )
            } else {
                (
                    Severity::Warning,
                    "Uploads of base snapshots to the archive fail, so the archive grows and restores get slower.",
                )
            };
            self.add(
                severity,
                what,
                advice(cause, "The store must accept objects of 5 MiB. The server keeps trying."),
            );
        } else if archive.base_missing {
            let what = "The archive cannot be restored yet, because it has no base snapshot.";
            self.add(Severity::Warning, what, "The server is uploading one.");
        }
        let is_old = |time: i64| now.saturating_sub(time) > ARCHIVE_VERIFIED_AGE_MAX_MS;
        if let Some(cause) = &archive.verify_error {
            let what = "The archive failed its verification, so a restore from it would probably fail.";
            self.add(Severity::Error, what, advice(cause, "Take a backup, and run zabra archive verify."));
        } else if archive.state == ArchiveState::Archiving
            && archive.verified.as_ref().is_some_and(|it| is_old(it.time))
        {
            let what = "The archive has not been verified for more than a day.";
            self.add(Severity::Warning, what, "Check the server's log, and run zabra archive verify.");
        }
        if let Some(cause) = &archive.cleanup_error {
            let what = "The cleanup of the archive fails, so expired data is not deleted.";
            self.add(
                Severity::Warning,
                what,
                advice(cause, "The server needs permission to delete objects."),
            );
        }
        if archive.damages > 0 {
            self.add(
                Severity::Warning,
                "A verification found damaged or missing data in the archive.",
                "The server uploads a new base snapshot, but earlier times may not be restorable. Run zabra archive verify.",
            );
        }
        if archive.gaps > 0 {
            self.add(
                Severity::Warning,
                "The archive has a gap: some transactions were removed from the log before they could be archived.",
                "Times within the gap cannot be restored. The archive continues from a new base snapshot. To survive longer outages \
                 of the archive storage, raise archive.keepLogBytes.",
            );
        }
    }
}
