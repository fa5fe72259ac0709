//! `zabra man-pages`: generates `zabra.1` and a man page for each command.

use std::path::Path;

use clap::CommandFactory as _;
use clap_mangen::Man;
use zabra_cli::exit::{Code, Failure};

use crate::cli::Cli;
use crate::completions::full_command;

/// Writes the pages into `dir`.
pub(crate) fn run(dir: &Path) -> Result<(), Failure> {
    zabra_cli::man_pages::write(documented(), dir, |command, out| Man::new(command).render(out)).map_err(
        |error| {
            Failure::new(
                Code::Unexpected,
                format!("cannot write the manual pages into {}: {error}", dir.display()),
            )
        },
    )
}

fn documented() -> clap::Command {
    full_command().about(Cli::command().get_about().cloned().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_index_lists_each_command() {
        zabra_testkit::check_command_reference("docs/reference/commands.md", &documented());
    }

    #[test]
    fn reference_index_lists_each_configuration_key() {
        let tables = zabra_config::reference();
        let keys: Vec<&str> =
            tables.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
        zabra_testkit::check_reference("docs/reference/configuration.md", &keys, &tables);
    }

    #[test]
    fn each_visible_command_has_a_man_page() {
        let dir = tempfile::tempdir().unwrap();
        assert!(run(dir.path()).is_ok());
        let page = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap_or_default();
        assert!(page("zabra.1").contains("zabra\\-server(1)"));
        assert!(page("zabra-server.1").contains("\\-\\-join"));
        assert!(page("zabra-shell-deleteall.1").contains("deleteall"));
        assert_eq!(page("zabra-container.1"), "");
    }
}
