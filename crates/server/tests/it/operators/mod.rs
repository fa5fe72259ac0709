//! What operators ask a running server, over its real ports.

mod admin;
mod common;
mod four_letter;
mod http;
mod metrics;
mod restore;
