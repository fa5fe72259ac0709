//! Reduces a command's text output to the parts that are the same in every run.

/// The words of a date that have no digits.
const DATE_WORDS: &str = "Mon Tue Wed Thu Fri Sat Sun Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec AM PM";

/// Replaces numbers, ids and parts of dates with `N`, and the padding between columns with two spaces.
pub(crate) fn masked(line: &str) -> String {
    let is_in_word = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let (mut out, mut chars) = (String::new(), line.trim_end().chars().peekable());
    while chars.peek().is_some() {
        let word: String = std::iter::from_fn(|| chars.next_if(is_in_word)).collect();
        out.push_str(if varies(&word) { "N" } else { &word });
        match chars.next() {
            Some('\t') => out.push_str("\\t"),
            Some(' ') if out.ends_with("  ") => {}
            other => out.extend(other),
        }
    }
    out
}

/// Replaces each word of `line` that equals `name`, apart from a final period.
pub(crate) fn with_placeholder(line: &str, name: &str, placeholder: &str) -> String {
    let replace = |word: &str| match word.strip_prefix(name) {
        Some(rest @ ("" | ".")) => format!("{placeholder}{rest}"),
        _ => word.to_owned(),
    };
    line.split(' ').map(replace).collect::<Vec<_>>().join(" ")
}

fn varies(word: &str) -> bool {
    let is_id = word.chars().all(|c| c.is_ascii_hexdigit() || matches!(c, '.' | '-'))
        && word.contains(|c: char| c.is_ascii_digit());
    is_id || word.starts_with(|c: char| c.is_ascii_digit()) || DATE_WORDS.split(' ').any(|name| name == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_padding_are_masked_but_words_and_columns_are_kept() {
        for (line, expected) in [
            ("127.0.0.1:2181   0x1f  0/0.5/12    leader ", "N:N  N  N/N/N  leader"),
            ("a:1  -     nobody listens", "a:N  -  nobody listens"),
            ("ctime = Sat Jan 02 21:08:28 UTC 2027", "ctime = N N N N:N:N UTC N"),
            ("web1\tdeadbeef-abcd-4abc-abcd-abcdefabcdef\t-1", "web1\\tN\\tN"),
            ("    └── added", "  └── added"),
        ] {
            assert_eq!(masked(line), expected);
        }
    }
}
