//! The time zone data that the controller gets from its caller.

/// Returns the offset from UTC, in seconds, that the named IANA time zone has at a time in milliseconds since
/// 1970. The planner has no time zone data of its own.
pub type UtcOffset = fn(time_zone: &str, at_ms: i64) -> i32;
