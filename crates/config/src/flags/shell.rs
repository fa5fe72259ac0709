//! Finds `-D` flags in the shell files that ZooKeeper's start scripts source, without running them.

/// A `-D` flag in a shell file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShellFlag {
    /// The line, counted from 1.
    pub line: usize,
    /// The name of the system property.
    pub name: String,
    /// The start of the value, up to a blank, a quote or an expansion.
    pub value_start: String,
}

/// Returns the flags outside comments, except those that are assigned to a `CLIENT_` variable.
pub fn flags_in(text: &str) -> Vec<ShellFlag> {
    let ends_text = |c: char| c.is_whitespace() || "\"'\\$`;)}".contains(c);
    let mut flags = Vec::new();
    let (mut quote, mut is_for_clients) = (None, false);
    for (index, line) in text.lines().enumerate() {
        let mut before = ' ';
        let mut chars = line.char_indices();
        while let Some((at, c)) = chars.next() {
            let rest = &line[at..];
            let starts_word = quote.is_none() && (before.is_whitespace() || ";&|".contains(before));
            if starts_word && c == '#' {
                break;
            }
            let name_len = || rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            if starts_word && name_len().is_some_and(|len| len > 0 && rest[len..].starts_with(['=', '+'])) {
                is_for_clients = rest.starts_with("CLIENT_");
            }
            if (before.is_whitespace() || "\"'=(}-".contains(before))
                && !is_for_clients
                && let Some(flag) = rest.strip_prefix("-D").and_then(|flag| flag.split(ends_text).next())
            {
                let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
                flags.push(ShellFlag {
                    line: index + 1,
                    name: name.to_owned(),
                    value_start: value.to_owned(),
                });
                // Skip the flag, so that text in its value is not reported as another flag's name.
                chars.nth(flag.chars().count());
                before = 'D';
                continue;
            }
            match (c, quote) {
                ('\\', None | Some('"')) => _ = chars.next(),
                ('"' | '\'', None) => quote = Some(c),
                (c, Some(open)) if c == open => quote = None,
                _ => {}
            }
            before = c;
        }
        is_for_clients &= quote.is_some() || line.ends_with('\\');
    }
    flags
}

/// Returns whether a line may load flags from elsewhere: from another file, a command or a variable that holds flags.
pub fn loads_flags(line: &str, variable: impl Fn(&str) -> Option<String>) -> bool {
    if line.trim_start().starts_with('#') {
        return false;
    }
    let runs_file = line.split([';', '&', '|', '{', '(']).any(|command| {
        let name = command.split_whitespace().find(|word| !["if", "then", "else", "do"].contains(word));
        matches!(name, Some("." | "source" | "eval"))
    });
    let sets_flags = line.contains("JVMFLAGS") || line.contains("_OPTIONS");
    // The server reads `SERVER_JVMFLAGS` and `JVMFLAGS` itself, so a line that only expands those two is
    // harmless.
    let imports_flags = line.split('$').skip(1).any(|rest| {
        let mut names = rest.trim_start_matches('{').split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let name =
            names.next().filter(|name| !name.is_empty() && !["SERVER_JVMFLAGS", "JVMFLAGS"].contains(name));
        name.and_then(&variable).is_some_and(|value| value.contains("-D"))
    });
    runs_file
        || imports_flags
        || sets_flags && ["$(", "`", "@"].iter().any(|indirect| line.contains(indirect))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn found(text: &str) -> Vec<String> {
        flags_in(text)
            .iter()
            .map(|flag| format!("{}:{}={}", flag.line, flag.name, flag.value_start))
            .collect()
    }

    #[test]
    fn flags_are_found_in_the_usual_forms_of_assignment() {
        for (text, expected) in [
            ("export JVMFLAGS=\"-Xmx1g -Da=b -Dc\"\r\n", &["1:a=b", "1:c="][..]),
            ("A=-Da=b; B+=' -Dc=d#e' # -Dno=1", &["1:a=b", "1:c=d#e"]),
            ("# it's -Dno=1\nA=\"$A \\\n  -Da=$HOME/x\n#-Dno -Db=1\"", &["3:a=", "4:b=1"]),
            ("A=${A:--Da=b}\nB=(-Dc=-Dsecret)", &["1:a=b", "2:c=-Dsecret"]),
            (
                "CLIENT_JVMFLAGS=\"-Dno=1\n -Dno=2\" JVMFLAGS=-Da=b\nCLIENT_X=1\nset -- -Dc=d",
                &["2:a=b", "4:c=d"],
            ),
        ] {
            assert_eq!(found(text), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn flag_in_the_last_line_is_found_after_arbitrary_lines(text in "[aD =#'\"\\\\é$;\r\n-]{0,24}") {
            let flags = found(&format!("{text}\nJVMFLAGS=\"-Dlast=1\""));
            prop_assert!(flags.last().is_some_and(|flag| flag.ends_with(":last=1")));
        }
    }
}
