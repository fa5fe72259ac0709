//! Compares the name of an unknown parameter with a known one.

/// The least share of equal letters with which a name counts as a misspelling of another.
const LIKENESS_MIN: f64 = 0.7;

/// Returns whether `sent` looks like an abbreviation, an extension or a misspelling of `known`.
pub(super) fn resembles(sent: &str, known: &str) -> bool {
    sent.len() > 1 && known.contains(sent)
        || sent.starts_with(known)
        || strsim::normalized_damerau_levenshtein(sent, known) >= LIKENESS_MIN
}
