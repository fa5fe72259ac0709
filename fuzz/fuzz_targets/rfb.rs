#![no_main]

// The `corral` package has no library, so the module is compiled here.
#[path = "../../corral/corral/src/commands/vm_console/rfb.rs"]
#[expect(dead_code)]
mod rfb;

use std::pin::pin;
use std::task::{Context, Poll, Waker};

fn is_admitted(bytes: &[u8], password: &rfb::Password) -> bool {
    let mut viewer = tokio::io::join(bytes, Vec::new());
    let handshake = pin!(rfb::challenge(&mut viewer, password, [0; 16]));
    let Poll::Ready(attempt) = handshake.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("the handshake should end with its input")
    };
    attempt.is_ok_and(|attempt| attempt.has_password)
}

// A fuzzer can learn one correct response from the comparison, but no input is correct for two passwords.
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    assert!(!(is_admitted(bytes, b"password") && is_admitted(bytes, b"another!")));
});
