//! Describes the container image's environment variables by recording how each affects the generated
//! `zoo.cfg` and `myid`.

use std::fs;

use crate::Result;
use crate::entries::Entries;
use crate::subject::Subject;

/// An invalid `zoo.cfg` line. It makes the container's entry point write its files and then exit without
/// opening a port.
const INVALID: &str = "maxSessionTimeout=invalid";

const BASELINE: &[(&str, &str)] = &[
    ("ZOO_CONF_DIR", "conf"),
    ("ZOO_DATA_DIR", "data"),
    ("ZOO_DATA_LOG_DIR", "log"),
    ("ZOO_CFG_EXTRA", INVALID),
];

/// Container environment variables with non-default values. The entry point is run separately for each inner
/// list.
const VARIABLES: &[&[(&str, &str)]] = &[
    &[("ZABRA_AUTH", "digest:super:example")],
    &[("ZOO_4LW_COMMANDS_WHITELIST", "ruok")],
    &[("ZOO_ADMINSERVER_ENABLED", "false")],
    &[("ZOO_AUTOPURGE_PURGEINTERVAL", "7")],
    &[("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "7")],
    &[("ZOO_INIT_LIMIT", "7")],
    &[("ZOO_MAX_CLIENT_CNXNS", "7")],
    &[("ZOO_MY_ID", "7")],
    &[("ZOO_PORT", "7777"), ("ZOO_SERVERS", "server.1=127.0.0.1:2888:3888")],
    &[("ZOO_SERVERS", "server.1=127.0.0.1:2888:3888;2181")],
    &[("ZOO_STANDALONE_ENABLED", "false")],
    &[("ZOO_SYNC_LIMIT", "7")],
    &[("ZOO_TICK_TIME", "777")],
];

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let baseline = generated(subject, &[&[]])?;
    let mut entries: Entries = baseline.iter().map(|line| format!("the baseline writes {line}")).collect();
    let mut add = |variables: &[(&str, &str)], lines: Entries| {
        let changed = lines.iter().filter(|line| !baseline.contains(line));
        entries.extend(changed.map(|line| format!("{} writes {line}", label(variables))));
    };
    for variables in VARIABLES {
        add(variables, generated(subject, &[variables])?);
    }
    let renew = [("ZOO_CFG_RENEW", "true"), ("ZOO_TICK_TIME", "777")];
    add(&renew, generated(subject, &[&[], &renew])?);
    Ok(entries)
}

/// Runs the container's entry point once for each set of environment variables in `starts`, reusing the same
/// directories. Returns the lines of the resulting `zoo.cfg` and `myid`.
fn generated(subject: &Subject, starts: &[&[(&str, &str)]]) -> Result<Entries> {
    // Started as root, the entry point runs itself again as user 1000, who may be unable to enter the checkout.
    let zabra = subject.zabra()?.for_any_user()?;
    let mut stderr = String::new();
    for variables in starts {
        stderr = zabra.run_with("container start-foreground", "", &[BASELINE, variables].concat())?.stderr;
    }
    let mut lines = Entries::default();
    for file in ["conf/zoo.cfg", "data/myid"] {
        let text = fs::read_to_string(zabra.directory().join(file)).map_err(|error| {
            format!("`zabra container start-foreground` did not write {file}: {error}\n{stderr}")
        })?;
        lines.extend(Entries::parse(&text).iter().map(|line| format!("{file}: {line}")));
    }
    Ok(lines)
}

fn label(variables: &[(&str, &str)]) -> String {
    variables.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}
