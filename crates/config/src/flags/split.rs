//! Splits the value of an environment variable into JVM flags.

const QUOTES: [char; 2] = ['"', '\''];

/// Splits `SERVER_JVMFLAGS`, `CLIENT_JVMFLAGS` or `JVMFLAGS`.
///
/// ZooKeeper's scripts expand these variables unquoted, so whitespace separates flags and every other
/// character is literal. A quoted value with spaces would make Java fail to start, because it takes a word
/// without a leading `-` as the main class. Only such input has its quotes and backslashes interpreted here,
/// and a quote never extends into the next flag.
pub(super) fn script_variable(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    // The quote character that encloses several flags, if one is open. The list form of `environment` in a
    // Docker Compose file leaves such quotes in the value.
    let mut enclosing = None;
    for mut piece in pieces(text) {
        if let Some(inner) = enclosing.and_then(|quote: char| piece.strip_suffix(quote)) {
            (piece, enclosing) = (inner, None);
        }
        let is_literal = !piece.starts_with(QUOTES) && !piece.contains(is_blank);
        match unquote(piece, true).filter(|_| !is_literal) {
            Some(unquoted) => words.extend(unquoted),
            None => {
                if let Some(inner) = piece.strip_prefix(QUOTES) {
                    (piece, enclosing) = (inner, piece.chars().next());
                }
                words.extend(piece.split_ascii_whitespace().map(str::to_owned));
            }
        }
    }
    words
}

/// Splits an environment variable that the JVM reads directly, such as `JAVA_TOOL_OPTIONS`, into flags.
/// Quoted text stays in one flag, and a backslash has no special meaning.
///
/// An unclosed quote is an error, as in Java. The error does not show the text, which may contain a password.
pub(super) fn java_variable(text: &str) -> Result<Vec<String>, String> {
    unquote(text, false).ok_or_else(|| {
        "a quote is not closed; close it, or enclose a literal quote in quotes of the other kind".to_owned()
    })
}

fn is_blank(c: char) -> bool {
    c.is_ascii_whitespace()
}

/// Splits a string of JVM flags before each word that begins with `-` or `@`. An opening quote before that
/// character is allowed.
fn pieces(text: &str) -> Vec<&str> {
    let starts_flag = |rest: &str| {
        let name = rest.trim_prefix(QUOTES).strip_prefix(['-', '@']);
        name.is_some_and(|name| name.starts_with(|c| !is_blank(c)))
    };
    let mut pieces = Vec::new();
    let mut start = 0;
    for (at, _) in text.match_indices(is_blank).filter(|(at, _)| starts_flag(&text[at + 1..])) {
        pieces.push(text[start..at].trim_ascii());
        start = at;
    }
    pieces.push(text[start..].trim_ascii());
    pieces
}

/// Splits at whitespace outside quotes and removes the quotes. With `escapes`, a backslash works as in a
/// shell. Returns `None` if a quote is not closed.
fn unquote(text: &str, escapes: bool) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, quote) {
            (c, Some(open)) if c == open => quote = None,
            ('\\', None | Some('"')) if escapes => {
                let escaped = chars.next_if(|next| quote.is_none() || matches!(next, '"' | '\\' | '$' | '`'));
                word.get_or_insert_default().push(escaped.unwrap_or(c));
            }
            ('"' | '\'', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (c, None) if is_blank(c) || (c == '\x0b' && !escapes) => words.extend(word.take()),
            (c, _) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn quotes_in_jvm_flags_are_interpreted_only_if_zookeeper_would_fail_to_start_with_them() {
        for (text, expected) in [
            ("", &[][..]),
            ("  \t\n ", &[]),
            (" -Da='b'  -Dc=\\Qd\\E\r\n", &["-Da='b'", "-Dc=\\Qd\\E"]),
            ("-Da='b -Dc=d'", &["-Da='b", "-Dc=d'"]),
            ("-Da=\\b @file -cp x", &["-Da=\\b", "@file", "-cp", "x"]),
            ("-Da='b - c' -Dd=\"e 'f'\"", &["-Da=b - c", "-Dd=e 'f'"]),
            ("\"-Da=b c\" '-Dd=e'", &["-Da=b c", "-Dd=e"]),
            ("-Da=b\\ c", &["-Da=b c"]),
            ("-Da=\"b\\\" c\\d\"", &["-Da=b\" c\\d"]),
            ("-Da='b c -Dd=e", &["-Da='b", "c", "-Dd=e"]),
            ("\"-Xmx1g -Da=b -Dc=d\"", &["-Xmx1g", "-Da=b", "-Dc=d"]),
        ] {
            assert_eq!(script_variable(text), expected, "{text:?}");
        }
    }

    #[test]
    fn java_tool_options_parsing_supports_quotes_but_not_escapes() {
        for (text, expected) in [
            ("-Da=b\\c -Dd=\"e\" -Df=g'h -i'j", &["-Da=b\\c", "-Dd=e", "-Df=gh -ij"][..]),
            ("-Da=\"b\\\" -Dc=d", &["-Da=b\\", "-Dc=d"]),
            ("-Da=\"it's\"\x0b-Db=c", &["-Da=it's", "-Db=c"]),
        ] {
            assert_eq!(java_variable(text).unwrap(), expected, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn quotes_and_backslashes_are_kept_in_jvm_flags_that_contain_no_whitespace(flags in prop::collection::vec("-D[a='\"\\\\é-]{0,8}", 0..6)) {
            prop_assert_eq!(script_variable(&flags.join(" ")), flags);
        }

        #[test]
        fn last_jvm_flag_in_an_environment_variable_is_parsed_whatever_text_precedes_it(text in "[aD ='\"\\\\é@-]{0,20}") {
            let text = format!("{text} -Dlast=1");
            prop_assert_eq!(script_variable(&text).pop(), Some("-Dlast=1".to_owned()));
            if let Ok(mut words) = java_variable(&text) {
                prop_assert_eq!(words.pop(), Some("-Dlast=1".to_owned()));
            }
        }
    }
}
