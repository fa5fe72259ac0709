#![no_main]

use zabra_types::Members;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let Ok(members) = Members::parse(text) else { return };
    members.is_quorum(&members.voters().collect());
    let _ = Members::parse(&members.to_string());
});
