//! Checks that tests which start an ensemble or a JVM are in nextest's serial test group.

/// Panics if the current test is not in nextest's serial test group. `what` describes the resource that the
/// test starts, for the panic message. Does nothing when not run by nextest.
///
/// Without this check, a test that lacks the tag `serial` would fail now and then on a busy machine.
pub(crate) fn require(what: &str) {
    assert!(
        std::env::var("NEXTEST_TEST_GROUP").ok().is_none_or(|group| group == "serial"),
        "this test starts {what} but is not in the serial group: add `// Test tags: serial` above it, and run `cargo xtask test`"
    );
}
