//! `zabra ensemble recover`: disaster recovery after a majority of the servers is permanently lost.

mod arguments;
mod create;
mod files;
mod liveness;
mod retire;
mod survey;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use serde_json::json;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::{print, print_stderr};
use zabra_storage::RealDisk;
use zabra_system::{chain, guard};

pub use self::arguments::{RecoverArguments, RetireArguments};
use self::create::RecoveredServer;
use self::files::ServerFiles;
use self::survey::{OldQuorum, Survivor};
use super::children::quoted;
use super::{format_ids, private_file, super_user};

/// Runs `zabra ensemble retire`.
pub(super) fn retire(arguments: &RetireArguments) -> Result<(), Failure> {
    retire::run(arguments)
}

/// Inspects the surviving data directories and, with `--to`, creates a new ensemble from the most up-to-date
/// one.
pub(super) async fn run(arguments: &RecoverArguments) -> Result<(), Failure> {
    let mut places =
        arguments.places.iter().map(|place| ServerFiles::read(place)).collect::<Result<Vec<_>, _>>()?;
    let mut seen = BTreeSet::new();
    places.retain(|place| {
        seen.insert(place.data_dir.canonicalize().unwrap_or_else(|_| place.data_dir.clone()))
    });
    // Lock the directories: writes by a running server would be missing from the new ensemble.
    let mut guards = Vec::new();
    for place in places.iter().filter(|_| arguments.to.is_some()) {
        let guard = guard(&RealDisk, &place.dirs, false, "zabra ensemble recover");
        guards.push(
            guard.map_err(|in_use| Failure::new(Code::Unexpected, format!("{in_use}; stop it first")))?,
        );
    }
    let survivors: Vec<_> = places.into_iter().map(Survivor::inspect).collect();
    let Some(best) = survey::best(&survivors) else {
        print(&if arguments.json {
            survey::json(&survivors).to_string()
        } else {
            survey::table(&survivors)
        })?;
        return Err(Failure::new(
            Code::DataDirectory,
            "none of these directories contains a usable database",
        ));
    };
    let missing = survey::describe_missing_writes(&survivors, best);
    if !arguments.json {
        print(&survey::table(&survivors))?;
        print(&format!("best: {}", best.files.data_dir.display()))?;
        print(&missing)?;
    }
    let mut json = json!({ "survivors": survey::json(&survivors), "missing": missing });
    if let Some(to) = &arguments.to {
        if arguments.keep_sessions && !missing.starts_with(survey::NOTHING_MISSING) {
            return Err(Failure::new(
                Code::Invocation,
                "cannot keep sessions because acknowledged writes may be missing, so two clients could hold the same lock; \
                 pass the zoo.cfg of more servers, or omit --keep-sessions",
            ));
        }
        let target = std::path::absolute(to).unwrap_or_else(|_| to.clone());
        let reason = format!("the ensemble of this server was recovered into {}", target.display());
        check_unused(&survivors, &reason, target.join("myid").exists())?;
        liveness::check_related(&survivors)?;
        let configured = survey::configured(&survivors, best);
        for members in survey::possible_members(&survivors) {
            liveness::check_not_serving(members, configured.client_port.unwrap_or(2181)).await?;
            if let Some(port) = configured.secure_port {
                liveness::check_not_serving_tls(members, port).await?;
            }
        }
        let line = create::line(arguments, &survivors, best)?;
        let renewed = create::create_server(to, line, &survivors, best, arguments.keep_sessions, || {
            retire_all(&survivors, &reason)
        })?;
        if let Err(error) = add_super_user(&renewed.dir) {
            print_stderr(&format!(
                "warning: cannot create a super user for the new server: {error}. Other servers cannot become voters until its zoo.cfg has \
                 DigestAuthenticationProvider.superDigest"
            ));
        }
        json["server"] = json!({
            "id": renewed.server.id.get(),
            "dir": renewed.dir,
            "config": renewed.dir.join("zoo.cfg"),
            "last_zxid": renewed.last.to_string(),
            "clients": renewed.clients,
            "epoch": renewed.timeline.epoch.get(),
            "sessions_ended": renewed.timeline.sessions_ended,
            "ephemerals_removed": renewed.timeline.ephemerals_removed,
            "auth_file": super_user::login_file(&renewed.dir),
        });
        if !arguments.json {
            print(&format_next_steps(&renewed))?;
        }
        print_stderr(&renewed.timeline.to_string());
        warn(&survivors);
    } else {
        print_stderr(
            "nothing was changed; pass --to DIR to create the first server of a new ensemble in DIR",
        );
    }
    if arguments.json { print(&json.to_string()) } else { Ok(()) }
}

/// Fails if a directory has already been recovered into another ensemble. Recovering it twice would create
/// two diverging ensembles that clients could alternate between.
fn check_unused(survivors: &[Survivor], reason: &str, is_complete: bool) -> Result<(), Failure> {
    for survivor in survivors {
        let dir = &survivor.files.data_dir;
        let before = retire::reason_in(dir).filter(|before| before.contains("was recovered into"));
        // Allow rerunning the same command after an interruption.
        if let Some(before) = before.filter(|before| before != reason || is_complete) {
            let text = format!(
                "{0}: {before}. Start that server instead. If it is permanently lost and you need to recover again, run: mv {0}/myid.retired {0}/myid",
                dir.display()
            );
            return Err(Failure::new(Code::Invocation, text));
        }
    }
    Ok(())
}

/// Prevents all old servers from starting again. Directories on a read-only file system only produce a
/// warning.
fn retire_all(survivors: &[Survivor], reason: &str) -> Result<(), Failure> {
    for dir in survivors.iter().map(|survivor| &survivor.files.data_dir) {
        match retire::retire(dir, reason) {
            Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => print_stderr(&format!(
                "{} is read-only, so the old server cannot be retired: never start it again",
                dir.display()
            )),
            done => done.map_err(|error| retire::unusable(dir, &error))?,
        }
    }
    Ok(())
}

/// Ensures that the new server has a super user, which is needed to promote other servers.
fn add_super_user(dir: &Path) -> io::Result<()> {
    let file = dir.join("zoo.cfg");
    let text = fs::read(&file)?;
    let config = super_user::load_settings(&file, &text).map_err(|error| io::Error::other(chain(&error)))?;
    match super_user::provide(&config, dir)? {
        Some(line) => private_file::write(&file, &[&text[..], line.as_bytes()].concat()),
        None => Ok(()),
    }
}

fn format_next_steps(renewed: &RecoveredServer) -> String {
    let RecoveredServer { dir, server, clients: at, last, has_settings, .. } = renewed;
    let place = if server.client.is_some() {
        "--data DIR"
    } else {
        "zoo.cfg, with client TLS settings in CLIENT_JVMFLAGS"
    };
    let settings = if *has_settings {
        ""
    } else {
        "\nNo old zoo.cfg was given. Before starting, copy its settings, such as TLS, limits and extendedTypesEnabled, into the new one."
    };
    let (login, auth) = match super_user::login_file(dir) {
        Some(file) => (
            format!("created; copy its credentials file {} to the new machines", file.display()),
            format!("$(cat {})", quoted(&file)),
        ),
        None => (
            "new servers need the super user's password to become voters".to_owned(),
            "digest:super:PASSWORD".to_owned(),
        ),
    };
    format!(
        "created: server {} in {}, with all transactions up to {last}\n\
         super user:            {login}\n\
         start it:              zabra server {}\n\
         then, on new machines: ZABRA_AUTH={auth} zabra server --join {at} {place}\n\
         clients connect to:    {at}, and to the other servers once they have joined{settings}",
        server.id,
        dir.display(),
        quoted(&dir.join("zoo.cfg")),
    )
}

/// Warns about old servers that could still be started, and what would happen if they were.
fn warn(survivors: &[Survivor]) {
    let elsewhere = liveness::unretired_servers(survivors);
    if elsewhere.is_empty() {
        return;
    }
    print_stderr(
        "These old servers can still be started with their own data. Run `zabra ensemble retire` on their machines first:",
    );
    for server in elsewhere {
        print_stderr(&format!("  server.{}={server}", server.id));
    }
    let who = match liveness::old_quorum(survivors) {
        Some(OldQuorum::Majority(servers)) => {
            format!(
                "If they are started together, servers {} form a majority of the old ensemble",
                format_ids(servers)
            )
        }
        Some(OldQuorum::WithOracle(server)) => {
            format!("With an oracle, server {server} and its observers can keep serving on their own")
        }
        None => return,
    };
    print_stderr(&format!(
        "{who}. They cannot reach the new ensemble, but would serve old data to clients that still connect to them: remove them from all \
         connect strings"
    ));
}
