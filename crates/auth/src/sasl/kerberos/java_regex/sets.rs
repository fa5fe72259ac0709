//! Character sets as Java defines them.

use alloc::format;
use alloc::string::String;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::unsupported;

/// Java's inline regex flags, such as `(?i)`. Their effects are built into the translated pattern, so no
/// flags are passed to `fancy-regex`.
#[derive(Clone, Copy, Default)]
pub(super) struct Flags {
    pub(super) ignore_case: bool,
    pub(super) unicode_case: bool,
    pub(super) unicode_classes: bool,
    pub(super) multiline: bool,
    pub(super) dot_all: bool,
    pub(super) unix_lines: bool,
    pub(super) comments: bool,
}

/// The POSIX character classes. Each entry holds the class name, its default ASCII definition, and its
/// Unicode definition, used with Java's `(?U)` flag.
const POSIX: [(&str, &str, &str); 13] = [
    ("Lower", "a-z", r"\p{Lowercase}"),
    ("Upper", "A-Z", r"\p{Uppercase}"),
    ("ASCII", "[:ascii:]", "[:ascii:]"),
    ("Alpha", "[:alpha:]", r"\p{Alphabetic}"),
    ("Digit", "0-9", r"\d"),
    ("Alnum", "[:alnum:]", r"\p{Alphabetic}\d"),
    ("Punct", "[:punct:]", r"\pP"),
    ("Graph", "[:graph:]", r"^\s\p{Cc}\p{Cn}"),
    ("Print", "[:print:]", r"^\p{Zl}\p{Zp}\p{Cc}\p{Cn}"),
    ("Blank", "[:blank:]", r"\t\p{Zs}"),
    ("Cntrl", "[:cntrl:]", r"\p{Cc}"),
    ("XDigit", "[:xdigit:]", r"\d\p{Hex_Digit}"),
    ("Space", "[:space:]", r"\s"),
];

/// Returns the characters from `first` to `last`, including their case variants if `flags` ignores case.
pub(super) fn range(first: char, last: char, flags: Flags) -> ClassUnicode {
    let mut set = ClassUnicode::new([ClassUnicodeRange::new(first, last)]);
    if flags.ignore_case && flags.unicode_case {
        // Java compares the upper and lower case of a character, which is not quite Unicode's case folding.
        let matches = |c: &char| {
            let (upper, lower) = cases(*c);
            if first == last {
                lower == cases(first).1
            } else {
                [upper, lower].iter().any(|c| (first..=last).contains(c))
            }
        };
        let mut candidates = set.clone();
        candidates.union(&ClassUnicode::new([ClassUnicodeRange::new('İ', 'ı')]));
        if matches!(first, 'İ' | 'ı') {
            candidates.push(ClassUnicodeRange::new('i', 'i'));
        }
        candidates.case_fold_simple();
        candidates.difference(&set);
        let others = candidates.iter().flat_map(|range| range.start()..=range.end()).filter(matches);
        set.union(&ClassUnicode::new(others.map(|c| ClassUnicodeRange::new(c, c))));
    } else if flags.ignore_case {
        let letters = ('A'..='Z').chain('a'..='z').filter(|letter| (first..=last).contains(letter));
        for letter in letters.flat_map(|letter| [letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]) {
            set.push(ClassUnicodeRange::new(letter, letter));
        }
    }
    set
}

/// Returns the two forms of `c` used for case-insensitive matching: `upper(c)` and `lower(upper(c))`. As in
/// Java, each conversion yields exactly one character.
fn cases(c: char) -> (char, char) {
    let mut upper = c.to_uppercase();
    let upper = if upper.len() == 1 { upper.next().unwrap_or(c) } else { c };
    (upper, upper.to_lowercase().next().unwrap_or(upper))
}

/// Returns the character set for the regex escape `\d`, `\h`, `\s`, `\v` or `\w`. An upper-case letter, as in
/// `\D`, gives the complement.
pub(super) fn predefined(letter: char, flags: Flags) -> Option<ClassUnicode> {
    let mut set = parse(match (letter.to_ascii_lowercase(), flags.unicode_classes) {
        ('d', false) => "0-9",
        ('d', true) => r"\d",
        ('s', false) => "[:space:]",
        ('s', true) => r"\s",
        ('w', false) => "[:word:]",
        ('w', true) => r"\w",
        ('h', _) => r"\t\p{Zs}\x{180e}",
        ('v', _) => r"\n-\r\x{85}\x{2028}\x{2029}",
        _ => return None,
    })?;
    if letter.is_ascii_uppercase() {
        set.negate();
    }
    Some(set)
}

/// Returns the set for `\p{name}`.
pub(super) fn property(name: &str, flags: Flags) -> Result<ClassUnicode, String> {
    let unicode_name = name.trim_prefix("Is");
    let is_unicode = flags.unicode_classes || unicode_name != name;
    let posix = POSIX.iter().find(|(posix, ..)| posix.eq_ignore_ascii_case(unicode_name));
    let items = match (posix, name) {
        (Some((.., unicode)), _) if is_unicode => (*unicode).into(),
        (Some((_, ascii, _)), _) => (*ascii).into(),
        (_, "javaLowerCase") => r"\p{Lowercase}".into(),
        (_, "javaUpperCase") => r"\p{Uppercase}".into(),
        (_, "javaDigit") => r"\d".into(),
        (_, "javaLetter") => r"\pL".into(),
        (_, "javaLetterOrDigit" | "LD") => r"\pL\d".into(),
        _ if name.chars().all(|c| c.is_ascii_alphanumeric() || "_=".contains(c)) => {
            format!(r"\p{{{unicode_name}}}")
        }
        _ => return Err(format!("{name} is not the name of a character property")),
    };
    let set = parse(&items).ok_or_else(|| unsupported(&format!("the character property {name}")))?;
    if flags.ignore_case {
        // When case is ignored, Java makes a property such as `\p{Lower}` match letters of every case.
        for variants in [
            &["a-z", "A-Z"][..],
            &[r"\p{Ll}", r"\p{Lu}", r"\p{Lt}"],
            &[r"\p{Lowercase}", r"\p{Uppercase}", r"\p{Lt}"],
        ] {
            if variants.iter().any(|case| parse(case).as_ref() == Some(&set)) {
                return Ok(parse(&variants.concat()).unwrap_or(set));
            }
        }
    }
    Ok(set)
}

/// Parses the text between the brackets of a character class, such as `a-z`, in the syntax of the `regex`
/// crate.
fn parse(items: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(&format!("[{items}]")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(set)) => Some(set),
        HirKind::Literal(literal) => {
            let c = str::from_utf8(&literal.0).ok()?.chars().next()?;
            Some(ClassUnicode::new([ClassUnicodeRange::new(c, c)]))
        }
        _ => None,
    }
}

/// Formats a character set as a bracketed character class in the syntax of `fancy-regex`.
pub(super) fn write(set: &ClassUnicode) -> String {
    let range = |range: &ClassUnicodeRange| {
        format!(r"\x{{{:x}}}-\x{{{:x}}}", u32::from(range.start()), u32::from(range.end()))
    };
    match set.ranges() {
        [] => r"[^\x{0}-\x{10ffff}]".into(),
        ranges => format!("[{}]", ranges.iter().map(range).collect::<String>()),
    }
}
