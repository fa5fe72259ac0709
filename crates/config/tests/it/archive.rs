//! Tests of the `archive.*` keys.

use std::ffi::OsString;
use std::time::Duration;

use zabra_config::{Flags, is_secret};

use crate::{BASE, config, problems, read_with};

#[test]
fn archiving_can_be_enabled_with_a_single_setting_or_environment_variable() {
    assert_eq!(config("").archive.url, None);
    let flags = Flags::from_variables(|name| (name == "ZABRA_ARCHIVE").then(|| OsString::from("s3://b/p")));
    let url = |lines: &str| read_with(&format!("{BASE}{lines}"), &flags).unwrap().config.archive.url;
    assert_eq!(url("").as_deref(), Some("s3://b/p"));
    assert_eq!(url("archive.url=file:///archive").as_deref(), Some("file:///archive"));
    assert_eq!(url("archive.url="), None);
}

#[test]
fn archive_retention_period_must_include_a_time_unit() {
    assert_eq!(config("archive.retention=36h").archive.retention, Some(Duration::from_secs(36 * 3600)));
    assert_eq!(config("archive.retention=forever").archive.retention, None);
    for value in ["7", "0d", "-1d", "1mo", "7M", "1ns", "1,000h", "99999999999999999d"] {
        assert!(problems(&format!("archive.retention={value}")).contains("with a unit"), "{value}");
    }
}

#[test]
fn config_mistakes_that_would_disable_archive_encryption_are_reported_as_errors() {
    assert!(problems("archive.recipient=age1abc").contains("archive.recipients"));
    assert!(problems("archive.recipients=").contains("age1"));
    assert_eq!(config("archive.recipients=age1a, age1b").archive.recipients, ["age1a", "age1b"]);
}

#[test]
fn archive_credentials_never_appear_in_output() {
    for key in ["archive.s3.accessKeyId", "archive.s3.secretAccessKey", "archive.s3.sessionToken"] {
        let config = config(&format!("{key}=hunter2"));
        let shown = format!("{:?} {:?}", config.archive, config.system_properties);
        assert!(is_secret(key) && !shown.contains("hunter2"), "{shown}");
    }
    for key in ["archive.s3.key", "archive.recipients"] {
        assert!(!problems(&format!("{key}=hunter2")).contains("hunter2"));
    }
    let refusals = config("archive.url=s3://me:hunter2@bucket/prefix").refusals();
    assert!(refusals.len() == 1 && !refusals[0].to_string().contains("hunter2"));
}

#[test]
fn own_keys_accept_the_durations_and_sizes_of_the_command_line() {
    let archive = config("archive.retention=1h30m\narchive.keepLogBytes=1.5G").archive;
    assert_eq!((archive.retention, archive.kept_log_bytes_max), (Some(Duration::from_secs(5400)), 3 << 29));
    assert!(problems("autopurge.purgeInterval=1h30m").contains("whole number"));
}
