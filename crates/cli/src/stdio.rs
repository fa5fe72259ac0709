//! Output helpers. Results go to standard output, and everything else to standard error.

mod lines;

use std::fmt;
use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write};
use std::process::ExitCode;

use crate::escape::{escaped, one_line};
use crate::exit::{Code, Failure};

pub use lines::Lines;

/// Prints a line to standard output. A broken pipe is not an error. Control characters are escaped even in a
/// pipe, which may end at a terminal.
pub fn print(line: &str) -> Result<(), Failure> {
    let mut out = io::stdout();
    let line = escaped(line);
    match writeln!(out, "{line}").and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::new(Code::Unexpected, format!("cannot write to standard output: {error}")))
        }
        _ => Ok(()),
    }
}

/// Prints a message for the user to standard error.
pub fn print_stderr(line: &str) {
    let mut err = io::stderr();
    let line = escaped(line);
    // Ignore errors, since standard error may be closed.
    let _ = writeln!(err, "{line}");
}

impl Failure {
    /// Prints the message to stderr, unless it was already printed, and returns the exit code.
    pub fn report(self) -> ExitCode {
        if !self.reported {
            print_stderr(&format!("zabra: {}", self.text()));
        }
        ExitCode::from(self.code())
    }
}

/// Buffered standard output for large amounts of data.
///
/// Call [`BufferedStdout::finish`] at the end. A broken pipe is not an error; long-running producers should check
/// [`BufferedStdout::is_closed`] periodically.
#[derive(Debug)]
pub struct BufferedStdout {
    out: BufWriter<Stdout>,
    terminal: bool,
    closed: bool,
}

impl Default for BufferedStdout {
    fn default() -> Self {
        Self::new()
    }
}

impl BufferedStdout {
    /// Creates an empty buffer.
    pub fn new() -> Self {
        let terminal = io::stdout().is_terminal();
        Self { out: BufWriter::with_capacity(64 << 10, io::stdout()), terminal, closed: false }
    }

    /// Writes a line.
    pub fn line(&mut self, text: fmt::Arguments<'_>) -> Result<(), Failure> {
        self.put(text)?;
        self.put(format_args!("\n"))
    }

    /// Writes exactly one line, and escapes control characters even if the output is not a terminal.
    pub fn escaped_line(&mut self, text: &str) -> Result<(), Failure> {
        self.line(format_args!("{}", one_line(text)))
    }

    /// Writes text without a newline.
    pub fn put(&mut self, text: fmt::Arguments<'_>) -> Result<(), Failure> {
        if self.closed {
            return Ok(());
        }
        let result = if self.terminal {
            self.out.write_all(escaped(&text.to_string()).as_bytes())
        } else {
            self.out.write_fmt(text)
        };
        self.check_write(result)
    }

    /// Flushes the buffer, so that its contents appear before a prompt or an error.
    pub fn flush(&mut self) -> Result<(), Failure> {
        if self.closed {
            return Ok(());
        }
        let result = self.out.flush();
        self.check_write(result)
    }

    /// Flushes the remaining output.
    pub fn finish(mut self) -> Result<(), Failure> {
        self.flush()
    }

    /// Returns whether the process that reads this program's standard output has closed the pipe.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    fn check_write(&mut self, result: io::Result<()>) -> Result<(), Failure> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(())
            }
            Err(error) => {
                Err(Failure::new(Code::Unexpected, format!("cannot write to standard output: {error}")))
            }
            Ok(()) => Ok(()),
        }
    }
}
