//! Precedence between the configuration file, flags and key aliases.

use zabra_config::NoticeKind;

use super::{BASE, flags, read_with};

/// Checks that the configuration file takes precedence over JVM flags. Each case lists the flags, the file's
/// lines, and the resulting `snapCount`.
#[test]
fn config_file_overrides_jvm_flags() {
    for (given, lines, count) in [
        ("", "", 100_000),
        ("-Dzookeeper.snapCount=7", "", 7),
        ("-Dzookeeper.snapCount=7", "snapCount=8", 8),
        ("-Dzookeeper.snapCount=7 -Dzookeeper.snapCount=9", "", 9),
        ("-DsnapCount=7", "", 100_000),
        ("", "snapCount=8\nzookeeper.snapCount=9", 8),
        ("", "zookeeper.snapCount=9", 100_000),
        ("-Dzookeeper.snapCount=7", "zookeeper.snapCount=9", 7),
        ("", "snapCount=8\nsnapCount=9", 9),
        // In ZooKeeper the file overwrites the property, so an invalid value gives the default, not the
        // flag's value.
        ("-Dzookeeper.snapCount=7", "snapCount=lots", 100_000),
    ] {
        let loaded = read_with(&format!("{BASE}{lines}"), &flags(given)).unwrap();
        assert_eq!(loaded.config.storage.snap_count, count, "{given} and {lines}");
    }
}

#[test]
fn key_name_that_zookeeper_reads_takes_precedence_over_its_documented_alias() {
    for lines in [
        "requestThrottleLimit=5\nrequest_throttle_max_requests=6",
        "request_throttle_max_requests=6\nrequestThrottleLimit=5",
    ] {
        let loaded = read_with(&format!("{BASE}{lines}"), &flags("")).unwrap();
        assert_eq!(loaded.config.requests.throttle.requests_max, Some(6), "{lines}");
    }
}

#[test]
fn fsync_warning_threshold_accepts_flag_without_zookeeper_prefix() {
    for (given, lines, ms) in [
        ("-Dfsync.warningthresholdms=7", "", 7),
        ("-Dfsync.warningthresholdms=7 -Dzookeeper.fsync.warningthresholdms=8", "", 8),
        ("-Dzookeeper.fsync.warningthresholdms=8 -Dfsync.warningthresholdms=7", "", 8),
        ("-Dzookeeper.fsync.warningthresholdms=8", "fsync.warningthresholdms=9", 9),
    ] {
        let loaded = read_with(&format!("{BASE}{lines}"), &flags(given)).unwrap();
        assert_eq!(loaded.config.storage.sync_warning_threshold.as_millis(), ms, "{given} and {lines}");
    }
}

#[test]
fn jvm_flag_for_observer_sync_overrides_the_config_file() {
    let loaded =
        read_with(&format!("{BASE}syncEnabled=true"), &flags("-Dzookeeper.observer.syncEnabled=false"));
    assert!(!loaded.unwrap().config.quorum.observer_sync);
}

#[test]
fn jvm_flag_overridden_by_the_config_file_produces_a_notice() {
    let loaded =
        read_with(&format!("{BASE}snapCount=8"), &flags("-Dzookeeper.snapCount=7 -Dzookeeper.maxCnxns=5"))
            .unwrap();
    let actual: Vec<_> = loaded.notices.iter().map(|notice| (notice.kind, notice.to_string())).collect();
    let text = "SERVER_JVMFLAGS: -Dzookeeper.snapCount=7: overridden by zoo.cfg:3";
    assert_eq!(actual, [(NoticeKind::Overridden, text.to_owned())]);
}

#[test]
fn jvm_flags_and_config_file_keys_are_exposed_as_system_properties() {
    let loaded = read_with(
        &format!("{BASE}tickTime=5\nsnapCount=8\nsome.thing=x\nssl.keyStore.password=w"),
        &flags("-Djute.maxbuffer=9 -Dzookeeper.snapCount=7 -Dany.thing=y -Dzookeeper.maxCnxns=5"),
    );
    let properties = loaded.unwrap().config.system_properties;
    let pairs: Vec<_> = properties.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(
        pairs,
        [
            ("any.thing", "y"),
            ("jute.maxbuffer", "9"),
            ("zookeeper.maxCnxns", "5"),
            ("zookeeper.snapCount", "8"),
            ("zookeeper.some.thing", "x"),
        ]
    );
}

#[test]
fn value_resembling_private_key_is_applied_but_hidden_from_output() {
    let value = format!("MI{}", "x".repeat(62));
    let given = flags(&format!("-Dzk.pw={value} -Dzookeeper.superUser={value} -Dzookeeper.other={value}"));
    let loaded = read_with(&format!("{BASE}other=plain\napp.pw={value}"), &given).unwrap();
    let config = &loaded.config;
    for name in ["zk.pw", "zookeeper.app.pw", "zookeeper.superUser"] {
        assert_eq!(config.secret_flags[name].expose(), value);
        assert_eq!(config.system_properties[name], "(pasted key)");
    }
    assert!(!config.secret_flags.contains_key("zookeeper.other"), "the file overrides the flag");
    assert_eq!(Vec::from_iter(&config.access.super_users.sasl), [&value]);
    assert!(loaded.notices.iter().all(|notice| !notice.to_string().contains(&value)));
}

#[test]
fn jute_maxbuffer_in_config_file_can_raise_but_not_lower_the_limit() {
    for (lines, limit) in [
        ("jute.maxbuffer=8388608", 8 << 20),
        ("jute.maxbuffer=0x800000", 8 << 20),
        ("zookeeper.jute.maxbuffer=8388608", 8 << 20),
        ("-Dzookeeper.jute.maxbuffer=8388608", 8 << 20),
        ("jute.maxbuffer=8388608\n-Djute.maxbuffer=4194304", 8 << 20),
        ("jute.maxbuffer=4194304\n-Djute.maxbuffer=8388608", 8 << 20),
        ("jute.maxbuffer=5000", 0xf_ffff),
        ("jute.maxbuffer=5000\n-Djute.maxbuffer=4000", 4000),
        ("jute.maxbuffer=3000000000", 0xf_ffff),
    ] {
        let requests = super::config(lines).requests;
        assert_eq!((requests.packet_max, requests.extra_size), (limit, limit), "{lines}");
    }
    let warning = "zoo.cfg:3: jute.maxbuffer=8388608: Zabra applies this higher limit, but ZooKeeper ignores the setting in this form and could not load data above its own \
                   limit; to be able to go back to ZooKeeper, add the flag -Djute.maxbuffer=8388608 to SERVER_JVMFLAGS";
    assert_eq!(super::notices("jute.maxbuffer=8388608"), [(NoticeKind::Risk, warning.to_owned())]);
    assert_eq!(super::notices("jute.maxbuffer=8388608\n-Djute.maxbuffer=8388608"), []);
}
