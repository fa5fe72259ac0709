//! The terminal's alternate screen.

use std::io::{self, Write as _, stdin, stdout};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

use crate::terminal::escape_value;

/// Switches to the alternate screen, hides the cursor, and cuts long lines off instead of wrapping them.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// A terminal that delivers single keys. Dropping it restores the terminal.
pub(super) struct Screen(Termios);

impl Screen {
    pub(super) fn enter() -> io::Result<Self> {
        let screen = Self(tcgetattr(stdin())?);
        let mut modes = screen.0.clone();
        modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        tcsetattr(stdin(), OptionalActions::Now, &modes)?;
        print(ENTER)?;
        Ok(screen)
    }

    /// Replaces the screen's content with the lines that `render` returns for its height.
    pub(super) fn draw(&self, render: impl FnOnce(usize) -> Vec<String>) -> io::Result<()> {
        let (height, width) = match tcgetwinsize(stdout()) {
            Ok(size) if size.ws_row > 0 && size.ws_col > 0 => (size.ws_row.into(), size.ws_col.into()),
            _ => (24, 80),
        };
        let line = |line: &String| format!("\x1b[2K{:.width$}", escape_value(line));
        let lines: Vec<_> = render(height).iter().take(height).map(line).collect();
        print(&format!("\x1b[H{}\x1b[J", lines.join("\n")))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = print(LEAVE);
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

fn print(text: &str) -> io::Result<()> {
    let mut out = stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}
