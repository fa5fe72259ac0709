//! The parameter `networkrate` of service offerings and network offerings.

use corral_model::{TrafficLimits, Transaction};
use corral_planner::settings::require_format_4;

use crate::context::request::Request;
use crate::error::ApiError;

/// Reads the rate of a new offering, and starts the transaction that may store it.
///
/// 0 is the same as no rate. Earlier releases accepted only that value, so scripts that pass it must neither raise
/// the format version nor lift the limit that a setting gives.
pub(super) fn requested(request: &Request<'_>) -> Result<(Option<u32>, Transaction), ApiError> {
    let Some(rate) = request.parameters.read::<i64>("networkrate")?.filter(|&rate| rate != 0) else {
        return Ok((None, Transaction::default()));
    };
    let max = TrafficLimits::RATE_MAX;
    let rate = u32::try_from(rate)
        .ok()
        .filter(|&rate| rate <= max)
        .ok_or_else(|| invalid!("networkrate", "is in Mbit/s, and must be from 1 to {max}, not {rate}"))?;
    request.require_overlay("network rates")?;
    Ok((Some(rate), require_format_4(request.world, "network rates").map_err(ApiError::parameter)?))
}
