//! Tests of the archiver, the reader and verification, on real directories and a real S3 server.
//!
//! These are unit tests because they inject faults. Integration tests would need the `testing` feature, and Cargo
//! would then compile every dependent crate a second time.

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
