//! The previous release. Upgrade checks start from it, and the release set runs once after it.

use jiff::Timestamp;

#[derive(Clone, Copy, Debug)]
pub(super) struct Release {
    pub(super) commit: &'static str,
    /// The commit's date in UTC. It is stated here, because a shallow clone has neither the commit nor a tag.
    pub(super) date: &'static str,
}

/// A test compares it with the changelog and with the record in `testing/promises`.
pub(super) const PREVIOUS: Release = Release { commit: "3bb4c921", date: "2027-01-06T11:52:27Z" };

impl Release {
    pub(super) fn time(self) -> Timestamp {
        self.date.parse().expect("the date of a release should be in RFC 3339 format")
    }
}
