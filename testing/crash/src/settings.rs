//! Server settings for the crash test. They are randomized at every server start, which fills the data
//! directory with files in every format.

use std::collections::BTreeMap;
use zabra_testkit::{Program, Rng, ServerSpec};

/// The separate `dataLogDir`, when one is used, relative to the server's directory.
pub(crate) const LOG_DIR: &str = "txns";

/// Returns the base server configuration, in which no session expires and all four-letter words are allowed.
pub(crate) fn base(program: Program, rng: &mut Rng) -> ServerSpec {
    let spec = ServerSpec::new(program)
        .with("minSessionTimeout", "60000")
        .with("maxSessionTimeout", "7200000")
        .with_property("znode.container.checkIntervalMs", "3600000");
    if rng.one_in(3) { spec.with("dataLogDir", LOG_DIR) } else { spec }
}

/// Randomizes the server settings for the next start. The snapshot and log size limits are usually set low,
/// so that the server is often killed during a snapshot or log rollover.
///
/// `closeSessionTxn.enabled` is always left on, so closeSession transactions list the session's ephemeral
/// znodes. Without that list the format itself is lossy: replay cannot see the deletion of a znode that the
/// fuzzy snapshot already missed, so its parent keeps an old pzxid.
pub(crate) fn vary(spec: &mut ServerSpec, rng: &mut Rng) {
    let snapshot_after = rng.weighted(&[(3, 5), (4, 60), (3, 500), (2, 100_000)]);
    let settings = [
        ("snapCount", Some(format!("{}", snapshot_after + rng.below(snapshot_after)))),
        ("snapshot.compression.method", pick_setting(rng, &[(2, ""), (1, "gz"), (1, "snappy")])),
        ("preAllocSize", pick_setting(rng, &[(2, ""), (1, "0"), (2, "16"), (2, "1024")])),
        ("txnLogSizeLimitInKb", pick_setting(rng, &[(3, ""), (1, "64")])),
        ("forceSync", pick_setting(rng, &[(2, ""), (1, "no")])),
        ("flushDelay", pick_setting(rng, &[(4, ""), (1, "2")])),
        ("maxBatchSize", pick_setting(rng, &[(3, ""), (1, "3")])),
        ("serializeLastProcessedZxid.enabled", pick_setting(rng, &[(3, ""), (1, "false")])),
    ];
    for (key, value) in settings {
        set(&mut spec.properties, &format!("zookeeper.{key}"), value);
    }
    if rng.one_in(2) {
        spec.config.set("autopurge.purgeInterval", 1);
    } else {
        spec.config.remove("autopurge.purgeInterval");
    }
}

/// Picks a setting's value at random from `values`, according to their weights. Returns `None` if it picks
/// the empty string, which stands for the default.
fn pick_setting(rng: &mut Rng, values: &[(usize, &'static str)]) -> Option<String> {
    Some(rng.weighted(values)).filter(|value| !value.is_empty()).map(str::to_owned)
}

fn set(settings: &mut BTreeMap<String, String>, key: &str, value: Option<String>) {
    match value {
        Some(value) => settings.insert(key.to_owned(), value),
        None => settings.remove(key),
    };
}

/// Formats the settings on one line.
pub(crate) fn describe(spec: &ServerSpec) -> String {
    let name = |key: &str| key.trim_start_matches("zookeeper.").to_owned();
    let varied =
        spec.config.settings().filter(|(key, _)| key.starts_with("autopurge") || *key == "dataLogDir");
    let properties = spec.properties.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let pairs = varied.chain(properties).map(|(key, value)| format!("{}={value}", name(key)));
    pairs.collect::<Vec<_>>().join(" ")
}
