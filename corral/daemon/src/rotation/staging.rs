//! The checks that a host makes by itself before it accepts a new key.

use std::path::Path;

use corral_model::EncryptionStage;
use corral_planner::rotation::UNENCRYPTED;

use crate::ensemble::commitment::Commitment;
use crate::failure::Failure;
use crate::tls::keys::CloudKey;

pub(super) fn parse_key(text: &str) -> Result<CloudKey, Failure> {
    Some(CloudKey::new(text.trim().into())).filter(CloudKey::is_generated).ok_or_else(|| {
        Failure::Refused(
            "the new key must be one that `corral key` has generated: corral key > new.key".into(),
        )
    })
}

/// Fails unless this host has seen its cloud encrypt. This needs no access to the cluster state.
pub(super) fn require_encryption(data: &Path) -> Result<(), Failure> {
    match Commitment::load(data)? {
        Some(commitment) if commitment.stage >= EncryptionStage::Sending => Ok(()),
        _ => Err(Failure::Refused(UNENCRYPTED.into())),
    }
}
