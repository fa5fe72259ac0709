//! Commands, arguments and flags, read from the help output of the binaries.

use crate::Result;
use crate::entries::Entries;
use crate::fixtures::Standalone;
use crate::program::Program;
use crate::subject::Subject;

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let mut entries = Entries::default();
    let server = Standalone::start(subject)?;
    crawl(&mut entries, &server.zabra, "zabra")?;
    // The help hides this command, but the container image and the Helm chart call it.
    crawl(&mut entries, &server.zabra, "zabra container")?;
    crawl(&mut entries, &subject.corral()?, "corral")?;

    for command in server.shell("help")?.json()?.as_array().into_iter().flatten() {
        let name = format!("zabra shell {}", command["command"].as_str().unwrap_or_default());
        for option in command["options"].as_array().into_iter().flatten() {
            let value = if option["value"].is_string() { " VALUE" } else { "" };
            entries.add(format!("{name} {}{value}", option["option"].as_str().unwrap_or_default()));
        }
        entries.add(name);
    }
    Ok(entries)
}

/// Adds the arguments and flags of a command, such as `zabra data`, and of all its subcommands to `entries`.
fn crawl(entries: &mut Entries, program: &Program, command: &str) -> Result<()> {
    let arguments = command.split_once(' ').map_or("", |(_, arguments)| arguments);
    let help = program.run(&format!("{arguments} -h"))?.success()?;
    for subcommand in parse_help(entries, command, &help) {
        crawl(entries, program, &format!("{command} {subcommand}"))?;
    }
    Ok(())
}

/// Adds the arguments and flags on one help page to `entries` and returns the subcommands that the page
/// lists. Descriptions and value names are ignored.
fn parse_help(entries: &mut Entries, command: &str, help: &str) -> Vec<String> {
    entries.add(command);
    let (mut subcommands, mut section, mut position) = (Vec::new(), "", 0);
    for (line, description) in rows(help) {
        let term = line.trim();
        if !line.starts_with(' ') {
            section = term;
        } else if section == "Commands:" || section.ends_with(" commands:") {
            subcommands.extend((term != "help").then(|| term.to_owned()));
        } else if section == "Arguments:" {
            position += 1;
            let argument = format!("{command} argument {position}");
            entries.extend(term.starts_with('<').then(|| format!("{command} requires argument {position}")));
            entries.extend(term.ends_with("...").then(|| format!("{argument} repeats")));
            add_annotations(entries, &argument, &description);
            entries.add(argument);
        } else if section.ends_with(':') && term.starts_with('-') {
            let value = match term {
                _ if term.contains("[=") => "[=VALUE]",
                _ if term.split(' ').any(|word| !word.starts_with('-')) => " VALUE",
                _ => "",
            };
            let flags: Vec<_> = term.split([' ', ',', '[']).filter(|word| word.starts_with('-')).collect();
            entries.extend(flags.iter().map(|flag| format!("{command} {flag}{value}")));
            add_annotations(entries, &format!("{command} {}", flags[flags.len() - 1]), &description);
        }
    }
    // Only the usage line shows which flags are mandatory.
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap_or_default();
    let mandatory = usage.split(' ').filter(|word| word.starts_with('-'));
    entries.extend(mandatory.map(|flag| format!("{command} requires {flag}")));
    subcommands
}

/// Splits a help page into rows, each an indented command, argument or flag with its description.
/// Descriptions that wrap over several lines are joined.
fn rows(help: &str) -> Vec<(&str, String)> {
    let mut rows: Vec<(&str, String)> = Vec::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        match rows.last_mut() {
            Some((_, description)) if indent > 6 => *description = format!("{description} {}", line.trim()),
            _ => {
                let end = line[indent..].find("  ").map_or(line.len(), |length| indent + length);
                rows.push((&line[..end], line[end..].trim().to_owned()));
            }
        }
    }
    rows
}

/// Adds the possible values, environment variable and default that clap appends to a description.
fn add_annotations(entries: &mut Entries, owner: &str, description: &str) {
    let annotation = |name: &str| {
        let (_, rest) = description.split_once(&format!("[{name}: "))?;
        Some(rest.split_once(']')?.0)
    };
    for value in annotation("possible values").into_iter().flat_map(|values| values.split(", ")) {
        entries.add(format!("{owner} accepts {value}"));
    }
    entries.extend(
        annotation("env").map(|variable| format!("{owner} reads {}", variable.trim_end_matches('='))),
    );
    // A default value that contains spaces is a description rather than a literal. It is skipped, because it
    // may be reworded.
    let default = annotation("default").filter(|value| !value.contains(' '));
    entries.extend(default.map(|value| format!("{owner} defaults to {value}")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_page_is_parsed_into_commands_arguments_and_options() {
        let help = "About\n\nUsage: x [OPTIONS] --to <DIR> <FILE>...\n\nCommands:\n  up    Starts\n  help  Help\n\n\
                    VM commands:\n  ls  Lists\n\n\
                    Arguments:\n  <FILE>...  Files\n\nOptions:\n  -p, --port <N>  Port\n                  [default: 80]\n      \
                    --to <DIR>  Target [default: any free one] [possible values: a, b]\n      --json  JSON\n";
        let mut entries = Entries::default();
        assert_eq!(parse_help(&mut entries, "x", help), ["up", "ls"]);
        let expected = "x\nx argument 1\nx argument 1 repeats\nx requires argument 1\nx requires --to\nx -p VALUE\n\
                        x --port VALUE\nx --port defaults to 80\nx --to VALUE\nx --to accepts a\nx --to accepts b\nx --json";
        assert_eq!(entries, Entries::parse(expected));
    }
}
