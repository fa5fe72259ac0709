#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| zabra_tls::fuzz::store(bytes, zabra_tls::StoreFormat::Pem));
