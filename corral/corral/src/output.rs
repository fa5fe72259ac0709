//! Terminal output: lines, notices and tables of API objects.

pub(crate) use corral_daemon::output::{aligned, print_notice};
pub(crate) use corral_daemon::say;
use serde_json::Value;

/// Prints API objects as JSON, or as a table of the given fields.
pub(crate) fn print_table(rows: &[Value], json: bool, columns: &[&str]) {
    if json {
        return say!("{:#}", Value::from(rows.to_vec()));
    }
    let title = |column: &&str| match column.trim_end_matches("name") {
        "" => "name".to_owned(),
        title => title.to_owned(),
    };
    let mut lines = vec![columns.iter().map(title).collect()];
    lines.extend(rows.iter().map(|row| {
        let cells = columns.iter().map(|column| match &row[*column] {
            Value::Null => "-".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        });
        cells.collect()
    }));
    say!("{}", aligned(&lines));
}
