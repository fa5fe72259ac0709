//! Lists the field paths and types in the commands' `--json` output, by running the commands.

use crate::entries::Entries;
use crate::fixtures::{Cloud, Ensemble, Standalone};
use crate::program::{Output, wait_for};
use crate::subject::Subject;
use crate::{Result, shape};

/// The `zabra shell` commands whose JSON output is checked, in the order they run. Each string is one shell
/// session, with `; ` between its commands.
const SHELL: &[&str] = &[
    "create /app {\"key\":1}",
    "create -p /app/a/b text",
    "create -s /app/job- text",
    "set /app/a text",
    "set -s /app/a text",
    "set --dry-run /app/a text",
    "get /app",
    "get -s /app",
    "get /missing",
    "create /app",
    "get",
    "no-such-command",
    "stat /app",
    "ls /app",
    "ls -s /app",
    "ls -R /app",
    "ls2 /app",
    "tree /app",
    "tree --data /app",
    "view /app",
    "view /app/a",
    "find /app job",
    "grep text /app",
    "getAcl /app",
    "getAcl -s /app",
    "setAcl -s /app world:anyone:cdrwa",
    "getAllChildrenNumber /app",
    "setquota -n 100 /app",
    "listquota /app",
    "delquota /app",
    "sync /app",
    "config",
    "version",
    "help",
    "help ls",
    "export /app",
    "export /app export.json",
    "import export.json /imported",
    "cp --dry-run /app /copy",
    "cp /app /copy",
    "mv /copy /moved",
    "delete /moved/a/b",
    "deleteall --dry-run /moved",
    "deleteall --yes /moved",
    "addauth digest user:password; whoami",
    "create -e /ephemeral; getEphemerals",
    "create -e /owned; sessions",
    "create /lock; create -e -s /lock/lock-; create -e -s /lock/lock-; locks /lock",
    "addWatch /app; set /app/a changed; removewatches /app",
    "version; history",
    "printwatches",
    "version; redo 0",
    "connect",
    "close",
];

/// The command lines to run against a standalone server. `SERVER` is replaced by its client address and
/// `ADMIN` by the address of its admin server.
const STANDALONE: &[&str] = &[
    "status --json SERVER",
    "status --json ADMIN",
    "connection-check --json SERVER",
    "tls-check --json SERVER",
    "data log --json data/version-2/log.1",
    "data snapshot --json data/version-2/snapshot.0",
    "data export data/version-2/snapshot.0",
];

/// The command lines to run against an ensemble. `SERVER` is replaced by the address of server 1. Server 4
/// starts as an observer.
const ENSEMBLE: &[&str] = &[
    "ensemble status --json --dir ensemble",
    "shell -s SERVER --json config",
    "ensemble plan --json -s SERVER",
    "ensemble plan promote 4 --json -s SERVER",
    "ensemble plan remove 4 --json -s SERVER",
    "ensemble promote 4 --yes --json -s SERVER",
    "ensemble remove 4 --yes --json -s SERVER",
    "shell -s SERVER --json reconfig -remove 4",
];

const CORRAL: &[&str] = &["ls --json", "hosts --json", "image ls --json"];

/// Arguments for the shortest possible `zabra bench` run. Only the structure of its JSON output is checked.
const BENCH: &str = "--json --op get --load 1x1 --nodes 1 --warm-up 0 --seconds 1";

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let mut entries = Entries::default();
    observe_standalone(&mut entries, subject)?;
    observe_ensemble(&mut entries, subject)?;
    let cloud = Cloud::start(subject)?;
    for command in CORRAL {
        add(&mut entries, &format!("corral {command}"), &cloud.corral.run(command)?)?;
    }
    Ok(entries)
}

fn observe_standalone(entries: &mut Entries, subject: &Subject) -> Result<()> {
    let server = Standalone::start(subject)?;
    for session in SHELL {
        add(
            entries,
            &format!("zabra shell --json '{session}'"),
            &server.shell(&session.replace("; ", "\n"))?,
        )?;
    }
    observe_watch(entries, &server)?;
    let admin = format!("http://127.0.0.1:{}", server.admin_port);
    for command in STANDALONE {
        let arguments = command.replace("SERVER", &server.address).replace("ADMIN", &admin);
        add(entries, &format!("zabra {command}"), &server.zabra.run(&arguments)?)?;
    }
    let result = server.zabra.run(&format!("bench run -s {} {BENCH}", server.address))?;
    add(entries, "zabra bench run --json", &result)?;
    add(entries, "zabra bench floor --json", &server.zabra.run(&format!("bench floor {BENCH}"))?)?;
    server.zabra.write("result.json", &result.stdout)?;
    add(entries, "zabra bench diff --json", &server.zabra.run("bench diff --json result.json result.json")?)
}

fn observe_watch(entries: &mut Entries, server: &Standalone) -> Result<()> {
    let mut printed = String::new();
    let _watcher = server.zabra.start(&format!("shell -s {} --json watch /app", server.address), || {
        server.shell("set /app/a watched")?.success()?;
        printed = server.zabra.printed()?;
        Ok(printed.contains("/app/a") && printed.ends_with('\n'))
    })?;
    for line in printed.lines() {
        shape::add(entries, "zabra shell --json 'watch /app'", &serde_json::from_str(line)?);
    }
    Ok(())
}

fn observe_ensemble(entries: &mut Entries, subject: &Subject) -> Result<()> {
    let ensemble = Ensemble::start(subject)?;
    shape::add(entries, "zabra ensemble up --json", &ensemble.report);
    for command in ENSEMBLE {
        // A membership change may trigger an election.
        wait_for("the ensemble to serve", || {
            Ok((ensemble.zabra.run("ensemble status --dir ensemble")?.code == Some(0)).then_some(()))
        })?;
        add(
            entries,
            &format!("zabra {command}"),
            &ensemble.zabra.run(&command.replace("SERVER", &ensemble.address))?,
        )?;
    }
    let zabra = ensemble.stop();
    for command in ["ensemble recover --json", "ensemble recover --json --to recovered"] {
        add(
            entries,
            &format!("zabra {command}"),
            &zabra.run(&format!("{command} ensemble/server.1/zoo.cfg"))?,
        )?;
    }
    Ok(())
}

fn add(entries: &mut Entries, label: &str, output: &Output) -> Result<()> {
    // The shell reports errors as JSON on standard error.
    let errors: Vec<_> = output.stderr.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    errors.iter().for_each(|error| shape::add(entries, &format!("{label} stderr"), error));
    if errors.is_empty() || !output.stdout.is_empty() {
        output.documents()?.iter().for_each(|document| shape::add(entries, label, document));
    }
    Ok(())
}
