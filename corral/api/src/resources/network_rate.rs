//! The parameter `networkrate` of service offerings and network offerings.

use corral_model::TrafficLimits;

use crate::context::request::Request;
use crate::error::ApiError;

/// Reads the rate of a new offering.
///
/// 0 is the same as no rate. Earlier releases accepted only that value, so scripts that pass it must not lift
/// the limit that a setting gives.
pub(super) fn requested(request: &Request<'_>) -> Result<Option<u32>, ApiError> {
    let Some(rate) = request.parameters.read::<i64>("networkrate")?.filter(|&rate| rate != 0) else {
        return Ok(None);
    };
    let max = TrafficLimits::RATE_MAX;
    let rate = u32::try_from(rate)
        .ok()
        .filter(|&rate| rate <= max)
        .ok_or_else(|| invalid!("networkrate", "is in Mbit/s, and must be from 1 to {max}, not {rate}"))?;
    request.require_overlay("network rates")?;
    Ok(Some(rate))
}
