//! Writes a man page for each command.

use std::io::{self, Write};
use std::path::Path;

use clap::Command;

use crate::output_file::{self, Contents};

/// Formats the page of one command.
pub type Render = fn(Command, &mut dyn Write) -> io::Result<()>;

/// Writes the pages of `command` and its visible subcommands into `dir`.
pub fn write(command: Command, dir: &Path, render: Render) -> io::Result<()> {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut pending = vec![&command];
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands().filter(|it| !it.is_hide_set()));
        let name = command.get_display_name().unwrap_or_else(|| command.get_name());
        let mut page = Vec::new();
        render(command.clone(), &mut page)?;
        output_file::write(&dir.join(format!("{name}.1")), Contents::DEFAULT, &page)?;
    }
    Ok(())
}
