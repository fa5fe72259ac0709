//! The replacement in `s/from/to/`, interpreted as by Java's `Matcher.replaceFirst` and `Matcher.replaceAll`.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::java_regex::JavaRegex;

#[derive(Clone, Debug)]
pub(super) struct Replacement(Vec<ReplacementPart>);

#[derive(Clone, Debug)]
enum ReplacementPart {
    Literal(char),
    Group(usize),
    /// A reference to a capturing group that does not exist in the regex. As in Java, this is an error only
    /// when the regex matches and the replacement is applied.
    Missing(String),
}

impl Replacement {
    /// Parses the replacement text of `s/from/to/`. An error is a sentence fragment, such as "ends with a
    /// backslash", which the caller appends to the text of the invalid rule.
    pub(super) fn parse(text: &str, pattern: &JavaRegex) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut chars = text.chars().peekable();
        while let Some(c) = chars.next() {
            pieces.push(match c {
                '\\' => ReplacementPart::Literal(chars.next().ok_or("ends with a backslash")?),
                '$' if chars.next_if_eq(&'{').is_some() => {
                    let name: String = core::iter::from_fn(|| chars.next_if(|c| *c != '}')).collect();
                    chars.next().ok_or("has a ${ without a }")?;
                    pattern.group_named(&name).map_or(ReplacementPart::Missing(name), ReplacementPart::Group)
                }
                '$' => {
                    let digit = |c: &char| c.to_digit(10).map(|digit| digit as usize);
                    let mut number =
                        chars.next().as_ref().and_then(digit).ok_or("has a $ without a number")?;
                    // As in Java, the next digit extends the group number only if a group with that larger
                    // number exists.
                    while let Some(longer) = chars.peek().and_then(digit).map(|digit| number * 10 + digit)
                        && longer <= pattern.group_count()
                    {
                        number = longer;
                        chars.next();
                    }
                    if number <= pattern.group_count() {
                        ReplacementPart::Group(number)
                    } else {
                        ReplacementPart::Missing(format!("{number}"))
                    }
                }
                c => ReplacementPart::Literal(c),
            });
        }
        Ok(Self(pieces))
    }

    /// Replaces the first match of `pattern` in `text`, or every match if `all` is set. An error is a
    /// sentence fragment, which the caller prefixes with "a rule of security.auth_to_local".
    pub(super) fn apply(&self, pattern: &JavaRegex, text: &str, all: bool) -> Result<String, String> {
        let mut result = String::new();
        let (mut copied, mut from) = (0, 0);
        while let Some(groups) = pattern.captures_at(text, from)? {
            let Some(found) = groups.get(0) else { break };
            result.push_str(text.get(copied..found.start()).ok_or("has overlapping matches")?);
            for piece in &self.0 {
                match piece {
                    ReplacementPart::Literal(c) => result.push(*c),
                    ReplacementPart::Group(number) => {
                        result.push_str(groups.get(*number).map_or("", |group| group.as_str()))
                    }
                    ReplacementPart::Missing(group) => {
                        return Err(format!(
                            "uses the group {group}, but its pattern has no such capture group"
                        ));
                    }
                }
            }
            copied = found.end();
            // Unlike Rust's iterators, Java allows an empty match directly after a non-empty one.
            from = match text[copied..].chars().next() {
                _ if !all => break,
                _ if !found.range().is_empty() => copied,
                Some(next) => copied + next.len_utf8(),
                None => break,
            };
        }
        result.push_str(&text[copied..]);
        Ok(result)
    }
}
