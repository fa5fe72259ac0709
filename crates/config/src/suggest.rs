//! "Did you mean" suggestions for misspelt words.

/// Returns the candidate that the user most likely meant when typing `word`. Allows about one edit per four
/// characters, and ignores case.
pub(super) fn nearest<'a>(
    word: &str,
    candidates: impl IntoIterator<Item = &'a str, IntoIter: Clone>,
) -> Option<&'a str> {
    let candidates = candidates.into_iter();
    find_by_edit_distance(word, candidates.clone()).or_else(|| find_reordered(word, candidates))
}

/// Finds a candidate with the same words in a different order, such as `dataLogDir` for `dataDirLog`.
fn find_reordered<'a>(word: &str, mut candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = parts(word);
    candidates.find(|candidate| wanted.len() > 1 && parts(candidate) == wanted)
}

/// Splits a camel-case or dotted key name into lower-case words, sorted alphabetically.
fn parts(name: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    for c in name.chars().take(LENGTH_MAX) {
        if c.is_uppercase() || !c.is_alphanumeric() {
            parts.push(String::new());
        }
        if let Some(part) = parts.last_mut().filter(|_| c.is_alphanumeric()) {
            part.extend(c.to_lowercase());
        }
    }
    parts.retain(|part| !part.is_empty());
    parts.sort_unstable();
    parts
}

fn find_by_edit_distance<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word: String = word.to_lowercase().chars().take(LENGTH_MAX).collect();
    let len = word.chars().count();
    let distance_max = (len / 4).clamp(1, 3);
    candidates
        // The difference in length is a lower bound on the edit distance, which rules out most candidates
        // cheaply.
        .filter(|candidate| candidate.chars().count().abs_diff(len) <= distance_max)
        .map(|candidate| (distance(&word, candidate), candidate))
        .filter(|(slips, candidate)| *slips <= distance_max && *slips < candidate.chars().count())
        .min_by_key(|(slips, _)| *slips)
        .map(|(_, candidate)| candidate)
}

/// Returns a "did you mean" suffix for a message, or an empty string if no candidate is close.
pub(super) fn hint<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str, IntoIter: Clone>) -> String {
    nearest(word, candidates).map_or_else(String::new, |meant| format!("; did you mean {meant}?"))
}

/// The maximum length of a word when computing a spelling suggestion. Longer words are truncated to limit the
/// work.
const LENGTH_MAX: usize = 100;

/// Returns the edit distance, counting insertions, deletions, substitutions and adjacent swaps (optimal
/// string alignment).
fn distance(word: &str, candidate: &str) -> usize {
    strsim::osa_distance(word, &candidate.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_distance_between_key_names_ignores_letter_case() {
        for (word, candidate, slips) in [
            ("tickTime", "ticktime", 0),
            ("tikcTime", "tickTime", 1),
            ("tickTim", "tickTime", 1),
            ("ttickTime", "tickTime", 1),
            ("observr", "observer", 1),
            ("", "abc", 3),
        ] {
            assert_eq!(distance(&word.to_lowercase(), candidate), slips, "{word} {candidate}");
        }
    }

    #[test]
    fn only_similar_key_names_are_suggested() {
        let words = ["tickTime", "initLimit", "syncLimit", "dataDir", "dataLogDir"];
        for (word, meant) in [
            ("ticktime", Some("tickTime")),
            ("datadri", Some("dataDir")),
            ("sycLimit", Some("syncLimit")),
            ("dataDirLog", Some("dataLogDir")),
            ("log.dataDir", Some("dataLogDir")),
            ("somethingElse", None),
            ("", None),
            ("x", None),
        ] {
            assert_eq!(nearest(word, words), meant, "{word}");
        }
    }
}
