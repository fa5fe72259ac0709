//! Tables for terminals.

use comfy_table::{Table, presets};

/// Formats rows as lines of aligned columns. The last column is not padded.
pub fn aligned(rows: &[impl AsRef<[String]>]) -> String {
    padded(rows, 2).iter().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// Formats rows as the lines of a table without borders. Each column, including the last, is followed by
/// `gap` spaces.
pub fn padded(rows: &[impl AsRef<[String]>], gap: u16) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows.iter().map(AsRef::as_ref));
    for (at, column) in table.column_iter_mut().enumerate() {
        // comfy-table makes an empty column one character wide.
        let is_empty = rows.iter().all(|row| row.as_ref().get(at).is_none_or(String::is_empty));
        column.set_padding((0, gap.saturating_sub(is_empty.into())));
    }
    table.lines().collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn wide_characters_occupy_two_terminal_columns_in_a_table() {
        let rows = [["名前", "a"], ["x", "b"]].map(|row| row.map(str::to_owned));
        assert_eq!(aligned(&rows), "名前  a\nx     b\n");
    }

    #[test]
    fn very_long_table_cell_is_not_truncated() {
        let rows = [["a".to_owned(), "x".repeat(100_000)]];
        assert_eq!(aligned(&rows).matches('x').count(), 100_000);
    }

    proptest! {
        #[test]
        fn cells_are_padded_to_the_widest_of_their_column(
            rows in prop::collection::vec(prop::array::uniform3("[a-cé… ]{0,3}"), 0..4),
            gap in 1..4_u16,
        ) {
            let width = |at: usize| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
            let pad = |(at, cell): (usize, &String)| format!("{cell:0$}", width(at) + usize::from(gap));
            let expected: Vec<String> = rows.iter().map(|row| row.iter().enumerate().map(pad).collect()).collect();
            prop_assert_eq!(padded(&rows, gap), expected);
        }
    }
}
