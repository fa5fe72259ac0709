#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| corral_agent::fuzz_restic_output(text));
