//! Handling of ensemble members whose status the console cannot query.

use zabra_admin_api::Member;

/// The explanation shown when the console cannot query an ensemble member because that member accepts only
/// TLS connections. The member may still be healthy.
pub(crate) const TLS_ONLY: &str =
    "the console queries other servers without TLS, but the client port requires TLS";
pub(crate) const NO_CLIENT_ADDRESS: &str =
    "the console queries other servers at their plaintext client address, and none is known";

/// Returns whether a member's status is unknown because it cannot be queried.
pub(crate) fn is_unknown(member: &Member) -> bool {
    matches!(member.silent_because.as_deref(), Some(TLS_ONLY | NO_CLIENT_ADDRESS))
}
