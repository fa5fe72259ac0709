//! Parses a Java pattern and writes the equivalent for `fancy-regex`.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use regex_syntax::hir::ClassUnicode;

use super::sets::{self, Flags};
use super::{escape, unsupported};

/// The maximum nesting depth of groups and classes, which bounds the recursion.
const DEPTH_MAX: usize = 20;

/// A part of a Java regex, translated to the syntax of `fancy-regex`.
struct Fragment {
    text: String,
    is_always_empty: bool,
}

impl Fragment {
    fn zero_width(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_always_empty: true }
    }

    fn consuming(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_always_empty: false }
    }

    fn set(set: &ClassUnicode) -> Self {
        Self::consuming(sets::write(set))
    }
}

/// A single character or a set of characters, parsed from an escape or from a member of a character class.
enum Item {
    Char(char),
    Set(ClassUnicode),
}

pub(super) struct Translator<'a> {
    rest: &'a str,
    flags: Flags,
    depth: usize,
    in_lookbehind: bool,
    /// The names of the capturing groups seen so far.
    groups: Vec<Option<String>>,
    /// The numbers of the capturing groups whose `)` has been parsed. A backreference may only refer to one
    /// of these.
    closed: Vec<usize>,
}

impl Translator<'_> {
    /// Returns the translated pattern and the names of its capturing groups, starting with group 1.
    pub(super) fn translate(pattern: &str) -> Result<(String, Vec<Option<String>>), String> {
        let pattern = escape::remove_quoting(pattern);
        let mut translator = Translator {
            rest: &pattern,
            flags: Flags::default(),
            depth: 0,
            in_lookbehind: false,
            groups: Vec::new(),
            closed: Vec::new(),
        };
        let whole = translator.alternatives()?;
        if translator.rest.is_empty() {
            Ok((whole.text, translator.groups))
        } else {
            Err("unmatched closing parenthesis".into())
        }
    }

    /// Returns the next character without consuming it. With the `x` flag, skips whitespace and comments
    /// first.
    fn peek(&mut self) -> Option<char> {
        while self.flags.comments {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']);
            if !self.rest.starts_with('#') {
                break;
            }
            self.rest = self.rest.trim_start_matches(|c| c != '\n' && c != '\r');
        }
        self.rest.chars().next()
    }

    fn next_char(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.peek();
        escape::eat(&mut self.rest, prefix)
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.depth == DEPTH_MAX {
            return Err(unsupported(&format!("nesting deeper than {DEPTH_MAX} levels")));
        }
        self.depth += 1;
        let result = parse(self);
        self.depth -= 1;
        result
    }

    fn alternatives(&mut self) -> Result<Fragment, String> {
        let mut all = self.sequence()?;
        while self.eat("|") {
            let next = self.sequence()?;
            all.text.extend(["|", &next.text]);
            all.is_always_empty &= next.is_always_empty;
        }
        Ok(all)
    }

    fn sequence(&mut self) -> Result<Fragment, String> {
        let mut all = Fragment::zero_width("");
        while let Some(first) = self.peek().filter(|c| !matches!(c, '|' | ')')) {
            let Some(atom) = self.atom(first)? else { continue };
            let next = self.repetition(atom)?;
            all.text.push_str(&next.text);
            all.is_always_empty &= next.is_always_empty;
        }
        Ok(all)
    }

    /// Parses one regex atom: a literal, character class, escape, anchor or group. Returns `None` for a group
    /// that only sets flags, such as `(?i)`.
    fn atom(&mut self, first: char) -> Result<Option<Fragment>, String> {
        // In Java, a quantifier such as `{2}` with nothing before it repeats the empty string.
        if first == '{' {
            return Ok(Some(Fragment::zero_width("")));
        }
        self.next_char();
        let Flags { multiline, dot_all, unix_lines, .. } = self.flags;
        Ok(Some(match first {
            '(' => return self.nested(Self::group),
            '[' => Fragment::set(&self.nested(Self::class)?),
            '\\' => self.escape()?,
            '*' | '+' | '?' => return Err(format!("{first} has nothing to repeat")),
            '.' if dot_all => Fragment::consuming("(?s:.)"),
            '.' if unix_lines => Fragment::consuming(r"[^\n]"),
            '.' => Fragment::consuming(r"[^\n\r\x{85}\x{2028}\x{2029}]"),
            '^' if !multiline => Fragment::zero_width(r"\A"),
            '^' if unix_lines => Fragment::zero_width(r"(?:\A|(?<=\n))(?!\z)"),
            '^' => Fragment::zero_width(r"(?:\A|(?<=[\n\x{85}\x{2028}\x{2029}])|(?<=\r)(?!\n))(?!\z)"),
            '$' => self.line_end(multiline),
            c => Fragment::set(&sets::range(c, c, self.flags)),
        }))
    }

    /// Returns a regex fragment that matches the end of a line. The fragment always matches at the end of the
    /// input. With `multiline`, it also matches before every line terminator; without, only before a
    /// terminator at the very end of the input.
    fn line_end(&self, multiline: bool) -> Fragment {
        let terminator =
            if self.flags.unix_lines { r"\n" } else { r"(?:\r\n|[\r\x{85}\x{2028}\x{2029}]|(?<!\r)\n)" };
        let end = if multiline { "" } else { r"\z" };
        Fragment::zero_width(format!(r"(?=\z|{terminator}{end})"))
    }

    fn repetition(&mut self, atom: Fragment) -> Result<Fragment, String> {
        let (min, max) = if self.eat("?") {
            (0, Some(1))
        } else if self.eat("*") {
            (0, None)
        } else if self.eat("+") {
            (1, None)
        } else if self.eat("{") {
            self.count().ok_or("an opening { must begin a repetition count such as {2} or {2,5}")?
        } else {
            return Ok(atom);
        };
        let is_lazy = self.eat("?");
        let is_possessive = !is_lazy && self.eat("+");
        // Java miscalculates the length of a lookbehind with an unbounded quantifier, so its result cannot be
        // reproduced.
        if self.in_lookbehind && max.is_none() {
            return Err(unsupported("a lookbehind without a maximum length"));
        }
        let operand = &atom.text;
        let text = if atom.is_always_empty {
            // `fancy-regex` does not allow a quantifier on an expression that only matches the empty string.
            match (min, is_lazy) {
                (0, false) => format!("(?:{operand}|)"),
                (0, true) => format!("(?:|{operand})"),
                _ => operand.clone(),
            }
        } else if max == Some(0) {
            // `{0}` would remove the groups of the operand and change the numbers of later ones.
            format!("(?:|{}{operand})", sets::write(&ClassUnicode::empty()))
        } else {
            let max = max.map_or_else(String::new, |max| format!("{max}"));
            format!("{operand}{{{min},{max}}}{}", if is_lazy { "?" } else { "" })
        };
        Ok(Fragment {
            text: if is_possessive { format!("(?>{text})") } else { text },
            is_always_empty: atom.is_always_empty || max == Some(0),
        })
    }

    /// Parses a regex repetition count (`{n}`, `{n,}` or `{n,m}`). The opening brace has already been
    /// consumed.
    fn count(&mut self) -> Option<(u32, Option<u32>)> {
        let min = escape::number(&mut self.rest, 10, 1, usize::MAX)?;
        let max = if !self.eat(",") {
            Some(min)
        } else if self.peek() == Some('}') {
            None
        } else {
            Some(escape::number(&mut self.rest, 10, 1, usize::MAX).filter(|max| *max >= min)?)
        };
        self.eat("}").then_some((min, max))
    }

    /// Parses a regex group. The opening `(` has already been consumed.
    fn group(&mut self) -> Result<Option<Fragment>, String> {
        let outer_flags = self.flags;
        let lookaround = ["?=", "?!", "?<=", "?<!"].into_iter().find(|kind| self.eat(kind));
        let kind = if let Some(kind) = lookaround {
            kind
        } else if self.eat("?>") {
            "?>"
        } else if self.eat("?<") || self.eat("?P<") {
            let name = Some(self.group_name()?);
            if self.groups.contains(&name) {
                return Err("two groups have the same name".into());
            }
            self.groups.push(name);
            ""
        } else if self.eat("?") {
            self.read_flags()?;
            if self.eat(")") {
                return Ok(None);
            } else if !self.eat(":") {
                return Err("(? is followed by an unknown flag or group type".into());
            }
            "?:"
        } else {
            self.groups.push(None);
            ""
        };
        let number = self.groups.len();
        let was_in_lookbehind = self.in_lookbehind;
        self.in_lookbehind |= kind.starts_with("?<");
        let inner = self.alternatives()?;
        self.in_lookbehind = was_in_lookbehind;
        if !self.eat(")") {
            return Err("unclosed group".into());
        }
        // Java keeps the captures of a group inside a negative lookaround, even though its pattern did not
        // match.
        if kind.ends_with('!') && self.groups.len() > number {
            return Err(unsupported("a capturing group in a negative lookaround"));
        }
        self.flags = outer_flags;
        if kind.is_empty() {
            self.closed.push(number);
        }
        let text = format!("({kind}{})", inner.text);
        Ok(Some(if lookaround.is_some() { Fragment::zero_width(text) } else { Fragment { text, ..inner } }))
    }

    /// Parses the name of a capturing group and its closing `>`. The opening `<` has already been consumed.
    fn group_name(&mut self) -> Result<String, String> {
        let is_valid = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(|c| c.is_ascii_alphanumeric())
        };
        let split = self.rest.split_once('>').filter(|(name, _)| is_valid(name));
        let (name, rest) = split.ok_or("a group name must be a letter followed by letters and digits")?;
        self.rest = rest;
        Ok(name.to_owned())
    }

    fn read_flags(&mut self) -> Result<(), String> {
        let mut on = true;
        loop {
            match self.peek() {
                Some('-') if on => on = false,
                Some('i') => self.flags.ignore_case = on,
                Some('u') => self.flags.unicode_case = on,
                Some('U') => (self.flags.unicode_case, self.flags.unicode_classes) = (on, on),
                Some('m') => self.flags.multiline = on,
                Some('s') => self.flags.dot_all = on,
                Some('d') => self.flags.unix_lines = on,
                Some('x') => self.flags.comments = on,
                Some('c') => return Err(unsupported("the flag c")),
                _ => return Ok(()),
            }
            self.next_char();
        }
    }

    /// Parses a regex escape sequence outside a character class. The backslash has already been consumed.
    fn escape(&mut self) -> Result<Fragment, String> {
        Ok(match self.next_char() {
            Some('A') => Fragment::zero_width(r"\A"),
            Some('z') => Fragment::zero_width(r"\z"),
            Some('Z') => self.line_end(false),
            Some('b') if self.rest.starts_with("{g}") => return Err(unsupported(r"\b{g}")),
            Some('b') => Fragment::zero_width(r"\b"),
            Some('B') => Fragment::zero_width(r"\B"),
            Some('R') => Fragment::consuming(r"(?:\r\n|[\n-\r\x{85}\x{2028}\x{2029}])"),
            Some('k') if self.eat("<") => {
                let name = Some(self.group_name()?);
                let index = self.groups.iter().position(|group| *group == name);
                self.backreference(1 + index.ok_or(r"\k names an unknown group")?)?
            }
            Some(first @ '1'..='9') => {
                let mut number = usize::from(first as u8 - b'0');
                // As in Java, the next digit extends the group number only if a group with that larger number
                // exists.
                while let Some(digit) = self.peek().and_then(|c| c.to_digit(10))
                    && number * 10 + digit as usize <= self.groups.len()
                {
                    number = number * 10 + digit as usize;
                    self.next_char();
                }
                self.backreference(number)?
            }
            letter => match self.escaped_item(letter)? {
                Item::Char(c) => Fragment::set(&sets::range(c, c, self.flags)),
                Item::Set(set) => Fragment::set(&set),
            },
        })
    }

    fn backreference(&self, number: usize) -> Result<Fragment, String> {
        if !self.closed.contains(&number) {
            return Err(unsupported("a backreference to a group that does not end before it"));
        }
        let flag = match self.flags {
            Flags { ignore_case: false, .. } => "",
            Flags { unicode_case: false, .. } => "i",
            _ => return Err(unsupported("a backreference combined with the flags i and u")),
        };
        Ok(Fragment::consuming(format!(r"(?{flag}:\{number})")))
    }

    fn escaped_item(&mut self, letter: Option<char>) -> Result<Item, String> {
        let letter = letter.ok_or("it ends with a backslash")?;
        if let Some(set) = sets::predefined(letter, self.flags) {
            return Ok(Item::Set(set));
        }
        if !matches!(letter, 'p' | 'P') {
            return escape::character(letter, &mut self.rest).map(Item::Char);
        }
        let split = if self.eat("{") { self.rest.split_once('}') } else { self.rest.split_at_checked(1) };
        let (name, rest) = split.ok_or(r"\p is not followed by a name such as {Alpha}")?;
        self.rest = rest;
        let mut set = sets::property(name, self.flags)?;
        if letter == 'P' {
            set.negate();
        }
        Ok(Item::Set(set))
    }

    /// Parses a regex character class whose opening `[` has already been consumed. A leading `^` negates the
    /// whole class, after all unions and intersections are applied.
    fn class(&mut self) -> Result<ClassUnicode, String> {
        let is_negated = escape::eat(&mut self.rest, "^");
        let mut set = self.class_operand(true)?;
        while self.eat("&&") {
            set.intersect(&self.class_operand(false)?);
        }
        self.next_char();
        if is_negated {
            set.negate();
        }
        Ok(set)
    }

    /// Parses the members of a regex character class up to the next `&&` or `]`, and returns their union.
    fn class_operand(&mut self, is_first: bool) -> Result<ClassUnicode, String> {
        let mut union: Option<ClassUnicode> = None;
        loop {
            let next = self.peek().ok_or("unclosed character class")?;
            let is_literal_bracket = is_first && union.is_none();
            if self.rest.starts_with("&&") || (next == ']' && !is_literal_bracket) {
                return union.ok_or_else(|| unsupported("&& without two operands"));
            }
            let set = match next {
                // Java ends the right operand of `&&` at a single `&`, and does not document the resulting
                // set.
                '&' if !is_first => return Err(unsupported("an unescaped & after &&")),
                '&' if self.flags.comments => {
                    return Err(unsupported("an unescaped & in a character class while the flag x is set"));
                }
                '[' => {
                    self.next_char();
                    self.nested(Self::class)?
                }
                _ => self.class_range()?,
            };
            union.get_or_insert_with(ClassUnicode::empty).union(&set);
        }
    }

    fn class_range(&mut self) -> Result<ClassUnicode, String> {
        let first = match self.class_item()? {
            Item::Char(first) => first,
            Item::Set(set) => return Ok(set),
        };
        if self.peek() != Some('-') || self.rest[1..].starts_with(['[', ']']) {
            return Ok(sets::range(first, first, self.flags));
        }
        self.next_char();
        match self.class_item()? {
            Item::Char(last) if first <= last => Ok(sets::range(first, last, self.flags)),
            _ => Err(format!("the range that starts with {first} is invalid")),
        }
    }

    fn class_item(&mut self) -> Result<Item, String> {
        self.peek();
        match self.next_char().ok_or("unclosed character class")? {
            '\\' => {
                let letter = self.next_char();
                self.escaped_item(letter)
            }
            c => Ok(Item::Char(c)),
        }
    }
}
