//! The scripts in `bin/`: their names, the commands of `zkServer.sh`, and the environment variables they mention.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::Result;
use crate::entries::Entries;
use crate::subject::Subject;

/// The name prefixes of the environment variables that users can set for the `bin/` scripts. Used to tell
/// these variables from the scripts' internal shell variables.
const VARIABLE_PREFIXES: [&str; 8] =
    ["ZOO", "ZABRA", "JMXDISABLE", "JMXPORT", "JVM", "SERVER_", "CLIENT_", "CLASSPATH"];

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let mut entries = Entries::default();
    for file in fs::read_dir(subject.checkout.join("bin"))? {
        let file = file?;
        if file.path().is_dir() {
            continue;
        }
        let name = format!("bin/{}", file.file_name().display());
        let is_executable = fs::metadata(file.path())?.permissions().mode() & 0o100 != 0;
        entries.extend(is_executable.then(|| format!("{name} is executable")));
        add_contents(&mut entries, &name, &subject.read(&name)?);
        entries.add(name);
    }
    Ok(entries)
}

fn add_contents(entries: &mut Entries, name: &str, script: &str) {
    for line in script.lines().filter(|line| !line.trim_start().starts_with('#')) {
        // Variables are not tied to a script, because code may move into zkEnv.sh.
        let words = line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let variables = words.filter(|word| VARIABLE_PREFIXES.iter().any(|prefix| word.starts_with(prefix)));
        entries.extend(variables.map(|variable| format!("variable {variable}")));
        if let Some((_, usage)) = line.split_once("Usage: $0 ")
            && let Some((_, rest)) = usage.split_once('{')
            && let Some((commands, _)) = rest.split_once('}')
        {
            entries.extend(commands.split('|').map(|command| format!("{name} {command}")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_scan_finds_commands_and_variables_but_ignores_comments() {
        let mut entries = Entries::default();
        add_contents(&mut entries, "s", "# $ZOO_OLD\necho \"Usage: $0 {start|stop}\" ${ZOOCFG:-$HOME}");
        assert_eq!(entries, Entries::parse("s start\ns stop\nvariable ZOOCFG"));
    }
}
