//! Reads secrets and other short texts from the terminal, and from files that any editor may have written.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Write as _};
use std::path::Path;

use corral_daemon::Failure;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use zabra_cli::escape::one_field;
use zabra_types::text::{NotText, TextFile};

/// The maximum size of an input in bytes.
const INPUT_MAX: usize = 1 << 20;

/// The file name that stands for standard input.
pub(crate) const STDIN: &str = "-";

/// Reads a file or [`STDIN`] as UTF-8 or UTF-16, without its byte-order mark and its final line break.
pub(crate) fn read_text(file: &Path) -> Result<String, Failure> {
    read(file, |_| None)
}

/// Returns what is wrong with bytes that are not text, if it recognizes their format.
type Diagnose = fn(&[u8]) -> Option<&'static str>;

fn read(file: &Path, diagnose: Diagnose) -> Result<String, Failure> {
    let source: Box<dyn Read> = if file == Path::new(STDIN) {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(file).map_err(Failure::file("read", file))?)
    };
    let mut bytes = Vec::new();
    source.take(INPUT_MAX as u64 + 1).read_to_end(&mut bytes).map_err(Failure::file("read", name(file)))?;
    let problem = match decode(&bytes) {
        _ if bytes.len() > INPUT_MAX => "is larger than 1 MiB".to_owned(),
        Ok(text) => return Ok(text),
        Err(error) => format!("cannot be read: {error}"),
    };
    Err(Failure::Local(format!("{} {}", name(file), diagnose(&bytes).unwrap_or(&problem))))
}

/// Like [`read_text`], but refuses an empty input.
pub(crate) fn read_secret(file: &Path) -> Result<String, Failure> {
    read_secret_with(file, |_| None)
}

/// Like [`read_secret`], with the caller's own advice for binary formats.
pub(crate) fn read_secret_with(file: &Path, diagnose: Diagnose) -> Result<String, Failure> {
    let text = read(file, diagnose)?;
    if text.is_empty() { Err(Failure::Refused(format!("{} is empty", name(file)))) } else { Ok(text) }
}

/// Reads the first line of a file. A password is not an argument, because other users could read it in the process list.
pub(crate) fn read_password(file: &Path) -> Result<String, Failure> {
    let text = read_secret(file)?;
    let password = text.lines().next().filter(|line| !line.is_empty());
    password.map(Into::into).ok_or_else(|| Failure::Refused(format!("{} holds no password", name(file))))
}

/// Reads a password from `file`, which `option` names, or else from the terminal. The terminal shows each of the
/// `prompts`, and all answers must be equal.
pub(crate) fn ask_password(file: Option<&Path>, option: &str, prompts: &[&str]) -> Result<String, Failure> {
    let is_terminal = io::stdin().is_terminal();
    match file {
        Some(file) if file != Path::new(STDIN) || !is_terminal => return read_password(file),
        None if !is_terminal => {
            return Err(Failure::Refused(format!(
                "cannot ask for the password without a terminal; pass {option} FILE, or {option} - for standard input"
            )));
        }
        _ => {}
    }
    let mut password = None;
    for prompt in prompts {
        let typed = read_hidden(prompt).map_err(Failure::file("read", "the terminal"))?;
        let typed = typed.ok_or_else(|| Failure::Refused("no password was entered".into()))?;
        if *password.get_or_insert_with(|| typed.clone()) != typed {
            return Err(Failure::Refused("the passwords differ; run the command again".into()));
        }
    }
    Ok(password.unwrap_or_default())
}

/// Reads a line from the terminal without echo. Returns `None` for an empty line, Ctrl-C and Ctrl-D.
fn read_hidden(prompt: &str) -> io::Result<Option<String>> {
    let before = tcgetattr(io::stdin())?;
    let mut hidden = before.clone();
    // Ctrl-C ends the line instead of the process, which would leave the echo off.
    hidden.local_modes = (before.local_modes | LocalModes::ICANON) - LocalModes::ECHO - LocalModes::ISIG;
    hidden.special_codes[SpecialCodeIndex::VEOL] = before.special_codes[SpecialCodeIndex::VINTR];
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    let _ = write!(io::stderr(), "{prompt}: ");
    // A terminal returns one line for each read, and limits a line to this size.
    let mut line = [0; 4096];
    let length = io::stdin().read(&mut line);
    tcsetattr(io::stdin(), OptionalActions::Now, &before)?;
    let _ = writeln!(io::stderr());
    let line = str::from_utf8(&line[..length?]).map_err(io::Error::other)?;
    Ok(line.strip_suffix('\n').filter(|line| !line.is_empty()).map(Into::into))
}

/// Asks a question on the terminal. Any answer other than yes means no.
pub(crate) fn confirm(question: &str) -> Result<bool, Failure> {
    let _ = write!(io::stderr(), "{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Failure::file("read", "the terminal"))?;
    Ok(["y", "yes"].contains(&&*answer.trim().to_lowercase()))
}

/// Returns whether a person can answer a question. On a redirected stderr, a question would look like a hang.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Fails unless the user has passed `--yes` or agrees on the terminal. `effect` completes "this command".
pub(crate) fn require_consent(has_yes: bool, effect: &str) -> Result<(), Failure> {
    let effect = one_field(effect);
    if !has_yes && !can_ask() {
        return Err(Failure::Refused(format!("this command {effect}; pass --yes to confirm")));
    }
    if has_yes || confirm(&format!("This command {effect}. Continue?"))? {
        return Ok(());
    }
    Err(Failure::Refused("nothing was changed".into()))
}

/// Refuses a name that would be invisible in lists.
pub(crate) fn parse_name(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || name.trim() != name {
        return Err("a name must not be empty, or begin or end with a space");
    }
    Ok(name.into())
}

fn name(file: &Path) -> String {
    if file == Path::new(STDIN) { "standard input".into() } else { file.display().to_string() }
}

fn decode(bytes: &[u8]) -> Result<String, NotText> {
    Ok(TextFile::new(bytes)?.exact_text()?.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_and_line_end_are_not_part_of_a_secret() {
        let text = "\u{feff} pä:ss \r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).as_deref(), Ok(" pä:ss "));
        }
        for bytes in [&b"a\0b\0"[..], b"\xff\xfea", b"\xe4"] {
            assert!(decode(bytes).unwrap_err().to_string().contains("UTF-16"));
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}\r\n").unwrap();
        assert!(read_secret(file.path()).unwrap_err().to_string().ends_with(" is empty"));
    }
}
