//! `export`: writes a subtree to a file.

use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use serde_json::json;
use zabra_cli::escape::escaped;
use zabra_cli::export::{TAIL, head, is_system, node_line};
use zabra_cli::java_time;
use zabra_cli::output_file::{Contents, Existing, OutputFile};
use zabra_system::Clock;
use zabra_types::{EphemeralOwner, SessionId};

use super::progress::Progress;
use super::subtree::{Node, ReadOptions, Subtree, SubtreeItem};
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::format::counted;
use crate::output::Out;
use crate::parse::{Grammar, Opt};
use crate::session::fault_of;
use crate::{Shell, path};

/// The `export` command.
pub(super) const COMMANDS: &[Command] = &[Command {
    name: "export",
    usage: "[--force] path [file]",
    about: "Write a node and everything below it as JSON, to a file or to standard output",
    grammar: Grammar { options: &[Opt::long("force", "Overwrite the file if it exists")], ..Grammar::NONE },
    arguments: &[Argument::Path, Argument::Free],
    arguments_min: 1,
    origin: Origin::Zabra,
    session: SessionUse::Needed,
    run: export,
}];

fn export<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let root = call.argument(1);
        path::check(root)?;
        let mut sink = match call.optional(2).filter(|file| *file != "-") {
            Some(file) => Sink::open(Path::new(file), call).await?,
            None => Sink::Screen(call.out.clone()),
        };
        let (file, is_visible) = match &sink {
            Sink::File { target, is_terminal, .. } => (Some(target.clone()), *is_terminal),
            Sink::Screen(out) => (None, !out.screen().stdout_is_file()),
        };
        let want = ReadOptions { data: true, acl: true, ..ReadOptions::default() };
        let client = shell.client()?;
        // A progress bar would be mixed into the output on a terminal or in a pager.
        let progress = if is_visible {
            Progress::none(&call.out)
        } else {
            Progress::for_subtree(&call.out, &client, root, "exporting").await
        };
        let mut subtree = Subtree::new(client, root, want);
        let mut nodes = 0_usize;
        while let Some(step) = subtree.next().await? {
            let SubtreeItem::Node(node) = step else { continue };
            if is_system(&node.path, root) {
                continue;
            }
            if let Some(error) = &node.refused {
                return Err(fault_of(error, Some(&node.path)).hint("use `addauth` to authenticate"));
            }
            if nodes == 0 {
                // Write the header only once the root is known to exist, so that an error leaves no partial
                // document.
                sink.line(&head(root, &java_time::iso(Clock::wall().millis())))?;
            } else {
                // Finish the previous line with a comma, now that another node follows.
                sink.write_text(",\n")?;
            }
            sink.write_text(&line(&node))?;
            nodes += 1;
            progress.advance(1);
        }
        sink.write_text("\n")?;
        sink.line(TAIL)?;
        sink.finish()?;
        drop(progress);
        match &file {
            Some(file) => call.out.text_or_json(
                format!("exported {} to {}", counted(nodes, "node"), file.display()),
                || json!({ "exported": nodes, "file": file.display().to_string() }),
            ),
            None => Ok(()),
        }
    })
}

fn line(node: &Node) -> String {
    let owner = match node.stat.ephemeral_owner {
        0 => EphemeralOwner::Persistent,
        owner => EphemeralOwner::Session(SessionId::from_raw(owner)),
    };
    node_line(&node.path, node.data.as_deref(), &node.acl, &node.stat, owner)
}

/// The destination of an export.
#[derive(Debug)]
enum Sink {
    /// Writes the export to standard output, in the same format whether or not `--json` is given.
    Screen(Out),
    /// The path that the user has named. A regular file changes only once the export is complete.
    File { out: Box<BufWriter<OutputFile>>, target: PathBuf, is_terminal: bool },
}

impl Sink {
    async fn open(target: &Path, call: &Call) -> Result<Self, Fault> {
        let existing = if call.has("force") { Existing::Replace } else { Existing::Refuse };
        // A pipe blocks until it has a reader, and Ctrl-C must work meanwhile. The runtime would wait for its own
        // blocking threads when the shell exits.
        let ((sender, created), path) = (tokio::sync::oneshot::channel(), target.to_owned());
        std::thread::spawn(move || drop(sender.send(OutputFile::create(&path, Contents::Secret, existing))));
        let file = created.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let file = file.map_err(|error| unwritable(target, &error).at(2))?;
        if file.is_stdout() {
            return Ok(Self::Screen(call.out.clone()));
        }
        Ok(Self::File {
            is_terminal: file.is_terminal(),
            out: Box::new(BufWriter::new(file)),
            target: target.to_owned(),
        })
    }

    fn write_text(&mut self, text: &str) -> Result<(), Fault> {
        match self {
            Self::Screen(out) => out.screen().write_text(text),
            Self::File { out, target, is_terminal } => {
                let text = if *is_terminal { escaped(text) } else { text.into() };
                out.write_all(text.as_bytes()).map_err(|error| unwritable(target, &error))
            }
        }
    }

    fn line(&mut self, text: &str) -> Result<(), Fault> {
        self.write_text(text)?;
        self.write_text("\n")
    }

    fn finish(self) -> Result<(), Fault> {
        let Self::File { out, target, .. } = self else { return Ok(()) };
        let file = out.into_inner().map_err(|error| unwritable(&target, error.error()))?;
        file.commit().map_err(|error| unwritable(&target, &error))
    }
}

fn unwritable(file: &Path, error: &io::Error) -> Fault {
    if error.kind() == ErrorKind::AlreadyExists {
        return Fault::new(format!("{} already exists", file.display())).hint("use --force to overwrite it");
    }
    Fault::new(format!("cannot write {}: {error}", file.display()))
}
