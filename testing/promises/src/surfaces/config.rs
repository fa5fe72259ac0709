//! Configuration keys that `zabra server --check` recognizes.

use crate::Result;
use crate::entries::Entries;
use crate::subject::Subject;

/// A made-up configuration key that no release knows. The server's warning about this key shows what a
/// warning about an unknown key looks like.
const CONTROL: &str = "zzzzzzzzzzzzzzzzzzzz";

/// Returns the configuration keys in `recorded` that the server still recognizes. If `recorded` is `None`,
/// tests the keys that `zabra config-keys` prints instead.
pub(super) fn observe(subject: &Subject, recorded: Option<&Entries>) -> Result<Entries> {
    let zabra = subject.zabra()?;
    let keys = match recorded {
        Some(keys) => keys.clone(),
        None => documented_keys(&zabra.run("config-keys")?.success()?),
    };
    let lines: String = keys.iter().chain([CONTROL]).map(|key| format!("{}\n", line(key))).collect();
    zabra.write("zoo.cfg", &lines)?;
    let output = zabra.run("server --check zoo.cfg")?;
    recognized(&keys, &format!("{}{}", output.stdout, output.stderr))
}

fn documented_keys(reference: &str) -> Entries {
    let rows = reference.lines().filter_map(|row| row.strip_prefix("| `")?.split_once('`'));
    rows.map(|(key, _)| key.to_owned()).collect()
}

/// Returns a `zoo.cfg` line that sets `key`. The value need not be valid, because the caller only checks
/// whether the server reports the key as unknown.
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
    fn config_key_is_classified_as_unrecognized_if_the_report_says_no_such_key() {
        let keys = Entries::parse("gone\nkept\nquiet");
        let report = "zoo.cfg:1: gone=1: no such key; did you mean done?\nzoo.cfg:2: kept=1: not a path\n";
        assert!(recognized(&keys, report).is_err());
        let report = format!("{report}zoo.cfg:4: {CONTROL}=1: no such key\n");
        assert_eq!(recognized(&keys, &report).unwrap(), Entries::parse("kept\nquiet"));
    }
}
