//! A parser for JAAS configuration files (`-Djava.security.auth.login.config`), which define a server's
//! users:
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_bob="secret";
//! };
//! ```

mod location;
mod tokens;

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

pub use location::locate;
use tokens::{Syntax, Token, Tokens};

/// A login module entry in a JAAS section.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The Java class name.
    pub class: String,
    /// The module's options, by name.
    pub options: BTreeMap<String, String>,
    /// The names of the options whose unquoted value was truncated at a `/`. Java treats an unquoted `/` as
    /// the start of a comment, which is usually not intended.
    pub truncated: Vec<String>,
}

impl fmt::Debug for LoginModule {
    /// Keeps passwords out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.options.keys().collect();
        f.debug_struct("LoginModule")
            .field("class", &self.class)
            .field("options", &names)
            .finish_non_exhaustive()
    }
}

impl LoginModule {
    /// Returns whether this is the Kerberos login module.
    pub fn is_kerberos(&self) -> bool {
        self.class.ends_with("Krb5LoginModule")
    }

    /// Returns the value of an option, or `None` if it is missing or empty.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns the `keyTab` option in the form that MIT Kerberos expects.
    pub fn keytab(&self) -> Option<String> {
        self.option("keyTab").map(location::keytab_name)
    }

    /// Returns the `ticketCache` option in the form that MIT Kerberos expects.
    pub fn ticket_cache(&self) -> Option<String> {
        self.option("ticketCache").map(location::cache_name)
    }

    /// Returns whether an option is set to `true`, ignoring case.
    pub fn is_on(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// An error in a JAAS file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: expected {expected}")]
pub struct JaasError {
    /// The 1-based line number.
    pub line: usize,
    /// A description of what the parser expected.
    pub expected: &'static str,
}

/// Returns the login modules of the section `name`, or `None` if the file has no such section. As in Java,
/// `${name}` in a value expands to a system property, which `property` looks up.
///
/// A file that Java accepts has the same meaning here. Any other file is parsed again with a more lenient syntax.
///
/// # Errors
/// Fails if any section has a syntax error, or if the requested section refers to an unset property.
pub fn find_section(
    file: &str,
    name: &str,
    property: impl Fn(&str) -> Option<String>,
) -> Result<Option<Vec<LoginModule>>, JaasError> {
    let parse = |syntax| Parser { tokens: Tokens::new(file, syntax), property: &property }.file(name);
    parse(Syntax::Java).or_else(|_| parse(Syntax::Lenient))?.transpose()
}

/// Expands `${name}` references like Java's `PropertyExpander`. Returns `None` if a property is unset or if a
/// non-empty value expands to an empty string.
fn expand(value: &str, property: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (mut text, mut rest) = (String::new(), value);
    while let Some(at) = rest.find("${") {
        text.push_str(&rest[..at]);
        rest = &rest[at..];
        // `${{…}}` is not expanded.
        let is_kept = rest.starts_with("${{");
        let close = if is_kept { "}}" } else { "}" };
        let Some(end) = rest.find(close) else { break };
        let (whole, after) = rest.split_at(end + close.len());
        match &rest[2..end] {
            _ if is_kept => text.push_str(whole),
            "/" | "file.separator" => text.push('/'),
            name => text.push_str(&property(name)?),
        }
        rest = after;
    }
    text.push_str(rest);
    (!text.is_empty() || value.is_empty()).then_some(text)
}

/// The result of parsing one JAAS section: the login modules, or an error if the section refers to an unset
/// system property. That error is reported only if the caller asks for this section.
type Section = Result<Vec<LoginModule>, JaasError>;

struct Parser<'a> {
    tokens: Tokens<'a>,
    property: &'a dyn Fn(&str) -> Option<String>,
}

impl Parser<'_> {
    /// Parses the whole file and returns the first section with this name.
    fn file(mut self, wanted: &str) -> Result<Option<Section>, JaasError> {
        let mut found = None;
        while let Some(token) = self.tokens.next()? {
            let name = match token {
                Token::SingleQuoted(name) => Some(name),
                // Java accepts any token as a section name.
                Token::Number | Token::Symbol(_) if self.tokens.syntax == Syntax::Java => None,
                token => Some(self.name(Some(token), "the name of a section")?),
            };
            let section = self.section()?;
            if name.as_deref() == Some(wanted) {
                found.get_or_insert(section);
            }
        }
        Ok(found)
    }

    /// Parses the body of a JAAS section, a list of login modules in braces:
    /// `{ class flag name=value …; … };`.
    fn section(&mut self) -> Result<Section, JaasError> {
        self.symbol('{', "{ after the section name")?;
        let (mut modules, mut unset) = (Vec::new(), None);
        loop {
            match self.tokens.next()? {
                Some(Token::Symbol('}')) => break,
                token => {
                    let class = self.name(token, "the class of a login module, or }")?;
                    modules.push(self.module(class, &mut unset)?);
                }
            }
        }
        self.symbol(';', "; after the closing } of a section")?;
        Ok(unset.map_or(Ok(modules), Err))
    }

    /// Parses a JAAS login module's control flag (such as `required`) and options. The first reference to an
    /// undefined system property is recorded as an error in `unset`.
    fn module(&mut self, class: String, unset: &mut Option<JaasError>) -> Result<LoginModule, JaasError> {
        const FLAGS: [&str; 4] = ["REQUIRED", "REQUISITE", "SUFFICIENT", "OPTIONAL"];
        const FLAG: &str = "required, requisite, sufficient or optional after the class name";
        let token = self.tokens.next()?;
        if !FLAGS.contains(&&*self.name(token, FLAG)?.to_uppercase()) {
            return Err(self.tokens.expected(FLAG));
        }
        let mut module = LoginModule { class, options: BTreeMap::new(), truncated: Vec::new() };
        loop {
            let name = match self.tokens.next()? {
                Some(Token::Symbol(';')) => return Ok(module),
                token => self.name(token, "an option, or ; after the last option")?,
            };
            self.symbol('=', "= after the option name")?;
            let value = match self.tokens.next()? {
                Some(Token::Word(value)) => {
                    if self.tokens.at_slash() {
                        module.truncated.push(name.clone());
                    }
                    value.to_owned()
                }
                Some(Token::Quoted(value)) => value,
                _ => return Err(self.tokens.expected("the value of an option")),
            };
            if let Some(value) = expand(&value, self.property) {
                module.options.insert(name, value);
            } else {
                let expected = "every ${NAME} in an option's value to be defined with -DNAME=VALUE";
                unset.get_or_insert(self.tokens.expected(expected));
            }
        }
    }

    fn name(&self, token: Option<Token<'_>>, expected: &'static str) -> Result<String, JaasError> {
        match token {
            // Text copied from a web page is often indented with no-break spaces, which Java makes part of the name.
            Some(Token::Word(name)) => Ok(name.trim().to_owned()),
            Some(Token::Quoted(name)) => Ok(name),
            _ => Err(self.tokens.expected(expected)),
        }
    }

    fn symbol(&mut self, symbol: char, expected: &'static str) -> Result<(), JaasError> {
        match self.tokens.next()? {
            Some(Token::Symbol(found)) if found == symbol => Ok(()),
            _ => Err(self.tokens.expected(expected)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use proptest::prelude::*;

    fn find_section(file: &str, name: &str) -> Result<Option<Vec<LoginModule>>, JaasError> {
        super::find_section(file, name, |name| match name {
            "zk.pw" => Some("secret".to_owned()),
            "empty" => Some(String::new()),
            _ => None,
        })
    }

    const FILE: &str = r#"
// Users of clients.
Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_super="admin;}\"x" /* may do
    everything */ user_bob=secret;
    other.Module OPTIONAL;
};
QuorumServer { a.B required user_test="t"; };
Server { c.D required; };
"#;

    fn password(options: &str) -> String {
        let file = format!("Server {{ a.B required{options}; }};\x1a");
        find_section(&file, "Server").unwrap().unwrap()[0].options["user_ann"].clone()
    }

    #[test]
    fn comment_terminates_an_unquoted_word_in_a_jaas_file() {
        for options in [
            "/* users */user_ann=pw",
            " user_ann=pw// note\n",
            " user_ann=pw//note\r",
            " user_ann=pw/*note*/",
            " user_ann=pw/note\n",
            " user_ann=\"pw\r\n",
            " user_ann=pw/*note*/ user_bob=123",
        ] {
            assert_eq!(password(options), "pw", "{options:?}");
        }
    }

    #[test]
    fn value_truncated_by_a_slash_is_reported() {
        let modules =
            find_section("S { a.B required a=b/c\n d=e// f\n g=\"h\"/i\n; };", "S").unwrap().unwrap();
        assert_eq!(modules[0].truncated, ["a", "d"]);
        // An unquoted number (`n=1`) is invalid in Java, so the second iteration tests the lenient syntax.
        for rest in ["", "n=1"] {
            let file = format!("S {{ a.B required a=b//c\n d=e/*f*/ g=h // i\n {rest}; }};");
            assert_eq!(find_section(&file, "S").unwrap().unwrap()[0].truncated, ["a", "d"]);
        }
    }

    #[test]
    fn unquoted_numbers_paths_and_principals_are_accepted_as_values() {
        for value in ["123", "/etc/zk.keytab", "zk/host@REALM", "a!b"] {
            assert_eq!(password(&format!(" user_ann={value}")), value);
        }
        assert_eq!(password(" user_ann='a b'"), "a b");
        assert_eq!(password("\n\u{a0}\u{a0}user_ann=pw"), "pw");
    }

    proptest! {
        #[test]
        fn jaas_parse_errors_have_a_valid_line_number_for_arbitrary_input(
            text in "(S \\{ a required )?([a1.é{};=/*\"'\\\\$ \r\n-]|\\};){0,20}",
        ) {
            if let Err(error) = find_section(&text, "S") {
                prop_assert!((1..=1 + text.matches(['\r', '\n']).count()).contains(&error.line));
            }
        }

        #[test]
        fn quoted_option_value_is_parsed_unchanged(value in "[^$\r\n]{0,12}") {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
            prop_assert_eq!(password(&format!(" user_ann=\"{escaped}\"")), value);
        }
    }

    #[test]
    fn section_lookup_returns_first_section_with_matching_name() {
        let modules = find_section(FILE, "Server").unwrap().expect("a section");
        assert_eq!(modules.len(), 2);
        assert_eq!(modules[0].class, "org.apache.zookeeper.server.auth.DigestLoginModule");
        let options: Vec<_> = modules[0].options.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(options, [("user_bob", "secret"), ("user_super", "admin;}\"x")]);
        assert_eq!(find_section(FILE, "QuorumServer").unwrap().map(|modules| modules.len()), Some(1));
        assert_eq!(find_section(FILE, "Client"), Ok(None));
        assert!(!format!("{modules:?}").contains("secret"));
    }

    #[test]
    fn jaas_syntax_error_includes_the_line_number_and_the_expected_token() {
        for (file, line, expected) in [
            ("\n{", 2, "the name of a section"),
            ("Server", 1, "{ after the section name"),
            (
                "Server {\n a.B\n user_a=\"b\";\n};",
                3,
                "required, requisite, sufficient or optional after the class name",
            ),
            ("Server { a.B required\nuser_a \"b\"; };", 2, "= after the option name"),
            ("Server { a.B required user_a=;", 1, "the value of an option"),
            ("Server { a.B required user_a=\"b\n\"; };", 1, "a closing quote on the same line"),
            ("Server { a.B required\n}", 2, "an option, or ; after the last option"),
            ("Server { a.B required;", 1, "the class of a login module, or }"),
            ("Server { a.B required; }", 1, "; after the closing } of a section"),
            ("Server {\r\n\r/* a.B", 3, "*/ at the end of a comment"),
        ] {
            assert_eq!(find_section(file, "Server"), Err(JaasError { line, expected }), "{file}");
        }
    }

    #[test]
    fn properties_and_escapes_are_expanded_like_java() {
        let read = |value: &str| {
            let file =
                format!("Other {{ a.B required a=\"${{unset}}\"; }};\nS {{ a.B required a=\"{value}\"; }};");
            find_section(&file, "S")
                .map(|modules| modules.unwrap()[0].options["a"].clone())
                .map_err(|error| error.line)
        };
        for (value, meant) in [
            ("${zk.pw}", "secret"),
            ("a${/}${zk.pw}${empty}$b", "a/secret$b"),
            ("${{zk.pw}}${zk.pw}", "${{zk.pw}}secret"),
            ("${zk.pw}${open", "secret${open"),
            ("a${file.separator}b", "a/b"),
            ("", ""),
            (r"x\101\7z\400\v", "xA\x07z 0\x0b"),
        ] {
            assert_eq!(read(value).as_deref(), Ok(meant), "{value}");
        }
        assert_eq!([read("${unset}"), read("${empty}")], [Err(2), Err(2)]);
    }
}
