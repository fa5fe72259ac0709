//! Splits a JAAS file into tokens.

use alloc::string::String;
use core::str::Chars;

use super::JaasError;

/// The rules for tokenizing the parts of a JAAS file that are not in double quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    /// The rules of Java's `StreamTokenizer`, as configured by `ConfigFile`.
    Java,
    /// Relaxed rules for JAAS files that Java rejects: numbers, paths and principals need no quotes, and
    /// single quotes are allowed.
    Lenient,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Word(&'a str),
    Quoted(String),
    /// Text in single quotes, which Java accepts only as the name of a section.
    SingleQuoted(String),
    Number,
    Symbol(char),
}

pub(super) struct Tokens<'a> {
    rest: &'a str,
    line: usize,
    pub(super) syntax: Syntax,
}

impl<'a> Tokens<'a> {
    pub(super) const fn new(text: &'a str, syntax: Syntax) -> Self {
        Self { rest: text, line: 1, syntax }
    }

    pub(super) const fn expected(&self, expected: &'static str) -> JaasError {
        JaasError { line: self.line, expected }
    }

    /// Returns whether the next character is `/`. Java starts a comment there, even if it appears to be part
    /// of a word.
    pub(super) fn at_slash(&self) -> bool {
        self.rest.starts_with('/')
    }

    pub(super) fn next(&mut self) -> Result<Option<Token<'a>>, JaasError> {
        self.skip_blanks_and_comments()?;
        let Some(first) = self.rest.chars().next() else { return Ok(None) };
        let is_java = self.syntax == Syntax::Java;
        Ok(Some(match first {
            '\'' if is_java => Token::SingleQuoted(self.quoted(first)?),
            '"' | '\'' => Token::Quoted(self.quoted(first)?),
            '0'..='9' | '.' | '-' if is_java => {
                let is_digit = |c: char| c.is_ascii_digit();
                let rest = self.rest.strip_prefix('-').unwrap_or(self.rest).trim_start_matches(is_digit);
                self.skip_to(rest.trim_prefix('.').trim_start_matches(is_digit));
                Token::Number
            }
            _ => match self.word_len() {
                0 => {
                    self.consume(first.len_utf8());
                    Token::Symbol(first)
                }
                len => Token::Word(self.consume(len)),
            },
        }))
    }

    fn word_len(&self) -> usize {
        let ends_word = |&(at, c): &(usize, char)| match self.syntax {
            Syntax::Java => !(c.is_ascii_alphanumeric() || "$_-*.".contains(c) || c >= '\u{a0}'),
            Syntax::Lenient => {
                let rest = &self.rest[at..];
                self.is_blank(c) || "{};=\"'".contains(c) || rest.starts_with("//") || rest.starts_with("/*")
            }
        };
        self.rest.char_indices().find(ends_word).map_or(self.rest.len(), |(at, _)| at)
    }

    fn is_blank(&self, c: char) -> bool {
        c <= ' ' || (self.syntax == Syntax::Lenient && c.is_whitespace())
    }

    fn skip_blanks_and_comments(&mut self) -> Result<(), JaasError> {
        let is_java = self.syntax == Syntax::Java;
        loop {
            self.skip_to(self.rest.trim_start_matches(|c| self.is_blank(c)));
            let len = if let Some(comment) = self.rest.strip_prefix("/*") {
                match comment.find("*/") {
                    Some(len) => 2 + len + 2,
                    None if is_java => self.rest.len(),
                    None => return Err(self.expected("*/ at the end of a comment")),
                }
            } else if self.rest.starts_with(if is_java { "/" } else { "//" }) {
                // Java consumes the character after a single `/`, even if it ends the line.
                let line_end = self.rest.char_indices().skip(2).find(|(_, c)| matches!(c, '\n' | '\r'));
                line_end.map_or(self.rest.len(), |(at, _)| at)
            } else {
                return Ok(());
            };
            self.consume(len);
        }
    }

    fn skip_to(&mut self, rest: &str) {
        self.consume(self.rest.len() - rest.len());
    }

    /// Consumes `len` bytes of input and advances the line number. LF, CR LF and CR each count as one line
    /// ending.
    fn consume(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        let lone_returns = taken.match_indices('\r').filter(|(at, _)| !self.rest[at + 1..].starts_with('\n'));
        self.line += taken.matches('\n').count() + lone_returns.count();
        self.rest = rest;
        taken
    }

    /// Reads a quoted string and decodes Java's escape sequences. Java treats the end of the line as a
    /// closing quote.
    fn quoted(&mut self, quote: char) -> Result<String, JaasError> {
        let mut text = String::new();
        let mut chars = self.rest[1..].chars();
        loop {
            match chars.next() {
                Some(c) if c == quote => break,
                None | Some('\n' | '\r') if self.syntax == Syntax::Java => break,
                None | Some('\n' | '\r') => return Err(self.expected("a closing quote on the same line")),
                Some('\\') => text.extend(chars.next().map(|c| match c {
                    '0'..='7' => octal(c, &mut chars),
                    'a' => '\x07',
                    'b' => '\x08',
                    'f' => '\x0c',
                    'v' => '\x0b',
                    'n' => '\n',
                    't' => '\t',
                    'r' => '\r',
                    c => c,
                })),
                Some(c) => text.push(c),
            }
        }
        self.skip_to(chars.as_str());
        Ok(text)
    }
}

/// Decodes an octal escape from `\0` to `\377`, consuming its remaining digits from `rest`.
fn octal(first: char, rest: &mut Chars<'_>) -> char {
    let mut code = first as u8 - b'0';
    for _ in 0..if first <= '3' { 2 } else { 1 } {
        let Some(digit @ '0'..='7') = rest.clone().next() else { break };
        code = code * 8 + (digit as u8 - b'0');
        rest.next();
    }
    code.into()
}
