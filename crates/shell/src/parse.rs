//! Parses a command's words into options and arguments, following zkCli's parser (commons-cli's
//! `DefaultParser`). Options may appear anywhere, short flags can be combined, values can be attached or
//! follow `=`, and `--` ends the options.

use zabra_cli::suggest::closest_match;

use super::fault::Fault;
use super::options::is_known;

/// An option of a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Opt {
    /// The option's name without dashes: a single letter or a word.
    pub(crate) name: &'static str,
    /// The placeholder for the option's value, if it takes one.
    pub(crate) value: Option<&'static str>,
    /// The description. It matches zkCli's text wherever zkCli prints one.
    pub(crate) help: &'static str,
    /// Whether the option is written with two dashes.
    pub(crate) long: bool,
}

impl Opt {
    /// Creates a flag of the form `-x`.
    pub(crate) const fn flag(name: &'static str, help: &'static str) -> Self {
        Self { name, value: None, help, long: false }
    }

    /// Creates an option of the form `-x VALUE`.
    pub(crate) const fn valued(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self { name, value: Some(value), help, long: false }
    }

    /// Creates a flag of the form `--name`.
    pub(crate) const fn long(name: &'static str, help: &'static str) -> Self {
        Self { name, value: None, help, long: true }
    }

    /// Creates an option of the form `--name VALUE`.
    pub(crate) const fn long_valued(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self { name, value: Some(value), help, long: true }
    }

    /// Returns the option's name with its dashes.
    pub(crate) fn typed(&self) -> String {
        format!("{}{}", if self.long { "--" } else { "-" }, self.name)
    }
}

/// The `--json` option, which every command accepts.
pub(crate) const JSON: Opt = Opt::long("json", "Output as JSON");
/// The `--dry-run` option, which every destructive command accepts.
pub(crate) const DRY_RUN: Opt = Opt::long("dry-run", "Show what would be done without doing it");

/// The options that a command accepts, and their constraints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grammar {
    /// The command's own options.
    pub(crate) options: &'static [Opt],
    /// Whether the options are mutually exclusive.
    pub(crate) exclusive: bool,
    /// Whether one of the options is required.
    pub(crate) required: bool,
    /// Whether the command modifies data and accepts `--dry-run`.
    pub(crate) destructive: bool,
    /// Whether, in zkCli mode, every word is treated as a positional argument, even one that starts with a
    /// dash.
    pub(crate) anything: bool,
}

impl Grammar {
    /// A grammar without options.
    pub(crate) const NONE: Self =
        Self { options: &[], exclusive: false, required: false, destructive: false, anything: false };
    /// A grammar without options. In zkCli mode, words that start with a dash are treated as positional
    /// arguments.
    pub(crate) const ANYTHING: Self = Self { anything: true, ..Self::NONE };
}

/// A command's parsed options and arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Parsed {
    options: Vec<(&'static str, Option<String>)>,
    /// The position in the command line of each entry in `options`, counted in words. If an option's value is
    /// a separate word, the value's position is stored.
    positions: Vec<usize>,
    /// The command name and the positional arguments, each with its index among the words of the command
    /// line.
    pub(crate) words: Vec<(usize, String)>,
    /// Whether the deprecated trailing `watch` argument, as in `get /a watch`, was converted to `-w`.
    pub(crate) legacy: bool,
}

impl Parsed {
    /// Returns whether an option was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.options.iter().any(|(there, _)| *there == name)
    }

    /// Returns the first value given for an option.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(there, _)| *there == name).and_then(|(_, value)| value.as_deref())
    }

    /// Returns the position, among the words of the command line, of the first value given for the option
    /// `name`.
    pub(crate) fn value_position(&self, name: &str) -> Option<usize> {
        let first = self.options.iter().position(|(there, _)| *there == name)?;
        self.positions.get(first).copied()
    }

    /// Returns the position, among the words of the command line, of the positional argument number `index`.
    pub(crate) fn argument_position(&self, index: usize) -> Option<usize> {
        self.words.get(index).map(|(at, _)| *at)
    }

    /// Returns a positional argument. Index 0 is the command name.
    pub(crate) fn word(&self, index: usize) -> Option<&str> {
        self.words.get(index).map(|(_, word)| word.as_str())
    }
}

/// Parses a command's words, the first of which is its name.
pub(crate) fn parse(grammar: &Grammar, words: &[String]) -> Result<Parsed, Fault> {
    let mut parser = Parser { grammar, parsed: Parsed::default(), waiting: None, selected: None };
    let mut options_ended = false;
    for (at, word) in words.iter().enumerate() {
        if options_ended || (grammar.anything && word != "--json") {
            parser.parsed.words.push((at, word.clone()));
        } else if word == "--" {
            options_ended = true;
        } else if parser.waiting.is_some() && parser.may_be_value(word) {
            parser.set_value(strip_quotes(word));
            parser.parsed.positions.last_mut().into_iter().for_each(|place| *place = at);
        } else if let Some(name) = word.strip_prefix("--") {
            parser.long(at, name, word)?;
        } else if word.len() > 1 && word.starts_with('-') {
            parser.short(at, &word[1..], word)?;
        } else {
            parser.parsed.words.push((at, word.clone()));
        }
    }
    parser.no_value_missing(words.len())?;
    if grammar.required && parser.selected.is_none() {
        let all: Vec<_> =
            grammar.options.iter().map(|option| format!("-{} {}", option.name, option.help)).collect();
        let text = format!("Missing required option: [{}]", all.join(", "));
        return Err(exception("MissingOptionException", &text).at(words.len()));
    }
    Ok(parser.parsed)
}

struct Parser<'a> {
    grammar: &'a Grammar,
    parsed: Parsed,
    /// The option whose value the parser expects as the next word, if any.
    waiting: Option<&'static Opt>,
    /// The option selected from a mutually exclusive group.
    selected: Option<&'static str>,
}

impl Parser<'_> {
    fn find(&self, name: &str, long: bool) -> Option<&'static Opt> {
        let own = self.grammar.options.iter().find(|option| option.name == name && option.long == long);
        own.or(match (name, long) {
            ("json", true) => Some(&JSON),
            ("dry-run", true) if self.grammar.destructive => Some(&DRY_RUN),
            _ => None,
        })
    }

    /// Returns whether `word` can be used as an option's value. It can if it is a negative number or is not
    /// itself one of this command's options.
    fn may_be_value(&self, word: &str) -> bool {
        let Some(name) = word.strip_prefix('-').filter(|name| !name.is_empty()) else {
            return true;
        };
        if let Some(name) = name.strip_prefix('-') {
            return self.find(name.split('=').next().unwrap_or(name), true).is_none();
        }
        let name = name.split('=').next().unwrap_or(name);
        let first = name.chars().next().map_or_default(String::from);
        let option = self.find(name, false).is_some() || self.find(&first, false).is_some();
        !option || word.parse::<f64>().is_ok()
    }

    fn short(&mut self, at: usize, name: &str, word: &str) -> Result<(), Fault> {
        if let Some(option) = self.find(name, false) {
            return self.accept_option(at, option);
        }
        if let Some((name, value)) = name.split_once('=') {
            let option =
                self.find(name, false).filter(|option| name.chars().count() == 1 && option.value.is_some());
            let Some(option) = option else {
                return Err(self.unknown(at, word));
            };
            self.accept_option(at, option)?;
            self.set_value(value);
            return Ok(());
        }
        for (index, letter) in name.char_indices() {
            let Some(option) = self.find(letter.encode_utf8(&mut [0; 4]), false) else {
                return Err(self.unknown(at, word));
            };
            self.accept_option(at, option)?;
            let rest = &name[index + letter.len_utf8()..];
            if self.waiting.is_some() && !rest.is_empty() {
                self.set_value(rest);
                break;
            }
        }
        Ok(())
    }

    fn long(&mut self, at: usize, name: &str, word: &str) -> Result<(), Fault> {
        let (name, value) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (name, None),
        };
        match (self.find(name, true), value) {
            (Some(option), None) => self.accept_option(at, option),
            (Some(option), Some(value)) if option.value.is_some() => {
                self.accept_option(at, option)?;
                self.set_value(value);
                Ok(())
            }
            _ => Err(self.unknown(at, word)),
        }
    }

    fn accept_option(&mut self, at: usize, option: &'static Opt) -> Result<(), Fault> {
        self.no_value_missing(at)?;
        if self.grammar.exclusive
            && !option.long
            && let Some(already) = self.selected.filter(|already| *already != option.name)
        {
            let text = format!(
                "The option '{}' was specified but an option from this group has already been selected: '{already}'",
                option.name
            );
            return Err(exception("AlreadySelectedException", &text).at(at));
        }
        if !option.long {
            self.selected = Some(option.name);
        }
        self.parsed.options.push((option.name, None));
        self.parsed.positions.push(at);
        self.waiting = option.value.is_some().then_some(option);
        Ok(())
    }

    fn set_value(&mut self, value: &str) {
        self.waiting = None;
        if let Some((_, slot)) = self.parsed.options.last_mut() {
            *slot = Some(value.to_owned());
        }
    }

    fn no_value_missing(&self, at: usize) -> Result<(), Fault> {
        let Some(option) = self.waiting else { return Ok(()) };
        let text = format!("Missing argument for option: {}", option.name);
        let hint = format!("{} takes a value: {}", option.typed(), option.value.unwrap_or_default());
        Err(exception("MissingArgumentException", &text).at(at.saturating_sub(1)).hint(hint))
    }

    fn unknown(&self, at: usize, word: &str) -> Fault {
        let fault = exception("UnrecognizedOptionException", &format!("Unrecognized option: {word}")).at(at);
        let dry_run = self.grammar.destructive.then_some(&DRY_RUN);
        let known: Vec<_> =
            self.grammar.options.iter().chain(dry_run).chain([&JSON]).map(Opt::typed).collect();
        let typed = word.split('=').next().unwrap_or(word);
        let nearest = closest_match(typed, &known.iter().map(String::as_str).collect::<Vec<_>>());
        let nearest = match nearest {
            Some(nearest) => format!("did you mean {nearest}? "),
            None if is_known(word) => format!("{typed} must come before the command; "),
            None => String::new(),
        };
        fault.hint(format!("{nearest}valid options are {}", known.join(" ")))
    }
}

/// Builds a parser error prefixed with its Java exception class, as zkCli prints it.
fn exception(class: &str, text: &str) -> Fault {
    Fault::new(format!("org.apache.commons.cli.{class}: {text}"))
}

/// Strips the surrounding double quotes from an option value, unless it contains further double quotes.
/// Mirrors commons-cli's `Util.stripLeadingAndTrailingQuotes`.
fn strip_quotes(value: &str) -> &str {
    value.strip_circumfix('"', '"').filter(|inner| !inner.contains('"')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::super::fault::FaultLocation;
    use super::*;

    const GET: Grammar = Grammar {
        options: &[Opt::flag("s", "stat"), Opt::flag("w", "watch"), Opt::valued("v", "version", "version")],
        ..Grammar::NONE
    };
    const QUOTA: Grammar = Grammar {
        options: &[Opt::valued("n", "N", "num soft quota"), Opt::valued("b", "N", "bytes soft quota")],
        exclusive: true,
        required: true,
        destructive: true,
        ..Grammar::NONE
    };

    fn parsed(grammar: &Grammar, line: &str) -> Result<(String, String), String> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let parsed = parse(grammar, &words).map_err(|fault| fault.text)?;
        let options: Vec<_> = parsed
            .options
            .iter()
            .map(|(name, value)| {
                value.as_ref().map_or_else(|| (*name).to_owned(), |value| format!("{name}={value}"))
            })
            .collect();
        let words: Vec<_> = parsed.words.into_iter().map(|(_, word)| word).collect();
        Ok((options.join(" "), words.join(" ")))
    }

    #[test]
    fn command_options_are_accepted_in_any_position() {
        for (line, options, words) in [
            ("get /a", "", "get /a"),
            ("get -s /a", "s", "get /a"),
            ("get /a -s", "s", "get /a"),
            ("get -sw /a", "s w", "get /a"),
            ("get -swv3 /a", "s w v=3", "get /a"),
            ("get -v 3 /a", "v=3", "get /a"),
            ("get -v=3 /a", "v=3", "get /a"),
            ("get -v -1 /a", "v=-1", "get /a"),
            ("get -v -x /a", "v=-x", "get /a"),
            ("get -v \"7\" /a", "v=7", "get /a"),
            ("get -- -s", "", "get -s"),
            ("get - /a", "", "get - /a"),
            ("get /a --json", "json", "get /a"),
        ] {
            assert_eq!(parsed(&GET, line), Ok((options.to_owned(), words.to_owned())), "{line}");
        }
        assert_eq!(parsed(&QUOTA, "q -n 5 /a --dry-run"), Ok(("n=5 dry-run".to_owned(), "q /a".to_owned())));
    }

    #[test]
    fn error_messages_for_invalid_options_match_apache_commons_cli() {
        for (grammar, line, text) in [
            (&GET, "get -z /a", "UnrecognizedOptionException: Unrecognized option: -z"),
            (&GET, "get -zs /a", "UnrecognizedOptionException: Unrecognized option: -zs"),
            (&GET, "get -sz /a", "UnrecognizedOptionException: Unrecognized option: -sz"),
            (&GET, "get --s /a", "UnrecognizedOptionException: Unrecognized option: --s"),
            (&GET, "get -s=1 /a", "UnrecognizedOptionException: Unrecognized option: -s=1"),
            (&GET, "get --dry-run /a", "UnrecognizedOptionException: Unrecognized option: --dry-run"),
            (&GET, "get /a -v", "MissingArgumentException: Missing argument for option: v"),
            (&GET, "get -v -s /a", "MissingArgumentException: Missing argument for option: v"),
            (
                &QUOTA,
                "q /a",
                "MissingOptionException: Missing required option: [-n num soft quota, -b bytes soft quota]",
            ),
            (
                &QUOTA,
                "q -n 1 -b 2 /a",
                "AlreadySelectedException: The option 'b' was specified but an option from this group has already been \
                 selected: 'n'",
            ),
        ] {
            assert_eq!(parsed(grammar, line), Err(format!("org.apache.commons.cli.{text}")), "{line}");
        }
    }

    #[test]
    fn command_parse_errors_point_to_the_offending_word() {
        let words: Vec<_> = ["get", "/a", "-q"].map(str::to_owned).into();
        assert_eq!(parse(&GET, &words).unwrap_err().place, FaultLocation::At(2));
        let words: Vec<_> = ["get", "-v", "-s", "/a"].map(str::to_owned).into();
        assert_eq!(parse(&GET, &words).unwrap_err().place, FaultLocation::At(1));
    }
}
