//! What the program prints for whoever asked: lines, and tables of them.

use std::fmt;
use std::io::{ErrorKind, Write as _};

use crate::terminal::{escape_lines, escape_value};

/// Prints a line on standard output, as `println!` does, with control characters escaped. Who stops reading early, as `head` does, has had enough.
macro_rules! say {
    ($($text:tt)*) => { $crate::output::line(format_args!($($text)*)) };
}

pub(crate) fn line(text: fmt::Arguments<'_>) {
    match writeln!(std::io::stdout(), "{}", escape_lines(&text.to_string())) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            panic!("the answer cannot be written: {error}")
        }
        _ => {}
    }
}

/// Prints a line on standard error, beside the answer. The command goes on also when nobody reads it.
pub(crate) fn remark(text: fmt::Arguments<'_>) {
    let _ = writeln!(std::io::stderr(), "corral: {}", escape_lines(&text.to_string()));
}

/// The rows below each other, all columns but the last padded.
pub(crate) fn aligned(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<_>> =
        rows.iter().map(|row| row.iter().map(|cell| escape_value(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width =
        |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<_> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["name", "state"], ["żółw", "Running"], ["a long name", "-"]];
        let rows = rows.map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(aligned(&rows), "name         state\nżółw         Running\na long name  -");
    }
}
