//! Open TLS connections whose certificate loses its rights.
//!
//! Test tags: slow

use std::fs;
use std::time::Duration;

use tokio::runtime::Runtime;
use zabra_client::{Acl, Client, Perms, TlsOptions};
use zabra_testkit::{RECEIVE_TIMEOUT, ServerProcess, ServerSpec, eventually, four_letter, free_port};

use super::test_ca::TestCa;
use super::{builder, fixture, store, with_tls_port, zabra_program};
use crate::sasl::rig::reload;

fn connect(runtime: &Runtime, port: u16, options: TlsOptions) -> Client {
    runtime.block_on(builder(options).connect(&format!("127.0.0.1:{port}"))).unwrap()
}

fn is_connected(server: &ServerProcess, client: &Client) -> bool {
    let listed = four_letter(server.addr(), "cons", RECEIVE_TIMEOUT).unwrap();
    listed.contains(&format!("sid={:#x},", client.session_id().raw()))
}

#[test]
fn certificate_loses_the_super_users_rights_by_a_reload_and_its_connection_with_its_ca() {
    let (folder, port, runtime) =
        (tempfile::tempdir().unwrap(), free_port().unwrap(), Runtime::new().unwrap());
    let trusted = folder.path().join("trusted.pem");
    fs::copy(fixture("certificates/ca.pem"), &trusted).unwrap();
    let server = with_tls_port(ServerSpec::new(zabra_program()), port)
        .with("ssl.trustStore.location", trusted.to_str().unwrap())
        .with("X509AuthenticationProvider.superUser", "CN=client")
        .start()
        .unwrap();
    let options = TlsOptions {
        key_store: store("stores/client.pem"),
        trust_store: store("certificates/ca.pem"),
        ..TlsOptions::client()
    };
    let client = connect(&runtime, port, options);
    let read = || runtime.block_on(async { client.get("/other").await });
    let acl = [Acl::new(Perms::ALL, "x509", "CN=other")];
    runtime.block_on(async { client.create("/other", "x").acl(acl).await }).unwrap();
    read().unwrap();

    assert_eq!(reload(&server, "superUser=CN=client", "superUser=CN=next"), 1);
    eventually("the session has reconnected", || read().is_err_and(|error| error.is_no_auth()));
    assert!(is_connected(&server, &client));
    fs::copy(fixture("certificates/other-ca.pem"), &trusted).unwrap();
    eventually("the connection is closed", || !is_connected(&server, &client));
}

#[test]
#[ignore = "needs openssl"]
fn revoked_certificate_loses_its_connection_but_one_with_an_unknown_status_does_not() {
    let (ca, runtime) = (TestCa::new(), Runtime::new().unwrap());
    ca.issue("responder", "extendedKeyUsage=OCSPSigning");
    ca.issue("stolen", &ca.ocsp_extension("ca"));
    ca.issue("unanswered", &ca.ocsp_extension("responder"));
    let server = ca.serve(zabra_program(), |spec| spec.with("ssl.ocsp", "true"));
    // The server checks its connections in this order.
    let [unanswered, stolen] =
        ["unanswered", "stolen"].map(|name| connect(&runtime, server.address.port(), ca.client(name)));
    fs::remove_file(ca.file("responder.pem")).unwrap();
    ca.revoke("stolen");
    // The server caches a response for ten seconds, and checks two seconds after a reload.
    eventually("the connection is closed", || {
        reload(&server.process, "", "");
        std::thread::sleep(Duration::from_secs(4));
        !is_connected(&server.process, &stolen)
    });
    assert!(is_connected(&server.process, &unanswered));
}
