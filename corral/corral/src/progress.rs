//! Progress bars for long copies. They are drawn on stderr, and only if it is a terminal.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Returns a bar that counts from 0 to 100, and disappears when it is dropped.
pub(crate) fn percent() -> ProgressBar {
    styled(ProgressBar::new(100), "{bar:40} {pos}%  {elapsed}")
}

/// Returns a bar that counts bytes, and disappears when it is dropped.
pub(crate) fn bytes(total: Option<u64>) -> ProgressBar {
    let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
    styled(bar, "{bar:40} {bytes} of {total_bytes}  {bytes_per_sec}")
}

fn styled(bar: ProgressBar, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template should be valid");
    bar.with_style(style).with_finish(ProgressFinish::AndClear)
}
