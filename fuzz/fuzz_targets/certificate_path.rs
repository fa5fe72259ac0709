#![no_main]

use zabra_fuzz::signed::{certificate, elements};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let chain: Vec<_> = elements(bytes).map(|(whole, _)| whole.to_vec()).collect();
    zabra_tls::fuzz::certificate_path(&chain);
    zabra_tls::fuzz::certificate_path(&chain.iter().filter_map(|der| certificate(der)).collect::<Vec<_>>());
});
