//! Checks that a generated command reference page matches a program's clap definition.

use std::fs;
use std::path::Path;

use clap_markdown::MarkdownOptions;

/// The environment variable that makes the check regenerate the reference page before comparing it.
const REWRITE: &str = "ZABRA_REWRITE_DOCS";

/// Escapes each `<` outside of code spans, because Markdown takes a placeholder such as `<zxid>` for an HTML tag.
fn escape_tags(markdown: &str) -> String {
    let parts = markdown.split('`').enumerate();
    let parts = parts.map(
        |(index, part)| if index.is_multiple_of(2) { part.replace('<', "&lt;") } else { part.to_owned() },
    );
    parts.collect::<Vec<_>>().join("`")
}

/// Compares the page at `path` with the reference generated from `command`.
///
/// # Panics
///
/// Panics if the page is out of date.
pub fn check_command_reference(command: &clap::Command, path: &Path) {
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
    let page = format!(
        "# The `{name}` command\n\nThis page is generated from the program's help. `{name} COMMAND --help` prints \
         the same text.\n\n## {}\n",
        commands.trim_end().replace("\n\n\n\n", "\n\n")
    );
    if std::env::var_os(REWRITE).is_some() {
        fs::write(path, &page).expect("the page is writable");
    }
    assert!(
        fs::read_to_string(path).is_ok_and(|committed| committed == page),
        "{} is out of date; run this test with {REWRITE}=1 and review the difference",
        path.display()
    );
}
