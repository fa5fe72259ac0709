//! The output of commands: lines, notices, tables and files.

mod words;

use std::io::{ErrorKind, IsTerminal as _};
use std::path::Path;

use corral_daemon::Failure;
pub(crate) use corral_daemon::output::{aligned, print_notice};
pub(crate) use corral_daemon::say;
use corral_responses::Owner;
use serde::Serialize;
use zabra_cli::output_file::{self, Contents, Existing, OutputFile};

pub(crate) use self::words::{natural_key, plain_time, plain_value};

/// Prints rows as a table, or as JSON if the optional second argument is true. A column is `"title" => cell`, or
/// `"title" if condition => cell`. Scripts depend on these titles and cells, and a terminal shows the forms in [`words`].
macro_rules! table {
    ($rows:ident, |$row:pat_param| { $($title:literal $(if $is_shown:expr)? => $cell:expr),+ $(,)? }) => {{
        let cells = $rows.iter().map(|$row| vec![$($crate::output::Cell::text(&$cell)),+]);
        $crate::output::print_table(&[$(($title, true $(&& $is_shown)?)),+], cells)
    }};
    ($rows:ident, $json:ident, $($columns:tt)+) => {
        if $json { $crate::output::print_json(&$rows) } else { $crate::output::table!($rows, $($columns)+) }
    };
}
pub(crate) use table;

/// Prepares to write to a path that the user has named, and that must not be an existing file.
pub(crate) fn create_file(path: &Path, contents: Contents) -> Result<OutputFile, Failure> {
    OutputFile::create(path, contents, Existing::Refuse).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => {
            Failure::Local(format!("{} already exists; choose another name", path.display()))
        }
        _ => Failure::file("create", path)(error),
    })
}

/// Creates or overwrites a file that the user has named.
pub(crate) fn write_file(path: &Path, contents: Contents, text: &str) -> Result<(), Failure> {
    output_file::write(path, contents, text.as_bytes()).map_err(Failure::file("write", path))
}

/// Prints the summary of a command that has written a file, on standard error if the file was standard output.
pub(crate) fn print_summary(is_stdout_taken: bool, text: &str) {
    if is_stdout_taken { print_notice(format_args!("{text}")) } else { say!("{text}") }
}

/// A value in a table.
pub(crate) trait Cell {
    fn text(&self) -> String;
}

macro_rules! plain_cells {
    ($($kind:ty),+) => {$(
        impl Cell for $kind {
            fn text(&self) -> String {
                self.to_string()
            }
        }
    )+};
}
plain_cells!(str, String, bool, u32, u64, usize);

impl<T: Cell + ?Sized> Cell for &T {
    fn text(&self) -> String {
        T::text(self)
    }
}

/// A field that the response lacks is shown as `-`.
impl<T: Cell> Cell for Option<T> {
    fn text(&self) -> String {
        self.as_ref().map_or_else(|| "-".into(), T::text)
    }
}

impl Cell for Owner {
    fn text(&self) -> String {
        self.project.as_ref().map_or_else(|| self.account.clone(), |name| format!("project:{name}"))
    }
}

/// Returns whether a person reads stdout. Otherwise, tables keep the form of earlier releases.
pub(crate) fn is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

pub(crate) fn print_json(value: &impl Serialize) {
    say!("{:#}", serde_json::json!(value));
}

/// Implements [`table!`]. `columns` has each title, and whether its column is shown.
pub(crate) fn print_table(columns: &[(&str, bool)], rows: impl Iterator<Item = Vec<String>>) {
    let titles = columns.iter().map(|(title, _)| (*title).to_owned()).collect();
    let shown = |cells: Vec<String>| -> Vec<String> {
        cells.into_iter().zip(columns).filter_map(|(cell, (_, is_shown))| is_shown.then_some(cell)).collect()
    };
    let table = std::iter::once(titles).chain(rows).map(shown).collect();
    let table = if is_terminal() { words::plain_table(table) } else { table };
    say!("{}", aligned(&table));
}
