#![no_main]

use zabra_auth::sasl::digest_md5::{ClientLogin, ServerLogin, ServerStep, Service};

/// Returns a DIGEST-MD5 server that has already issued its challenge, together with the challenge.
fn server() -> (ServerLogin, Vec<u8>) {
    let mut server = ServerLogin::new(Service::Clients, "nonce".into());
    let Ok(ServerStep::Challenge(challenge)) = server.answer(b"", |_| None) else { panic!("no challenge") };
    (server, challenge)
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let password = |_: &str| Some("not known to the fuzzer".to_owned());
    assert!(server().0.answer(bytes, password).is_err(), "a login without the password was accepted");

    let client = || ClientLogin::new(Service::Clients, "ann", "secret", "cnonce".into());
    if let Ok(Some(response)) = client().answer(bytes) {
        let _ = server().0.answer(&response, |_| Some("secret".to_owned()));
    }
    let mut client = client();
    client.answer(&server().1).expect("the challenge is valid");
    let _ = client.answer(bytes);
});
