//! The cloud's key with its certificates, and TLS for HTTP clients.

pub mod https;
pub(crate) mod keys;
