//! Checks that tests which start an ensemble or a JVM are in the serial test group in `.config/nextest.toml`.

/// Panics if the current test is not in nextest's serial test group. `what` describes the resource that the
/// test starts, for the panic message. Does nothing when not run by nextest.
///
/// The group selects tests by name. Without this check, a new or renamed test would drop out of the group unnoticed and
/// then fail now and then on a busy machine.
pub(crate) fn require(what: &str) {
    assert!(
        std::env::var("NEXTEST_TEST_GROUP").ok().is_none_or(|group| group == "serial"),
        "this test starts {what} but is not in the serial group: add it to the filter in .config/nextest.toml"
    );
}
