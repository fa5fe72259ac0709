//! Checks that arbitrary configuration input is either accepted or rejected, without a panic.

use std::path::Path;

use proptest::prelude::*;
use zabra_config::{Config, ConfigError, Flags};

use super::{flags, read};

/// Returns all known keys, for generating plausible lines.
fn names() -> Vec<String> {
    let page = zabra_config::reference();
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    // Exclude `dynamicConfigFile`, whose random value could name a file that would be opened.
    rows.map(|row| row.split('`').nth(1).unwrap().replace('*', "x").replace(".N", ".1"))
        .filter(|name| name != "dynamicConfigFile")
        .collect()
}

fn assert_valid_or_rejected(bytes: &[u8], flags: &Flags) {
    match Config::from_bytes(Path::new("zoo.cfg"), bytes, flags) {
        Ok(loaded) => {
            let _ = loaded.config.refusals();
            assert!(loaded.config.sessions.timeout_min <= loaded.config.sessions.timeout_max);
            assert!(!loaded.config.sessions.tick_time.is_zero());
            assert!(!loaded.config.storage.data_dir.as_os_str().is_empty());
        }
        Err(ConfigError::Wrong(problems)) => assert!(!problems.is_empty()),
        Err(other) => panic!("{other}"),
    }
}

proptest! {
    #[test]
    fn loading_arbitrary_bytes_as_a_config_file_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        assert_valid_or_rejected(&bytes, &Flags::default());
    }

    #[test]
    fn loading_arbitrary_values_for_known_config_keys_never_panics(
        lines in proptest::collection::vec(
            (proptest::sample::select(names()), "(-?[0-9]{1,20}|true|no|[ -~]{0,20}|\\PC{0,8})"),
            0..12,
        )
    ) {
        let mut file = "dataDir=/nowhere/zabra\n".to_owned();
        for (name, value) in lines {
            file.push_str(&format!("{name}={value}\n"));
        }
        assert_valid_or_rejected(file.as_bytes(), &Flags::default());
    }

    #[test]
    fn arbitrary_membership_lines_do_not_cause_a_panic(value in "[a-z0-9:;|.\\[\\]-]{0,40}") {
        let _ = read(&format!("dataDir=/nowhere/zabra\nserver.1={value}\ngroup.1={value}\nweight.1={value}"));
    }

    #[test]
    fn loading_arbitrary_jvm_flags_never_panics(text in "(-Dzookeeper\\.[a-zA-Z.]{0,12}=?[ -~]{0,12} ?){0,4}") {
        assert_valid_or_rejected(b"dataDir=/nowhere/zabra", &flags(&text));
    }
}

#[test]
fn loading_very_long_config_lines_never_panics() {
    let long = "x".repeat(1 << 20);
    assert_valid_or_rejected(format!("dataDir=/nowhere/zabra\n{long}={long}").as_bytes(), &Flags::default());
    assert_valid_or_rejected("\\\n".repeat(1 << 16).as_bytes(), &Flags::default());
}
