//! Compares a server's encryption settings with the data that is already in the archive.

use super::options::ArchiverOptions;
use crate::base::Bases;
use crate::error::Result;
use crate::layout::{self, Place};
use crate::log::Log;
use crate::piece::Header;

/// Returns whether the newest data in the archive is encrypted. `end` is the last piece of the timeline
/// `place`. If that timeline is empty, as after a restore, the earlier timelines decide.
pub(super) fn is_encrypted(place: &Place, end: Option<&Header>) -> Result<bool> {
    if let Some(end) = end {
        // A server that enables encryption uploads a base, even if no transaction follows.
        let bases = Bases::list(place)?.bases;
        return Ok(end.encrypted || bases.last().is_some_and(|base| base.encrypted && base.zxid >= end.last));
    }
    for timeline in layout::timelines(&place.store)?.into_iter().rev().filter(|&it| it < place.timeline) {
        let earlier = Place { timeline, ..place.clone() };
        if let Some(head) = Log::list(&earlier)?.last_head()? {
            return is_encrypted(&earlier, Some(&head.header));
        }
    }
    Ok(false)
}

/// Returns whether a piece may have been written with other keys than this server's. A piece does not name its
/// recipients, so this includes every encrypted piece from another server.
pub(super) fn may_differ(piece: &Header, options: &ArchiverOptions) -> bool {
    piece.encrypted == options.recipients.is_empty()
        || (piece.encrypted && piece.signer != options.signer.verifier())
}
