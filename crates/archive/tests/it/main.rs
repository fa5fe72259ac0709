//! Tests of the archiver, the reader and verification, on real directories and a real S3 server.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archiver;
mod compatibility;
mod go;
mod keys;
mod minio;
mod proofs;
mod retention;
mod support;
mod tampering;
mod verification;
