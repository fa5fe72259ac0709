//! Generates shell completion scripts and man pages from the definition of the command line.

use std::path::Path;

use clap::CommandFactory as _;
use clap_complete::Shell;
use clap_mangen::Man;
use corral_daemon::Failure;

use super::Cli;

/// Returns the completion script for `shell`.
pub(crate) fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "corral", &mut script);
    String::from_utf8_lossy(&script).trim_end().to_owned()
}

/// Writes one page for each command into `directory`.
pub(crate) fn write_man_pages(directory: &Path) -> Result<(), Failure> {
    zabra_cli::man_pages::write(Cli::command(), directory, |command, out| Man::new(command).render(out))
        .map_err(Failure::file("write into", directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_and_man_pages_cover_nested_commands() {
        assert!(completions(Shell::Bash).contains("--proxy-protocol"));
        let directory = tempfile::tempdir().unwrap();
        write_man_pages(directory.path()).unwrap();
        let exists = |page: &str| directory.path().join(page).exists();
        assert!(exists("corral.1") && exists("corral-lb-create.1") && !exists("corral-man-pages.1"));
    }
}
