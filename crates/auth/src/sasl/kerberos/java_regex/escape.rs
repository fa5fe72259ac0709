//! Character escapes in Java regular expressions.

use alloc::format;
use alloc::string::String;

use super::unsupported;

/// Expands each `\Q…\E` quotation in a regex by escaping the quoted characters individually. Java does the
/// same before parsing a pattern.
pub(super) fn remove_quoting(pattern: &str) -> String {
    let mut result = String::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            result.push(c);
        } else if let Some(rest) = chars.as_str().strip_prefix('Q') {
            let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            result.extend(quoted.chars().map(|c| format!(r"\x{{{:x}}}", u32::from(c))));
            chars = rest.chars();
        } else {
            result.push(c);
            result.extend(chars.next());
        }
    }
    result
}

/// Decodes the escape that starts with `\` and `letter`, consuming its remaining digits from `rest`.
pub(super) fn character(letter: char, rest: &mut &str) -> Result<char, String> {
    let code = match letter {
        'a' => Some(0x07),
        'e' => Some(0x1b),
        'f' => Some(0x0c),
        'n' => Some(0x0a),
        'r' => Some(0x0d),
        't' => Some(0x09),
        '0' => number(rest, 8, 1, if rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 }),
        'c' => {
            let mut chars = rest.chars();
            let code = chars.next().map(|c| u32::from(c) ^ 0x40);
            *rest = chars.as_str();
            code
        }
        'x' if eat(rest, "{") => number(rest, 16, 1, usize::MAX).filter(|_| eat(rest, "}")),
        'x' => number(rest, 16, 2, 2),
        'u' => match number(rest, 16, 4, 4) {
            Some(high @ 0xd800..0xdc00) if eat(rest, r"\u") => number(rest, 16, 4, 4)
                .filter(|low| (0xdc00..0xe000).contains(low))
                .map(|low| 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)),
            code => code,
        },
        'G' | 'N' | 'X' => return Err(unsupported(&format!(r"\{letter}"))),
        _ if letter.is_ascii_alphanumeric() => None,
        _ => Some(letter.into()),
    };
    code.and_then(char::from_u32).ok_or_else(|| format!(r"the escape that starts with \{letter} is invalid"))
}

/// Consumes `prefix` if `rest` starts with it.
pub(super) fn eat(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|behind| *rest = behind).is_some()
}

/// Consumes between `min` and `max` digits from `rest`, and returns their numeric value.
pub(super) fn number(rest: &mut &str, radix: u32, min: usize, max: usize) -> Option<u32> {
    let len = rest.chars().take(max).take_while(|c| c.is_digit(radix)).count();
    let (digits, behind) = rest.split_at(len);
    *rest = behind;
    u32::from_str_radix(digits, radix).ok().filter(|_| len >= min)
}
