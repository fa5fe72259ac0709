//! Logins by SASL, of clients and between servers, with genuine ones on the other side.

mod clients;
mod kdc;
mod kerberos;
mod quorum;

use zabra_testkit::Program;

/// Our server.
fn zabra() -> Program {
    Program::Native(vec![crate::zabra_bin().into(), "server".into()])
}
