//! The terminal's alternate screen.

use std::io::{self, Write as _, stdin, stdout};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

use crate::escape::one_field;

/// Switches to the alternate screen, hides the cursor, and cuts long lines off instead of wrapping them.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The meaning of a line, which selects its colour and weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Ordinary text.
    Plain,
    /// A heading.
    Heading,
    /// A healthy state.
    Good,
    /// A state that needs attention.
    Warning,
    /// A failure.
    Error,
}

/// A terminal that delivers single keys. Dropping it restores the terminal.
#[derive(Debug)]
pub struct Screen {
    original: Termios,
    has_colours: bool,
}

impl Screen {
    /// Switches the terminal to the alternate screen.
    ///
    /// # Errors
    /// Fails if stdin is not a terminal.
    pub fn enter() -> io::Result<Self> {
        let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let screen = Self { original: tcgetattr(stdin())?, has_colours };
        let mut modes = screen.original.clone();
        modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        tcsetattr(stdin(), OptionalActions::Now, &modes)?;
        print(ENTER)?;
        Ok(screen)
    }

    /// Replaces the screen's content with the lines that `render` returns for its height and width. Control
    /// characters in them are escaped.
    ///
    /// # Errors
    /// Fails if stdout cannot be written.
    pub fn draw(&self, render: impl FnOnce(usize, usize) -> Vec<(Tone, String)>) -> io::Result<()> {
        let (height, width) = match tcgetwinsize(stdout()) {
            Ok(size) if size.ws_row > 0 && size.ws_col > 0 => (size.ws_row.into(), size.ws_col.into()),
            _ => (24, 80),
        };
        let mut lines: Vec<_> = render(height, width)
            .iter()
            .map(|(tone, text)| {
                format!("\x1b[2K\x1b[{}m{:.width$}\x1b[m", self.style(*tone), one_field(text))
            })
            .collect();
        lines.resize(height, "\x1b[2K".to_owned());
        print(&format!("\x1b[H{}", lines.join("\n")))
    }

    fn style(&self, tone: Tone) -> &'static str {
        match tone {
            Tone::Plain => "0",
            Tone::Good if self.has_colours => "1;32",
            Tone::Warning if self.has_colours => "33",
            Tone::Error if self.has_colours => "1;31",
            _ => "1",
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Nothing more can be done for a terminal that has gone.
        let _ = print(LEAVE);
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.original);
    }
}

fn print(text: &str) -> io::Result<()> {
    let mut out = stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}
