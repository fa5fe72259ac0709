//! The reference pages that are generated when the book is built. The repository has only an index of each.

use std::path::Path;
use std::{env, fs};

use clap_markdown::MarkdownOptions;

/// The environment variable in which `cargo xtask book` names the directory for the full pages.
const OUTPUT: &str = "ZABRA_REFERENCES";
/// In a page that has this line, only the text below it is the index. `packaging/docs` looks for it too.
const INDEX_MARK: &str = "<!-- index -->\n";

/// Checks that the index at `page`, a path in the repository, lists exactly `names`. Hands `full_text` to the book, if one is
/// being built, after any text that precedes the index.
///
/// The name of the calling test must contain `reference_index`, by which `cargo xtask book` selects it.
///
/// # Panics
///
/// Panics if the index is out of date.
pub fn check_reference(page: &str, names: &[&str], full_text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page);
    let text = fs::read_to_string(path).expect("the index is readable");
    let (introduction, index) = text.split_once(INDEX_MARK).unwrap_or(("", text.as_str()));
    let (missing, unknown) = compare(index, names);
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "{page} is out of date; add {missing:?} to its table, and remove {unknown:?}"
    );
    if let Some(directory) = env::var_os(OUTPUT) {
        let file = Path::new(&directory).join(page);
        fs::create_dir_all(file.with_file_name(""))
            .and_then(|()| fs::write(&file, format!("{introduction}{full_text}")))
            .expect("the book's directory is writable");
    }
}

/// Returns the names that `index` lacks, and its entries that match no name. The entries are the code spans in the last
/// column of a table. One that ends in `*` is a prefix.
fn compare(index: &str, names: &[&str]) -> (Vec<String>, Vec<String>) {
    let cells = index.lines().filter_map(|row| row.strip_suffix('|')?.rsplit('|').next());
    let entries: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let matches =
        |entry: &str, name: &str| entry.strip_suffix('*').map_or(entry == name, |it| name.starts_with(it));
    let missing = names.iter().filter(|name| !entries.iter().any(|entry| matches(entry, name)));
    let unknown = entries.iter().filter(|entry| !names.iter().any(|name| matches(entry, name)));
    (missing.map(|&it| it.to_owned()).collect(), unknown.map(|&it| it.to_owned()).collect())
}

/// Escapes each `<` outside of code spans, because Markdown takes a placeholder such as `<zxid>` for an HTML tag.
fn escape_tags(markdown: &str) -> String {
    let parts = markdown.split('`').enumerate();
    let parts = parts.map(
        |(index, part)| if index.is_multiple_of(2) { part.replace('<', "&lt;") } else { part.to_owned() },
    );
    parts.collect::<Vec<_>>().join("`")
}

/// Calls [`check_reference`] with the visible subcommands of `command`, and a page with the help of all commands.
///
/// # Panics
///
/// Panics if the index is out of date.
pub fn check_command_reference(page: &str, command: &clap::Command) {
    let name = command.get_name();
    let options = MarkdownOptions::new().show_footer(false).show_table_of_contents(false);
    let generated = clap_markdown::help_markdown_command_custom(command, &options);
    let (_title, commands) = generated.split_once("\n## ").expect("each command has a heading");
    // `clap_markdown` emits level-6 headings, which would add three entries per command to the page's
    // outline.
    let commands = escape_tags(&commands.replace("###### ", ""));
    // `clap_markdown` also puts the parent commands before a usage text that already names them.
    let lines = commands.lines().map(|line| match line.rfind(&format!(" {name} ")) {
        Some(at) if line.starts_with("**Usage:**") => format!("**Usage:** `{}\n", &line[at + 1..]),
        _ => format!("{line}\n"),
    });
    let commands: String = lines.collect();
    let text = format!(
        "# The `{name}` command\n\nThis page is generated from the program's help. `{name} COMMAND --help` prints \
         the same text.\n\n## {}\n",
        commands.trim_end().replace("\n\n\n\n", "\n\n")
    );
    let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
    check_reference(page, &visible.map(clap::Command::get_name).collect::<Vec<_>>(), &text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_unknown_entries_are_reported() {
        let index =
            "Run `ls`.\n\n| Task | Names |\n|---|---|\n| Like `rm` | `up`, `old`, `max.*`, `min.*` |\n";
        let (missing, unknown) = compare(index, &["up", "upgrade", "ls", "rm", "max.cpus"]);
        assert_eq!(missing, ["upgrade", "ls", "rm"]);
        assert_eq!(unknown, ["old", "min.*"]);
    }
}
