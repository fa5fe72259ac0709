//! Iteration counts for probabilistic tests.

/// Returns how many times to repeat a test for an intermittent failure: `usual`, multiplied by the
/// environment variable `ZABRA_TEST_ROUNDS` if it is set. Keep `usual` small enough that the full test suite
/// stays quick on a busy machine.
///
/// # Panics
/// Panics if `ZABRA_TEST_ROUNDS` is not a positive integer, so that a short run is not mistaken for a long
/// one.
pub fn rounds(usual: usize) -> usize {
    let Some(factor) = std::env::var_os("ZABRA_TEST_ROUNDS") else { return usual };
    let factor = factor.to_str().and_then(|factor| factor.parse::<usize>().ok()).filter(|factor| *factor > 0);
    usual * factor.expect("ZABRA_TEST_ROUNDS must be a positive integer")
}
