//! Integration tests of the wire formats.

mod client_records;
mod keeper;
mod quorum;
mod recorded;
mod responses;
mod round_trip;
