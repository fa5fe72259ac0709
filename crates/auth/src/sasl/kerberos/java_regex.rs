//! Regular expressions in the syntax of `java.util.regex.Pattern`, run by `fancy-regex`.
//!
//! The two dialects interpret some syntax differently (`\d`, `(?i)`, `$`, `\<`, `[[:alpha:]]`), and the
//! result determines a client's identity. Nothing is therefore passed through as is: the pattern is parsed,
//! and every character set is written out explicitly.

mod escape;
mod sets;
mod translate;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use fancy_regex::{Captures, Regex, RegexBuilder};

use translate::Translator;

/// The maximum number of backtracking steps when matching one principal, which limits the time spent. Typical
/// rules need a few hundred steps.
const BACKTRACK_LIMIT: usize = 100_000;

#[derive(Clone, Debug)]
pub(super) struct JavaRegex {
    regex: Regex,
    /// The names of the capturing groups, starting with group 1.
    groups: Vec<Option<String>>,
}

impl JavaRegex {
    /// Compiles a pattern that matches anywhere in the input.
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        Self::compile_with_anchors("", pattern, "")
    }

    /// Compiles a pattern that must match the whole input, like `Matcher.matches`.
    pub(super) fn anchored(pattern: &str) -> Result<Self, String> {
        Self::compile_with_anchors(r"\A", pattern, r"\z")
    }

    fn compile_with_anchors(start: &str, pattern: &str, end: &str) -> Result<Self, String> {
        let (translated, groups) = Translator::translate(pattern)?;
        let regex = RegexBuilder::new(&format!("{start}(?:{translated}){end}"))
            .backtrack_limit(BACKTRACK_LIMIT)
            .backref_fold(Some(|c| c.to_ascii_lowercase()))
            // The optimizer rewrites nested repetitions, which can change what groups capture.
            .optimize(false)
            .build()
            .map_err(|error| unsupported(&format!("a pattern of this form or size ({error})")))?;
        Ok(Self { regex, groups })
    }

    pub(super) const fn group_count(&self) -> usize {
        self.groups.len()
    }

    pub(super) fn group_named(&self, name: &str) -> Option<usize> {
        Some(1 + self.groups.iter().position(|group| group.as_deref() == Some(name))?)
    }

    /// Returns the first match at or after the byte offset `from`. Fails if matching exceeds the backtracking
    /// limit; the caller prefixes that error message with "a rule of security.auth_to_local".
    pub(super) fn captures_at<'t>(
        &self,
        text: &'t str,
        from: usize,
    ) -> Result<Option<Captures<'t, str>>, String> {
        let found = self.regex.captures_from_pos(text, from);
        found.map_err(|_| "needs too much backtracking for this principal; simplify its pattern".to_string())
    }
}

/// Returns the error message for a construct that is valid in Java but cannot be translated.
fn unsupported(construct: &str) -> String {
    format!("{construct} is not supported")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, text: &str) -> bool {
        JavaRegex::anchored(pattern).unwrap().captures_at(text, 0).unwrap().is_some()
    }

    #[test]
    fn regex_constructs_match_the_same_text_as_in_java() {
        for (pattern, accepted, rejected) in [
            (r"\<a\>", "<a>", "a"),
            ("[[:alpha:]]", ":", "b"),
            ("[a-z&&[^b]]", "a", "b"),
            ("[^a[b]]", "c", "b"),
            ("[]~~]", "~", "a"),
            (r"\w\p{Alpha}", "aa", "aé"),
            (r"(?U)\w", "é", "-"),
            ("(?i)é", "é", "É"),
            ("(?iu)é", "É", "e"),
            ("(?iu)[A-Z]", "ı", "\u{212a}"),
            ("(?i:a)b", "Ab", "AB"),
            ("(?x) a b # c", "ab", "a b"),
            (r"\0101\x42\u0043\cA\uD83D\uDE00", "ABC\x01😀", "ABC"),
            (r"a\Q.*", "a.*", "ab"),
            (".", "a", "\r"),
            (r"@([A-Z]*\.?)+$", "@EXAMPLE.COM", "@example"),
            ("(x?){2}", "x", "xxx"),
            ("(a*)*", "aa", "ab"),
            (r"^*(a?)\1+b", "b", "ab"),
        ] {
            assert!(matches(pattern, accepted) && !matches(pattern, rejected), "{pattern}");
        }
    }

    #[test]
    fn unsupported_java_regex_constructs_are_rejected() {
        let deep = "(".repeat(10_000);
        for pattern in [
            r"\G",
            r"\X",
            r"\N{DIGIT ONE}",
            r"\p{InGreek}",
            "(?c)a",
            r"\1(a)",
            "[a&&]",
            "(?<=a*)",
            "(?!(a))",
            &deep,
        ] {
            assert!(JavaRegex::new(pattern).unwrap_err().contains("is not supported"), "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn text_quoted_in_a_java_regex_is_matched_literally(text in "[^E]{0,8}") {
            let pattern = format!(r"\Q{text}\E");
            prop_assert!(matches(&pattern, &text));
        }

        #[test]
        fn arbitrary_regex_patterns_do_not_panic(pattern in r"[\[\](){}\\|&^$?*+<>=!:,.a1éxupkQE -]{0,12}", text in "[a1é]{0,4}") {
            if let Ok(regex) = JavaRegex::new(&pattern) {
                prop_assert!(regex.captures_at(&text, 0).is_ok());
            }
        }
    }
}
