//! Key types, signature algorithms and stores with several keys. `fixtures/keys/make` generates the files.

use zabra_tls::Secret;
use zabra_tls::rustls::pki_types::CertificateDer;
use zabra_tls::rustls::pki_types::pem::PemObject as _;

use super::*;

const PROTOCOLS: [&str; 2] = ["TLSv1.3", "TLSv1.2"];

fn options_with_keys(keys: &str) -> TlsOptions {
    let mut options = options(&format!("keys/{keys}"), "keys/trusted.pem");
    options.key_store.password = (!keys.contains("no-password")).then(|| Secret::new("secret".to_owned()));
    TlsOptions { hostname_verification: false, ..options }
}

/// Returns the subject of the client certificate that the server receives in a handshake. Asserts that TLS
/// 1.2 and TLS 1.3 give the same result.
#[track_caller]
fn client_subject(server: TlsOptions, client: &TlsOptions) -> Option<String> {
    let server = TlsContext::load(server).unwrap();
    let [new, old] = PROTOCOLS.map(|protocol| {
        let options = TlsOptions { protocol: Some(protocol.to_owned()), ..client.clone() };
        let met = handshake(&server, &TlsContext::load(options).unwrap(), "localhost");
        met.unwrap_or_else(|error| panic!("{protocol}: {error}")).client.map(|peer| peer.subject())
    });
    assert_eq!(new, old);
    new
}

#[test]
fn ec_keys_generated_by_keytool_complete_a_handshake() {
    for (file, subject) in
        [("keytool-p256.jks", "CN=p256"), ("keytool-p384.p12", "CN=p384"), ("keytool-p521.jks", "CN=p521")]
    {
        assert_eq!(client_subject(options_with_keys(file), &options_with_keys(file)).unwrap(), subject);
    }
}

const SIGNED: [&str; 6] =
    ["by-p256-sha1", "by-p384-sha512", "by-p521-sha256", "by-rsa-pss", "by-rsa-sha224", "by-rsa1024-sha384"];

#[test]
fn certificate_signatures_are_verified_even_if_the_ring_crate_lacks_their_algorithm() {
    for name in SIGNED {
        let subject =
            client_subject(options_with_keys("good.pem"), &options_with_keys(&format!("{name}.pem")));
        assert_eq!(subject.unwrap(), format!("CN={name}"));
    }
}

#[test]
fn tampered_certificate_fails_with_every_algorithm() {
    let server = TlsContext::load(options_with_keys("good.pem")).unwrap();
    for name in SIGNED {
        let mut der = CertificateDer::from_pem_file(fixture(&format!("keys/{name}.pem"))).unwrap().to_vec();
        let at = der.windows(name.len()).position(|window| window == name.as_bytes()).unwrap();
        der[at] = b'm';
        let refused = server.check_client(&Peer::of(Some(&[der.into()])).unwrap()).unwrap_err().to_string();
        assert!(refused.contains("does not match the key of its issuer"), "{name}: {refused}");
    }
}

#[test]
fn unsupported_ca_key_is_reported() {
    let server = TlsOptions { trust_store: store("keys/ca-ed448.pem"), ..options_with_keys("good.pem") };
    let notices = TlsContext::load(server.clone()).unwrap().server_notices().join("\n");
    assert!(notices.contains("CN=ca-ed448 has an Ed448 key"), "{notices}");
    let refused =
        handshake_with_options(server, options_with_keys("by-ed448.pem"), "localhost").err().unwrap();
    assert!(refused.contains("is signed with Ed448"), "{refused}");
    assert_eq!(TlsContext::load(options_with_keys("good.pem")).unwrap().server_notices()[..], [""; 0]);
}

#[test]
fn settings_that_prevent_client_handshakes_produce_warnings() {
    let suites = [RSA_SUITE, "TLS_AES_128_GCM_SHA256"].map(str::to_owned).to_vec();
    for (options, expected) in [
        (
            TlsOptions { trust_store: StoreOptions::default(), ..server() },
            "ssl.trustStore.location: is missing",
        ),
        (
            client(),
            "ssl.keyStore.location: clients will reject this server's certificate: the certificate CN=client cannot be used",
        ),
        (
            TlsOptions { cipher_suites: suites, ..server() },
            "ssl.ciphersuites: no TLSv1.2 suite in this list works with the EC key",
        ),
    ] {
        let context = TlsContext::load(options).unwrap();
        context.server_config().unwrap();
        let notices = context.server_notices();
        assert!(matches!(&notices[..], [notice] if notice.starts_with(expected)), "{notices:?}");
    }
}

#[test]
fn tls_handshake_succeeds_when_the_trust_store_has_too_many_cas_to_advertise() {
    use base64::Engine as _;

    let template = CertificateDer::from_pem_file(fixture("certificates/name-long.pem")).unwrap();
    let at = template.windows(8).rposition(|window| window == b"xxxxxxxx").unwrap();
    let mut trusted = fs::read_to_string(fixture("certificates/ca.pem")).unwrap();
    for number in 0..320 {
        let mut der = template.to_vec();
        der[at..at + 8].copy_from_slice(format!("{number:08}").as_bytes());
        let base64 = base64::engine::general_purpose::STANDARD.encode(der);
        trusted += &format!("-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----\n");
    }
    let dir = tempfile::tempdir().unwrap();
    let location = dir.path().join("trusted.pem");
    fs::write(&location, trusted).unwrap();
    let trust_store = StoreOptions { location: Some(location), ..StoreOptions::default() };
    let server = TlsContext::load(TlsOptions { trust_store, ..server() }).unwrap();
    assert!(server.server_notices()[0].contains("too many CAs"));
    assert!(handshake(&server, &TlsContext::load(client()).unwrap(), "127.0.0.1").unwrap().client.is_some());
}

#[test]
fn key_is_chosen_by_client_or_server_role_when_the_key_store_has_two_keys() {
    let member = options_with_keys("two-purposes.jks");
    assert_eq!(client_subject(member.clone(), &member).unwrap(), "CN=for-clients");
    let quorum =
        TlsOptions { key_store: member.key_store, trust_store: member.trust_store, ..TlsOptions::quorum() };
    let quorum = TlsContext::load(quorum).unwrap();
    assert_eq!(quorum.certificate_warnings(), [""; 0]);
    assert_eq!(quorum.certificates()[0].subject, "CN=for-servers");
}

#[test]
fn client_presents_certificate_issued_by_a_ca_the_server_lists() {
    assert_eq!(
        client_subject(options_with_keys("good.pem"), &options_with_keys("two-issuers.jks")).unwrap(),
        "CN=good"
    );
    let optional = TlsOptions { client_auth: ClientAuth::Want, ..options_with_keys("good.pem") };
    assert_eq!(client_subject(optional, &options_with_keys("foreign.pem")), None);
    // The trust store has the client's own certificate instead of its CA.
    let pinned = TlsOptions { trust_store: store("keys/foreign.pem"), ..options_with_keys("good.pem") };
    assert_eq!(client_subject(pinned, &options_with_keys("two-issuers.jks")).unwrap(), "CN=foreign");
}

#[test]
fn key_stores_written_by_bouncy_castle_can_be_read() {
    for file in ["bouncy.p12", "bouncy-aes.p12", "bouncy-no-password.p12"] {
        assert_eq!(
            client_subject(options_with_keys("good.pem"), &options_with_keys(file)).unwrap(),
            "CN=long",
            "{file}"
        );
    }
}

#[test]
fn unusable_keys_are_skipped_with_a_notice() {
    for (file, cause) in [
        ("dsa-and-good.p12", "old of CN=old is a DSA key"),
        ("two-passwords.jks", "password is wrong for the key old"),
    ] {
        let context = TlsContext::load(options_with_keys(file)).unwrap();
        let [notice] = context.notices() else { panic!("{:?}", context.notices()) };
        assert!(notice.contains(cause) && notice.contains(file), "{notice}");
        assert_eq!(handshake(&context, &context, "localhost").unwrap().client.unwrap().subject(), "CN=good");
    }
    let refused = TlsContext::load(options_with_keys("dsa.jks")).unwrap_err().to_string();
    assert!(refused.contains("old of CN=old is a DSA key"), "{refused}");
}

const RSA_SUITE: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";

#[test]
fn cipher_suites_incompatible_with_all_keys_are_rejected() {
    for protocol in [Some("TLSv1.2".to_owned()), None] {
        let options = TlsOptions { protocol, cipher_suites: vec![RSA_SUITE.to_owned()], ..client() };
        let context = TlsContext::load(options).unwrap();
        let refused = context.server_config().unwrap_err().to_string();
        assert!(
            refused.starts_with("ssl.ciphersuites: ") && refused.contains("ssl.keyStore.location"),
            "{refused}"
        );
        // A cipher suite restricts only the server's key type, so the same context still works as a client.
        let server = TlsContext::load(self::options("stores/rsa.pem", "certificates/ca.pem")).unwrap();
        handshake(&server, &context, "localhost").unwrap();
    }
}

#[test]
fn reloading_the_key_store_keeps_the_old_key_if_no_cipher_suite_works_with_the_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key.pem");
    fs::copy(fixture("stores/rsa.pem"), &path).unwrap();
    let key_store = StoreOptions { location: Some(path.clone()), ..StoreOptions::default() };
    let options = TlsOptions { key_store, cipher_suites: vec![RSA_SUITE.to_owned()], ..server() };
    let (serving, dialing) = (TlsContext::load(options.clone()).unwrap(), TlsContext::load(options).unwrap());
    serving.server_config().unwrap();
    fs::copy(fixture("stores/client.pem"), &path).unwrap();
    // `dialing` was loaded last, so once this loop ends, `serving` is also due to check the file.
    while dialing.certificates()[0].subject != "CN=client" {
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(serving.certificates()[0].subject, "CN=rsa");
    handshake(&serving, &dialing, "localhost").unwrap();
}

/// Loads a trust store with the password `secret`.
fn load_trust_store(path: PathBuf) -> Result<TlsContext, String> {
    let password = Some(Secret::new("secret".to_owned()));
    let trust_store = StoreOptions { location: Some(path), password, ..StoreOptions::default() };
    TlsContext::load(TlsOptions { trust_store, ..server() }).map_err(|error| error.to_string())
}

#[test]
fn a_pkcs12_mac_is_verified_with_every_hash_that_java_accepts() {
    let dir = tempfile::tempdir().unwrap();
    let certificate = CertificateDer::from_pem_file(fixture("certificates/ca.pem")).unwrap();
    for hash in ["sha224", "sha512-224", "sha512-256"] {
        let intact = fixture(&format!("keys/mac-{hash}.p12"));
        load_trust_store(intact.clone()).unwrap();
        let mut bytes = fs::read(intact).unwrap();
        let start = bytes.windows(certificate.len()).position(|window| window == &certificate[..]).unwrap();
        bytes[start + certificate.len() - 1] ^= 1;
        let changed = dir.path().join("changed.p12");
        fs::write(&changed, bytes).unwrap();
        let refused = load_trust_store(changed).unwrap_err();
        assert!(refused.contains("the password is wrong"), "{hash}: {refused}");
    }
}

#[test]
fn a_pkcs12_store_with_an_unknown_mac_is_refused() {
    for hash in ["md5", "sha3-256"] {
        let refused = load_trust_store(fixture(&format!("keys/mac-{hash}.p12"))).unwrap_err();
        assert!(refused.contains("MAC algorithm") && refused.contains("-macalg sha256"), "{hash}: {refused}");
    }
}
