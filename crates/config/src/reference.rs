//! Generates the reference of the keys from the key table.

use std::fmt::Write;

use super::keys::reload::ReloadClass;
use super::keys::{self, Key, KeyScope, KeySupport};

/// Returns Markdown tables that list every key with its meaning and support status. In the book and the
/// packages, they replace the index in `docs/reference/configuration.md`.
pub fn reference() -> String {
    let mut page = String::from(LEGEND);
    for section in keys::SECTIONS {
        let _ = write!(
            page,
            "\n## {}\n\n| Key | Given as | Default | Unit | Meaning | Supported | Reload |\n",
            section.title
        );
        page.push_str("|---|---|---|---|---|---|---|\n");
        for key in section.keys {
            page.push_str(&row(key));
        }
    }
    page
}

const LEGEND: &str = "\
## Keys

*Given as* shows where a key can be set: in the `file`, as a `flag` (`-Dzookeeper.key=value`), or as a `bare flag`
(`-Dkey=value`, without the prefix). *Supported* shows the level of support:

| Supported | Meaning |
|---|---|
| yes | The key is fully supported. |
| ensemble | The key is supported, but only affects ensemble members. |
| not yet | The key is accepted with a notice, but the feature is not implemented yet. |
| no effect | The key is accepted with a notice. It tunes something that only the Java server has. |

*Reload* shows when a changed value takes effect after a [reload](../operate/reload.md): `at once`, for `new connections`,
or only after a `restart`.
";

fn row(key: &Key) -> String {
    let given = match key.reach {
        KeyScope::File => "file",
        KeyScope::Property => "file, flag",
        KeyScope::Bare => "bare flag",
        KeyScope::Both => "file, flag, bare flag",
    };
    let (here, why) = match key.class {
        KeySupport::Honoured => ("yes", None),
        KeySupport::Ensemble => ("ensemble", None),
        KeySupport::NotYet => ("not yet", None),
        KeySupport::JavaOnly(why) => ("no effect", Some(why)),
    };
    let name = match key.name {
        family if key.is_family() && ["server.", "group.", "weight.", "authProvider."].contains(&family) => {
            format!("`{family}N`")
        }
        family if key.is_family() => format!("`{family}*`"),
        name => format!("`{name}`"),
    };
    let aliases: String = key.aliases.iter().map(|alias| format!(", not `{alias}`")).collect();
    let about = match why {
        Some(why) => format!("{}.", capitalized(why)),
        None => key.about.to_owned(),
    };
    let reload = match key.reload_class() {
        ReloadClass::AtOnce => "at once",
        ReloadClass::NewConnections => "new connections",
        ReloadClass::Restart => "restart",
        ReloadClass::NoEffect => "",
    };
    let cells = [&format!("{name}{aliases}"), given, key.default, key.unit, &about, here, reload];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}
