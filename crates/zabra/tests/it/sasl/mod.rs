//! SASL authentication of clients and between servers, including interoperability with ZooKeeper.
//!
//! Test tags: serial, suite=security

mod clients;
mod kdc;
mod kerberos;
mod operators;
mod quorum;
mod revocation;
pub(crate) mod rig;

use zabra_testkit::Program;

/// Returns the command that runs a Zabra server.
fn zabra() -> Program {
    Program::Native(vec![crate::zabra_bin().into(), "server".into()])
}
