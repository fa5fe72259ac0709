//! Coloured output lines.

use zabra_cli::escape::escaped;

/// A line of output text that may be coloured. Each piece of text is escaped before colours are added, so
/// znode data cannot inject terminal escape sequences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Styled {
    text: String,
    terminal: bool,
    colours: bool,
}

impl Styled {
    /// Creates an empty line. Text is escaped only if `terminal` is set, and coloured only if `colours` is
    /// set too.
    pub(crate) fn new(terminal: bool, colours: bool) -> Self {
        Self { text: String::new(), terminal, colours: terminal && colours }
    }

    /// Returns whether the line is coloured.
    pub(crate) fn has_colours(&self) -> bool {
        self.colours
    }

    /// Returns the text, including its escape sequences.
    pub(super) fn finished(self) -> String {
        self.text
    }

    /// Appends unstyled text.
    pub(crate) fn plain(mut self, text: &str) -> Self {
        if self.terminal {
            self.text.push_str(&escaped(text));
        } else {
            self.text.push_str(text);
        }
        self
    }

    /// Appends dimmed text, for secondary details.
    pub(crate) fn dim(self, text: &str) -> Self {
        self.with("2", text)
    }

    /// Appends a search match in bold red.
    pub(crate) fn matched(self, text: &str) -> Self {
        self.with("1;31", text)
    }

    /// Appends green text, used for things such as a created znode or a held lock.
    pub(crate) fn green(self, text: &str) -> Self {
        self.with("32", text)
    }

    /// Appends red text, for something deleted.
    pub(crate) fn red(self, text: &str) -> Self {
        self.with("31", text)
    }

    /// Appends yellow text, used for things such as a changed znode or a client waiting for a lock.
    pub(crate) fn yellow(self, text: &str) -> Self {
        self.with("33", text)
    }

    /// Appends a name in bold.
    pub(crate) fn name(self, text: &str) -> Self {
        self.with("1", text)
    }

    fn with(mut self, code: &str, text: &str) -> Self {
        if !self.colours || text.is_empty() {
            return self.plain(text);
        }
        self.text.push_str(&format!("\x1b[{code}m"));
        let mut line = self.plain(text);
        line.text.push_str("\x1b[0m");
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colour_codes_in_text_are_escaped() {
        let line =
            |terminal, colours| Styled::new(terminal, colours).plain("\x1b[1m").name("/a").dim("").finished();
        assert_eq!(line(true, true), "\\u001b[1m\x1b[1m/a\x1b[0m");
        assert_eq!(line(true, false), "\\u001b[1m/a");
        assert_eq!(line(false, true), "\x1b[1m/a");
    }
}
