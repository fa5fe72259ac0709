//! `zkServer.sh status` and `zabra container status` against a TLS-only server.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{Install, stderr, stdout};

pub(super) fn fixture(name: &str) -> String {
    format!("{}/../tls/tests/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn stores(key_store: &str, trust_store: &str) -> String {
    format!(
        "-Dzookeeper.ssl.keyStore.location={} -Dzookeeper.ssl.trustStore.location={}",
        fixture(key_store),
        fixture(trust_store)
    )
}

#[test]
fn status_command_uses_the_tls_stores_given_in_the_server_or_client_jvm_flags() {
    let install = Install::new("");
    let config = install.conf().join("zoo.cfg");
    let data = install.data();
    let lines =
        format!("dataDir={}\nsecureClientPort={}\nadmin.enableServer=false\n", data.display(), install.port);
    fs::write(config, lines).unwrap();
    // The server's certificate does not name localhost.
    let (server, client) = (
        stores("stores/plain.pem", "certificates/ca.pem"),
        stores("stores/client.pem", "certificates/ca.pem"),
    );
    let untrusting = stores("stores/plain.pem", "certificates/other-ca.pem");
    let started =
        install.command("zkServer.sh", &["start"]).env("SERVER_JVMFLAGS", &server).output().unwrap();
    assert!(started.status.success(), "{started:?}");
    let begun = Instant::now();
    while !stderr(&install.server(&["status"])).contains("TLS") {
        assert!(begun.elapsed() < Duration::from_secs(30), "status does not name TLS as the cause");
        std::thread::sleep(Duration::from_millis(50));
    }

    let mut container = Command::new(crate::zabra_bin());
    container.args(["container", "status"]).env("ZOO_CONF_DIR", install.conf());
    for mut status in [install.command("zkServer.sh", &["status"]), container] {
        let mut ask = |server: &str, client: &str| {
            status.env("SERVER_JVMFLAGS", server).env("CLIENT_JVMFLAGS", client).output().unwrap()
        };
        for done in [ask(&server, ""), ask(&untrusting, &client)] {
            assert!(done.status.success() && stdout(&done).ends_with("Mode: standalone\n"), "{done:?}");
        }
        let done = ask(&untrusting, "");
        assert!(
            done.status.code() == Some(1) && stderr(&done).contains("not in the trust store"),
            "{done:?}"
        );
    }
}
