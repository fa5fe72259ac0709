//! `edit`: edits a node's data in the user's editor.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use serde_json::json;
use tokio::process::Command as Process;

use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::parse::{Grammar, Opt};
use crate::session::fault_of;
use crate::{Shell, format, path};

/// The `edit` command.
pub(super) const COMMANDS: &[Command] = &[Command {
    name: "edit",
    usage: "[--hex] [--dry-run] path",
    about: "Edit a node's data in $VISUAL or $EDITOR; fails if the node changes in the meantime",
    grammar: Grammar {
        options: &[Opt::long("hex", "Edit the bytes in hex")],
        destructive: true,
        ..Grammar::NONE
    },
    arguments: &[Argument::Path],
    arguments_min: 1,
    origin: Origin::Zabra,
    session: SessionUse::Needed,
    run: edit,
}];

/// The number of bytes per line when `edit` shows a node's data as hexadecimal.
const HEX_WIDTH: usize = 16;

fn edit<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let path = call.argument(1);
        path::check(path)?;
        let editor = editor()?;
        let client = shell.client()?;
        let (data, stat) = client.get(path).await.map_err(|error| fault_of(&error, Some(path)))?;
        let form = EditFormat::of(&data, call.has("hex"))?;
        let draft = Draft::write(path, &form.encode(&data))?;
        let status = run(&editor, &draft.0).await?;
        if !status.success() {
            return Err(Fault::new(format!("the editor {editor} failed ({status}); nothing was changed")));
        }
        let edited = std::fs::read(&draft.0)
            .map_err(|error| Fault::new(format!("cannot read the edited temporary file: {error}")))?;
        let edited = match form.decode(&data, edited) {
            Ok(edited) => edited,
            Err(why) => return Err(draft.keep(&why)),
        };
        if edited == data[..] {
            return call
                .out
                .text_or_json("nothing was changed", || json!({ "path": path, "changed": false }));
        }
        if call.has("dry-run") {
            return call.out.text_or_json(
                format!("would set {} bytes", edited.len()),
                || json!({ "wouldSet": path, "bytes": edited.len() }),
            );
        }
        match client.set(path, edited).version(stat.version).await {
            Ok(stat) => call.out.text_or_json(
                format!("set {path} (v{})", stat.version),
                || json!({ "path": path, "changed": true, "stat": format::stat_json(&stat) }),
            ),
            Err(error) => {
                let why = if error.is_bad_version() {
                    "the node was modified by another client"
                } else {
                    "the node was not updated"
                };
                call.out.note(draft.keep(why).text);
                Err(fault_of(&error, Some(path)))
            }
        }
    })
}

/// The format in which data is presented in the editor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EditFormat {
    Text,
    Hex,
}

impl EditFormat {
    fn of(data: &[u8], hex: bool) -> Result<Self, Fault> {
        match (hex, str::from_utf8(data)) {
            (true, _) => Ok(Self::Hex),
            (false, Ok(text)) if !text.contains('\0') => Ok(Self::Text),
            _ => Err(Fault::new("The data is not text").hint("use --hex to edit it as bytes")),
        }
    }

    fn encode(self, data: &[u8]) -> Vec<u8> {
        match self {
            Self::Text => data.to_vec(),
            Self::Hex => {
                let lines = data.chunks(HEX_WIDTH).map(|line| {
                    let bytes: Vec<_> = line.iter().map(|byte| format!("{byte:02x}")).collect();
                    bytes.join(" ") + "\n"
                });
                lines.collect::<String>().into_bytes()
            }
        }
    }

    fn decode(self, before: &[u8], mut edited: Vec<u8>) -> Result<Vec<u8>, String> {
        match self {
            // Editors add a trailing newline, which should not count as a change.
            Self::Text => {
                if edited.ends_with(b"\n") && !before.ends_with(b"\n") {
                    edited.pop();
                }
                Ok(edited)
            }
            Self::Hex => from_hex(&edited),
        }
    }
}

fn from_hex(text: &[u8]) -> Result<Vec<u8>, String> {
    let digits: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    if let Some(byte) = digits.iter().find(|byte| !byte.is_ascii_hexdigit()) {
        return Err(format!("{} is not a hex digit", char::from(*byte)));
    }
    base16ct::mixed::decode_vec(digits)
        .map_err(|_| "the edited text has an odd number of hex digits".to_owned())
}

/// The temporary file that the editor opens. It is removed on drop unless `keep` was called.
#[derive(Debug)]
struct Draft(PathBuf);

impl Draft {
    fn write(path: &str, data: &[u8]) -> Result<Self, Fault> {
        // Include the node name so that the editor can detect the file type.
        let name: String = path
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .chars()
            .filter(|c| c.is_alphanumeric() || "._-".contains(*c))
            .take(60)
            .collect();
        let ending = if serde_json::from_slice::<serde_json::Value>(data).is_ok() && !name.ends_with(".json")
        {
            ".json"
        } else {
            ""
        };
        let dir = std::env::temp_dir();
        for _ in 0..16 {
            let file = dir.join(format!("zabra-edit-{:08x}-{name}{ending}", fastrand::u32(..)));
            let mut options = std::fs::OpenOptions::new();
            options.write(true).create_new(true);
            // The data may be secret, so only the owner can read the file.
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            match options.open(&file).and_then(|mut out| out.write_all(data)) {
                Ok(()) => return Ok(Self(file)),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(Fault::new(format!("cannot write {}: {error}", file.display()))),
            }
        }
        Err(Fault::new(format!("cannot find an unused temporary file name in {}", dir.display())))
    }

    /// Keeps the temporary file so that the user's edits are not lost, and returns an error that says where
    /// the file is.
    fn keep(mut self, why: &str) -> Fault {
        let file = std::mem::take(&mut self.0);
        Fault::new(format!("{why}; your text is in {}", file.display()))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.0.as_os_str().is_empty() {
            let _ = std::fs::remove_file(&self.0);
        }
    }
}

fn editor() -> Result<String, Fault> {
    let named = ["VISUAL", "EDITOR"]
        .iter()
        .filter_map(|name| std::env::var(name).ok())
        .find(|value| !value.trim().is_empty());
    match named {
        Some(editor) => Ok(editor),
        None if io::stdin().is_terminal() => Ok("vi".to_owned()),
        None => Err(Fault::new("There is no terminal to edit in")
            .hint("set VISUAL or EDITOR to a program that does not need a terminal")),
    }
}

/// Runs the editor on `file`. As in git, `editor` may be a shell command with arguments.
async fn run(editor: &str, file: &Path) -> Result<ExitStatus, Fault> {
    let mut process = Process::new("sh");
    process.arg("-c").arg(format!("{editor} \"$1\"")).arg("sh").arg(file);
    process.status().await.map_err(|error| Fault::new(format!("cannot run {editor}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_unchanged_after_conversion_to_hex_for_editing_and_back() {
        let data: Vec<u8> = (0..=40).chain([0xff]).collect();
        let shown = EditFormat::Hex.encode(&data);
        assert!(shown.starts_with(b"00 01 02"));
        assert_eq!(EditFormat::Hex.decode(&data, shown), Ok(data));
        assert_eq!(from_hex(b"0aF f\n"), Ok(vec![0x0a, 0xff]));
        assert!(from_hex(b"abc").is_err() && from_hex(b"zz").is_err());
    }

    #[test]
    fn trailing_newline_from_editor_is_ignored() {
        let cases: [(&[u8], &[u8], &[u8]); 4] =
            [(b"a", b"a\n", b"a"), (b"a\n", b"a\n", b"a\n"), (b"a", b"a\n\n", b"a\n"), (b"", b"", b"")];
        for (before, edited, read) in cases {
            assert_eq!(EditFormat::Text.decode(before, edited.to_vec()), Ok(read.to_vec()));
        }
        assert_eq!(EditFormat::of(b"text", false).unwrap(), EditFormat::Text);
        assert!(EditFormat::of(b"\xff", false).is_err() && EditFormat::of(b"a\0", false).is_err());
    }
}
