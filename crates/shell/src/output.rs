//! Prints the shell's output: results to standard output and everything else to standard error. Output never
//! overwrites a line that the user is typing.
//!
//! This is the only module that knows whether the output is a terminal. If it is, control characters from
//! nodes, servers and user input are escaped; see [`escaped`].

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write as _};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use indicatif::ProgressBar;
use serde_json::Value;
use zabra_cli::escape::escaped;

use super::fault::Fault;
use super::mode::ShellMode;
use super::styled::Styled;

/// The output handle for one command.
#[derive(Clone, Debug)]
pub(crate) struct Out {
    screen: Arc<Screen>,
    mode: ShellMode,
    json: bool,
}

impl Out {
    /// Creates a handle that prints text or JSON to `screen`.
    pub(crate) fn new(screen: Arc<Screen>, manner: ShellMode, json: bool) -> Self {
        Self { screen, mode: manner, json }
    }

    /// Returns whether the output is JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.json
    }

    /// Returns the shell's mode.
    pub(crate) fn mode(&self) -> ShellMode {
        self.mode
    }

    /// Returns the shared standard output and standard error that this handle prints to.
    pub(crate) fn screen(&self) -> &Arc<Screen> {
        &self.screen
    }

    /// Prints a line of text or, in JSON mode, a one-line JSON object.
    pub(crate) fn text_or_json(&self, text: impl Display, json: impl FnOnce() -> Value) -> Result<(), Fault> {
        if self.json { self.screen.line(&json()) } else { self.screen.line(&text) }
    }

    /// Prints a line of text to standard output. Does nothing in JSON mode.
    pub(crate) fn text(&self, line: impl Display) -> Result<(), Fault> {
        if self.json { Ok(()) } else { self.screen.line(&line) }
    }

    /// Returns an empty line to build up and pass to [`Self::styled`].
    pub(crate) fn line(&self) -> Styled {
        let forbidden = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Styled::new(self.screen.out_is_terminal, !forbidden)
    }

    /// Prints a styled line. Does nothing in JSON mode.
    pub(crate) fn styled(&self, line: Styled) -> Result<(), Fault> {
        if self.json { Ok(()) } else { self.screen.write_bytes(&[line.finished().as_bytes(), b"\n"]) }
    }

    /// Prints a JSON object. Does nothing in text mode.
    pub(crate) fn json(&self, value: &Value) -> Result<(), Fault> {
        if self.json { self.screen.line(value) } else { Ok(()) }
    }

    /// Prints a znode's data. On a terminal, the data is escaped and ends with a newline. On a pipe or file,
    /// it is written verbatim, followed by a newline if it lacks one. Set `whole` to omit that newline when
    /// the data is the command's only output.
    pub(crate) fn data(&self, data: &[u8], whole: bool) -> Result<(), Fault> {
        let end: &[u8] = if data.ends_with(b"\n") { b"" } else { b"\n" };
        if self.screen.out_is_terminal {
            self.screen.write_bytes(&[escaped(&String::from_utf8_lossy(data)).as_bytes(), end])
        } else {
            self.screen.write_bytes(&[data, if whole { b"" } else { end }])
        }
    }

    /// Prints a line to standard error, in both text and JSON mode.
    pub(crate) fn note(&self, line: impl Display) {
        self.screen.note(&line);
    }
}

/// Standard output and standard error, shared with the tasks that print while the user is typing.
#[derive(Debug)]
pub(crate) struct Screen {
    out_is_terminal: bool,
    out_is_file: bool,
    err_is_terminal: bool,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    out: BufWriter<Stdout>,
    /// The flag that interrupts the line editor so that output, such as a watch event, can be printed. `Some`
    /// only while the user is editing a line.
    editor: Option<Arc<AtomicBool>>,
    /// Output that is delayed until the line editor stops using the terminal.
    waiting: Vec<String>,
    /// The progress bar on standard error. It is hidden briefly whenever a line of output is printed.
    bar: Option<ProgressBar>,
}

/// The destination of asynchronous output, such as a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventOutput {
    /// Print to standard output, interleaved with command results.
    Stdout,
    /// Print to standard error, separately from command results.
    Stderr,
}

impl Screen {
    /// Creates a screen for this process's standard streams.
    pub(crate) fn new() -> Self {
        let out = BufWriter::new(io::stdout());
        let about = io::stdout().as_fd().try_clone_to_owned().and_then(|it| File::from(it).metadata());
        Self {
            out_is_terminal: io::stdout().is_terminal(),
            out_is_file: about.is_ok_and(|it| it.is_file()),
            err_is_terminal: io::stderr().is_terminal(),
            inner: Mutex::new(Inner { out, editor: None, waiting: Vec::new(), bar: None }),
        }
    }

    /// Returns whether standard output is redirected to a regular file, in which case results cannot
    /// interleave with text on the terminal.
    pub(crate) fn stdout_is_file(&self) -> bool {
        self.out_is_file
    }

    /// Returns whether standard output is a terminal.
    pub(crate) fn stdout_is_terminal(&self) -> bool {
        self.out_is_terminal
    }

    /// Returns whether the user can be prompted.
    pub(crate) fn can_ask(&self) -> bool {
        self.err_is_terminal && io::stdin().is_terminal()
    }

    /// Sets or clears the active progress bar.
    pub(crate) fn show_bar(&self, bar: Option<ProgressBar>) {
        self.lock().bar = bar;
    }

    /// Records that the line editor is using the terminal, which delays asynchronous output such as watch
    /// events. When such output arrives, the `editor` flag is set to interrupt the editor.
    pub(crate) fn begin_editing(&self, editor: &Arc<AtomicBool>) {
        let mut inner = self.lock();
        editor.store(!inner.waiting.is_empty(), Ordering::Relaxed);
        inner.editor = Some(Arc::clone(editor));
    }

    /// Marks the terminal as no longer in use by the line editor, and prints any held-back output.
    /// `unfinished` means that the user will resume editing the same line.
    pub(crate) fn end_editing(&self, unfinished: bool) -> Result<(), Fault> {
        let mut inner = self.lock();
        inner.editor = None;
        let blocks = std::mem::take(&mut inner.waiting);
        if blocks.is_empty() {
            return Ok(());
        }
        // The editor redraws the unfinished line after this output. Add a blank line first, because at the
        // bottom of the screen the editor overwrites the row above the last one.
        let (start, end) = if unfinished { ("\r\x1b[K", "\n") } else { ("", "") };
        let text: String = blocks.iter().map(|block| format!("{}\n", escaped(block))).collect();
        check_write(write!(inner.out, "{start}{text}{end}").and_then(|()| inner.out.flush()))
    }

    /// Writes a line to standard output. It may stay buffered until the next [`Self::flush`].
    pub(crate) fn line(&self, line: &dyn Display) -> Result<(), Fault> {
        self.write_text(&format!("{line}\n"))
    }

    /// Writes text without a newline and flushes it, as for a prompt.
    pub(crate) fn write_without_newline(&self, text: &str) -> Result<(), Fault> {
        self.write_text(text)?;
        self.flush()
    }

    /// Writes text without a newline, and leaves it in the buffer.
    pub(crate) fn write_text(&self, text: &str) -> Result<(), Fault> {
        if self.out_is_terminal {
            self.write_bytes(&[escaped(text).as_bytes()])
        } else {
            self.write_bytes(&[text.as_bytes()])
        }
    }

    fn write_bytes(&self, pieces: &[&[u8]]) -> Result<(), Fault> {
        let mut inner = self.lock();
        let write = |inner: &mut Inner| pieces.iter().try_for_each(|piece| inner.out.write_all(piece));
        // Hiding the bar costs a flush and a redraw, and a file does not share the terminal with it.
        check_write(if self.out_is_file { write(&mut inner) } else { inner.with_bar_suspended(write) })
    }

    /// Writes a line to standard error, after flushing standard output.
    pub(crate) fn note(&self, line: &dyn Display) {
        self.write_stderr(&format!("{line}\n"));
    }

    /// Writes text to standard error without a newline, as for a question.
    pub(crate) fn write_stderr(&self, text: &str) {
        let text = if self.err_is_terminal { escaped(text) } else { text.into() };
        // Ignore errors, since standard error may be closed.
        let _ = self.lock().with_bar_suspended(|inner| {
            let _ = inner.out.flush();
            io::stderr().write_all(text.as_bytes())
        });
    }

    /// Prints asynchronous output, such as a watch event. It is held back while a line is being edited.
    pub(crate) fn print_event(&self, block: &str, place: EventOutput) {
        let mut inner = self.lock();
        if let Some(editor) = &inner.editor {
            editor.store(true, Ordering::Relaxed);
            inner.waiting.push(block.to_owned());
            return;
        }
        drop(inner);
        match place {
            // Ignore errors, since standard output may be closed.
            EventOutput::Stdout => drop(self.write_text(&format!("{block}\n")).and_then(|()| self.flush())),
            EventOutput::Stderr => self.note(&block),
        }
    }

    /// Flushes standard output.
    pub(crate) fn flush(&self) -> Result<(), Fault> {
        check_write(self.lock().out.flush())
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// Hides the progress bar, calls `write`, and then shows the bar again.
    fn with_bar_suspended(&mut self, write: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        match self.bar.clone() {
            Some(bar) => bar.suspend(|| write(self).and_then(|()| self.out.flush())),
            None => write(self),
        }
    }
}

fn check_write(written: io::Result<()>) -> Result<(), Fault> {
    match written {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(Fault::output_closed()),
        Err(error) => Err(Fault::new(format!("cannot write to standard output: {error}"))),
    }
}
