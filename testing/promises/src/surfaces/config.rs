//! Configuration keys that `zabra server --check` recognizes.

use crate::Result;
use crate::entries::Entries;
use crate::subject::Subject;

/// A configuration key that no release has. The server's warning about it is used to recognize warnings about
/// other unknown keys.
const CONTROL: &str = "zzzzzzzzzzzzzzzzzzzz";

/// Returns the keys in `recorded` that the server still recognizes. The server cannot list its keys, so if
/// `recorded` is `None`, the candidates come from the configuration reference.
pub(super) fn observe(subject: &Subject, recorded: Option<&Entries>) -> Result<Entries> {
    let keys = match recorded {
        Some(keys) => keys.clone(),
        None => documented_keys(&subject.read("docs/reference/configuration.md")?),
    };
    let zabra = subject.zabra()?;
    let lines: String = keys.iter().chain([CONTROL]).map(|key| format!("{}\n", line(key))).collect();
    zabra.write("zoo.cfg", &lines)?;
    let output = zabra.run("server --check zoo.cfg")?;
    recognized(&keys, &format!("{}{}", output.stdout, output.stderr))
}

fn documented_keys(reference: &str) -> Entries {
    let rows = reference.lines().filter_map(|row| row.strip_prefix("| `")?.split_once('`'));
    rows.map(|(key, _)| key.to_owned()).collect()
}

/// Returns a `zoo.cfg` line for the key. The value need not be valid, because only unknown keys matter.
fn line(key: &str) -> String {
    format!("{}=1", key.replace('*', "1"))
}

fn recognized(keys: &Entries, report: &str) -> Result<Entries> {
    // A suggestion such as "; did you mean tickTime?" may follow the notice.
    let notice = |key: &str| {
        let marker = format!(" {}: ", line(key));
        report.lines().find_map(|row| row.split_once(&marker)?.1.split([';', '.', ',']).next())
    };
    let unknown = notice(CONTROL).ok_or_else(|| {
        format!(
            "`zabra server --check` did not report the unknown key as `{}: MESSAGE`:\n{report}",
            line(CONTROL)
        )
    })?;
    Ok(keys.iter().filter(|key| notice(key) != Some(unknown)).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_key_counts_as_unrecognized_if_it_triggers_the_unknown_key_warning() {
        let keys = Entries::parse("gone\nkept\nquiet");
        let report = "zoo.cfg:1: gone=1: no such key; did you mean done?\nzoo.cfg:2: kept=1: not a path\n";
        assert!(recognized(&keys, report).is_err());
        let report = format!("{report}zoo.cfg:4: {CONTROL}=1: no such key\n");
        assert_eq!(recognized(&keys, &report).unwrap(), Entries::parse("kept\nquiet"));
    }
}
