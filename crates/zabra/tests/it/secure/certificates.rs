//! Checks which certificates ZooKeeper and Zabra accept.

use std::net::TcpListener;

use zabra_client::TlsOptions;
use zabra_testkit::{EnsembleSpec, JvmOptions, ServerSpec, ZooKeeperInstall, eventually};

use crate::secure::test_ca::TestCa;
use crate::secure::{builder, check_contains, zabra_program};

pub(crate) const STAPLING: &str = "jdk.tls.server.enableStatusRequestExtension";

#[test]
#[ignore = "needs ZooKeeper and openssl"]
fn zabra_rejects_same_certificates_as_zookeeper_and_logs_why() {
    let zookeeper = ZooKeeperInstall::require();
    let ca = TestCa::new();
    ca.issue("responder", "extendedKeyUsage=OCSPSigning");
    ca.self_signed("stranger", "-addext extendedKeyUsage=OCSPSigning");
    ca.self_signed("unknown", &format!("-CA ca.pem -CAkey ca.key -addext {}", ca.ocsp_extension("ca")));
    ca.issue_with("expired", &ca.ocsp_extension("ca"), "-startdate 20190101000000Z -enddate 20200101000000Z");
    for (name, extensions) in [
        ("good", ca.ocsp_extension("ca")),
        ("revoked", ca.ocsp_extension("ca")),
        ("delegated", ca.ocsp_extension("responder")),
        ("by-holder", ca.ocsp_extension("good")),
        ("by-stranger", ca.ocsp_extension("stranger")),
        ("unanswered", ca.ocsp_extension("nobody")),
        ("good-by-list", ca.ocsp_extension("nobody") + &ca.crl_extension()),
        ("revoked-by-list", ca.ocsp_extension("nobody") + &ca.crl_extension()),
        ("bare", String::new()),
        ("for-servers", ca.ocsp_extension("ca") + "extendedKeyUsage=serverAuth"),
    ] {
        ca.issue(name, &extensions);
    }
    ca.revoke("revoked");
    ca.revoke("revoked-by-list");
    let mut jvm = JvmOptions::small();
    // Since 3.10, ZooKeeper checks no revocation with `ssl.ocsp` alone.
    jvm.flags.push("-Dzookeeper.ssl.crl=true".into());
    let [theirs, ours] = [zookeeper.program(&jvm), zabra_program()].map(|program| {
        ca.serve(program, |spec| spec.with("ssl.ocsp", "true").with_property(STAPLING, "true"))
    });
    for server in [&theirs, &ours] {
        for name in ["good", "delegated", "good-by-list"] {
            eventually("the client connects", || {
                server
                    .try_connect(ca.client(name))
                    .map_err(|error| format!("{name}: {error}\n{}", server.process.log_tail(30)))
            });
        }
        // This client's OCSP responder is unavailable, so it can only connect if the server staples a
        // response.
        let client = TlsOptions {
            ocsp: true,
            security_properties: Some(ca.responder_override_file("nobody")),
            ..ca.client("good")
        };
        eventually("the client connects", || {
            builder(client.clone()).connect_blocking(&server.address.to_string())
        });
    }
    for (name, cause) in [
        ("revoked", "the certificate CN=revoked is revoked"),
        ("revoked-by-list", "the certificate CN=revoked-by-list is revoked"),
        ("unknown", "/ca: the responder does not know the certificate"),
        ("by-holder", "/good: the OCSP response is not signed by"),
        ("by-stranger", "/stranger: the OCSP response is not signed by"),
        ("unanswered", "/nobody: http status: 503"),
        ("bare", "has no OCSP responder URL"),
        ("expired", "CN=expired expired on 2020-01-01"),
        ("stranger", "none from a CA in our trust store"),
        ("for-servers", "CN=for-servers cannot be used by clients"),
    ] {
        assert!(theirs.try_connect(ca.client(name)).is_err(), "ZooKeeper accepted {name}");
        eventually("the server logs the cause", || {
            assert!(ours.try_connect(ca.client(name)).is_err(), "Zabra accepted {name}");
            ours.has_logged(cause)
        });
    }
}

// The test takes too long for the gate's `security` step.
// Test tags: suite=external
#[test]
#[ignore = "needs openssl"]
fn configured_ocsp_responder_is_used_and_later_revocations_are_detected() {
    let ca = TestCa::new();
    ca.issue("app", "");
    let server = ca.serve(zabra_program(), |spec| {
        spec.with("ssl.ocsp", "true")
            .with_property("java.security.properties", &ca.responder_override_file("ca"))
    });
    let with_ocsp = TlsOptions { ocsp: true, ..ca.client("app") };
    eventually("the client connects", || server.try_connect(with_ocsp.clone()));
    let refusal = |client| server.try_connect(client).unwrap_err().to_string();
    check_contains(
        &refusal(TlsOptions {
            security_properties: Some(ca.responder_override_file("nobody")),
            ..with_ocsp.clone()
        }),
        "cannot determine the revocation status",
    )
    .unwrap();

    // TLS session resumption does not bypass the revocation check.
    let resuming = builder(ca.client("app")).connect_within(std::time::Duration::from_secs(3));
    let connect = || resuming.clone().connect_blocking(&server.address.to_string());
    eventually("the client connects", connect);
    ca.revoke("app");
    eventually("the server logs the revocation", || {
        drop(connect());
        server.has_logged("the certificate CN=app is revoked")
    });
    ca.revoke("server");
    eventually("the client refuses the server", || {
        check_contains(&refusal(with_ocsp.clone()), "the certificate CN=server is revoked")
    });
}

#[test]
#[ignore = "needs openssl"]
fn server_falls_back_to_the_crl_if_the_ocsp_responder_does_not_answer() {
    let ca = TestCa::new();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let asks = format!("authorityInfoAccess=OCSP;URI:http://{}/\n", silent.local_addr().unwrap());
    ca.issue("app", &(asks + &ca.crl_extension()));
    let server = ca.serve(zabra_program(), |spec| spec.with("ssl.ocsp", "true"));
    eventually("the client connects", || server.try_connect(ca.client("app")));
}

#[test]
#[ignore = "needs openssl"]
fn server_with_revoked_certificate_cannot_join_quorum() {
    let ca = TestCa::new();
    ca.issue("lost", &ca.ocsp_extension("ca"));
    ca.revoke("lost");
    let mut ensemble = EnsembleSpec::new(ServerSpec::new(zabra_program()), 3)
        .with("sslQuorum", "true")
        .with("ssl.quorum.ocsp", "true")
        .with("ssl.quorum.keyStore.location", &ca.file("server.store.pem"))
        .with("ssl.quorum.trustStore.location", &ca.file("ca.pem"))
        .create()
        .unwrap();
    let spec = ensemble.server_mut(3).spec_mut();
    *spec = spec.clone().with("ssl.quorum.keyStore.location", &ca.file("lost.store.pem"));
    (1..=3).for_each(|id| ensemble.server_mut(id).spawn().unwrap());
    ensemble.server_mut(1).wait_serving().unwrap();
    eventually("the member logs the revocation", || {
        check_contains(&ensemble.server(1).log_tail(100), "the certificate CN=lost is revoked")
    });
    assert_eq!(ensemble.server(3).mode(), None);
}

/// CVE-2026-24281: host name verification fell back to reverse DNS without being configured to.
#[test]
#[ignore = "needs openssl"]
fn reverse_dns_lookup_is_used_only_when_allowed() {
    let ca = TestCa::new();
    let name = zabra_tls::confirmed_name([127, 0, 0, 1].into()).unwrap();
    ca.issue("named", &format!("subjectAltName=DNS:{name}"));
    ca.issue("other", "subjectAltName=DNS:other.invalid");
    let checking = |spec: ServerSpec| {
        spec.with("ssl.clientHostnameVerification", "true")
            .with("ssl.keyStore.location", &ca.file("named.store.pem"))
    };
    let lenient = |name| TlsOptions { allow_reverse_dns: true, ..ca.client(name) };
    let wrong = format!("CN=named is for {name}, not for 127.0.0.1");

    let server = ca.serve(zabra_program(), checking);
    server.try_connect(lenient("named")).unwrap_err();
    eventually("the server logs the problem", || server.has_logged(&wrong));

    let server = ca.serve(zabra_program(), |spec| checking(spec).with("ssl.allowReverseDnsLookup", "true"));
    server.try_connect(lenient("named")).unwrap();
    server.try_connect(lenient("other")).unwrap_err();
    check_contains(&server.try_connect(ca.client("named")).unwrap_err().to_string(), &wrong).unwrap();
}

#[test]
#[ignore = "needs openssl"]
fn trusted_ca_is_rotated_without_downtime() {
    let ca = TestCa::new();
    ca.issue("old", "");
    ca.self_signed("next", "");
    ca.self_signed("new", "-CA next.pem -CAkey next.key");
    let trust = |authorities: &[&str]| ca.concat_files("trusted.pem", authorities);
    let server = ca.serve(zabra_program(), |spec| spec.with("ssl.trustStore.location", &trust(&["ca.pem"])));
    let knock = |name| server.try_connect(ca.client(name));
    knock("new").unwrap_err();
    trust(&["ca.pem", "next.pem"]);
    eventually("the new CA is trusted", || {
        knock("old").unwrap();
        knock("new")
    });
    trust(&["next.pem"]);
    eventually("the old CA is refused", || {
        knock("new").unwrap();
        knock("old").err().ok_or("the old CA is still trusted")
    });
}
