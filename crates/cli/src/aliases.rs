//! Lets users type the names that other programs have for common subcommands.

use clap::Command;

/// The names in each group mean the same.
const SYNONYMS: [&[&str]; 3] = [&["ls", "list"], &["rm", "remove", "delete"], &["log", "logs"]];

/// Gives the subcommands at all levels their synonyms as hidden aliases. A name that is in use keeps its meaning.
pub fn with_synonyms(mut command: Command) -> Command {
    for group in SYNONYMS {
        let free: Vec<_> =
            group.iter().copied().filter(|name| command.find_subcommand(name).is_none()).collect();
        let target = group.iter().find(|name| command.get_subcommands().any(|it| it.get_name() == **name));
        command = command.mut_subcommands(|subcommand| match target {
            Some(name) if subcommand.get_name() == *name => subcommand.aliases(free.iter().copied()),
            _ => subcommand,
        });
    }
    command.mut_subcommands(with_synonyms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synonyms_reach_nested_commands_and_leave_used_names_alone() {
        let nested = [Command::new("list"), Command::new("rm"), Command::new("drop").alias("remove")];
        let command = with_synonyms(Command::new("x").subcommand(Command::new("lb").subcommands(nested)));
        for (typed, meant) in [("ls", "list"), ("delete", "rm"), ("remove", "drop")] {
            let matches = command.clone().try_get_matches_from(["x", "lb", typed]).unwrap();
            assert_eq!(matches.subcommand_matches("lb").unwrap().subcommand_name(), Some(meant));
        }
    }
}
