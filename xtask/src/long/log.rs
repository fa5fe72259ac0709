//! Keeps the output of a piece that fails, because a rare failure may not recur.
//!
//! The piece writes to a file and not to a pipe, so that it can still clean up after xtask is killed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use jiff::Timestamp;

#[derive(Debug)]
pub(super) struct Log {
    path: PathBuf,
    writer: File,
    /// Positioned after the part that has been printed.
    reader: File,
}

impl Log {
    /// Creates a file in `target/long-logs`. Its name has the time, so a later run does not replace it.
    pub(super) fn create(target: &Path, piece: &str) -> Result<Self> {
        let (dir, time) = (target.join("long-logs"), Timestamp::now());
        let path = dir.join(format!("{piece}-{time:.3}.log").replace(['/', ':'], "-"));
        let open = || {
            fs::create_dir_all(&dir)?;
            io::Result::Ok((File::options().create(true).append(true).open(&path)?, File::open(&path)?))
        };
        let (writer, reader) = open().with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { path, writer, reader })
    }

    pub(super) fn capture(&self, command: &mut Command) -> Result<()> {
        command.stdout(self.writer.try_clone()?).stderr(self.writer.try_clone()?);
        Ok(())
    }

    /// Prints what was written since the last call. A closed terminal must not end the piece.
    pub(super) fn print_new(&self) {
        let mut out = io::stdout().lock();
        let _ = io::copy(&mut &self.reader, &mut out).and_then(|_| out.flush());
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn delete(self) {
        let _ = fs::remove_file(&self.path);
    }
}
