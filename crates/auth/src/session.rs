//! Session passwords that a client cannot compute.

use sha2::{Digest as _, Sha256};
use zabra_types::{SessionId, SessionPassword};

/// Combines `password` with a mask that depends on `secret` and `session`. Applying the function again removes the mask.
///
/// The hash has an input of fixed length, so it needs no HMAC.
pub fn toggle_password_mask(
    secret: &[u8; 32],
    session: SessionId,
    password: SessionPassword,
) -> SessionPassword {
    let mask = Sha256::new().chain_update(secret).chain_update(session.raw().to_be_bytes()).finalize();
    SessionPassword::from_bytes(core::array::from_fn(|at| password.as_bytes()[at] ^ mask[at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All servers of an ensemble must agree on the mask, also across releases. The value comes from `sha256sum`.
    #[test]
    fn mask_matches_the_recorded_value_and_is_its_own_inverse() {
        let (secret, session) = ([0; 32], SessionId::NONE);
        let masked = toggle_password_mask(&secret, session, SessionPassword::ZERO);
        assert_eq!(u128::from_be_bytes(*masked.as_bytes()), 0x2c34_ce1d_f23b_838c_5abf_2a7f_6437_cca3);
        assert_eq!(toggle_password_mask(&secret, session, masked), SessionPassword::ZERO);
        assert_ne!(toggle_password_mask(&[1; 32], session, SessionPassword::ZERO), masked);
    }
}
