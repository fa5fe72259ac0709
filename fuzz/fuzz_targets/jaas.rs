#![no_main]

use zabra_auth::sasl::jaas::find_section;

libfuzzer_sys::fuzz_target!(|file: &str| {
    let property = |name: &str| (name.len() < 4).then(|| format!("${{{name}}}"));
    for module in find_section(file, "Server", property).ok().flatten().unwrap_or_default() {
        module.keytab();
    }
});
