#![no_main]

use zabra_config::flags::Flags;
use zabra_config::properties::{Properties, escape};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(properties) = Properties::read(bytes) {
        properties.effective();
    }
    let text = String::from_utf8_lossy(bytes);
    if let Ok(rule) = text.parse::<zabra_types::LimitRule>() {
        assert_eq!(rule.to_string().parse(), Ok(rule));
    }
    // Wrap the text in brackets, because values are trimmed.
    let value = format!("[{text}]");
    let written = Properties::parse(format!("key={}", escape(&value)).as_bytes())
        .expect("an escaped value can be read");
    assert_eq!(written.get("key").map(|entry| entry.value.as_str()), Some(&*value));

    // `@file` and `-XX:VMOptionsFile` would read a file that the fuzzer has chosen.
    let text = text.replace(['@', 'X'], "");
    zabra_config::flags::shell::flags_in(&text);
    for variable in ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "SERVER_JVMFLAGS"] {
        Flags::from_variables(|name| (name == variable).then(|| text.as_str().into()));
    }
});
