//! `watch`: prints changes as they happen.

use serde_json::json;
use tokio::time::{Instant, sleep_until};
use zabra_cli::java_time;
use zabra_client::{AddWatchMode, Client, EventType, SessionState, WatchEvent};
use zabra_system::Clock;
use zabra_types::KeeperError;

use super::show;
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::parse::{Grammar, Opt};
use crate::session::fault_of;
use crate::{Shell, format, path};

/// The `watch` command.
pub(super) const COMMANDS: &[Command] = &[Command {
    name: "watch",
    usage: "[--quiet] [--count N] [--seconds N] [path]",
    about: "Print changes to a node and its descendants as they happen, until Ctrl-C",
    grammar: Grammar {
        options: &[
            Opt::long("quiet", "Do not read the data of changed nodes"),
            Opt::long_valued("count", "N", "Stop after N changes"),
            Opt::long_valued("seconds", "N", "Stop after N seconds, or after a duration such as 10m"),
        ],
        ..Grammar::NONE
    },
    arguments: &[Argument::Path],
    arguments_min: 0,
    origin: Origin::Zabra,
    session: SessionUse::Needed,
    run: watch,
}];

/// The maximum length of the data preview, in characters.
const PREVIEW: usize = 60;

fn watch<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let path = call.optional(1).unwrap_or("/");
        path::check(path)?;
        let count = call.count("count")?.unwrap_or(usize::MAX);
        let seconds = call.parsed.value("seconds").map(zabra_cli::duration::parse).transpose();
        let seconds = seconds.map_err(|why| call.bad_value("seconds", format!("--seconds: {why}")))?;
        let end = seconds.and_then(|seconds| Instant::now().checked_add(seconds));
        let client = shell.client()?;
        let mut states = client.states();
        let watch = client.add_watch(path, AddWatchMode::PersistentRecursive).await;
        let mut events = watch.map_err(|error| fault_of(&error, Some(path)))?;
        // Discard the state changes from before the watch was set.
        while states.try_next().is_some() {}
        call.out.note(format!("watching {path}; Ctrl-C stops"));
        let mut seen = 0;
        while seen < count {
            tokio::select! {
                // Report state changes before the events that follow them.
                biased;
                state = states.next() => match state {
                    Some(SessionState::Disconnected) => {
                        call.out.note("connection lost; changes will be missed until the connection is restored");
                    }
                    Some(SessionState::Connected) => {
                        // Watches are restored before any other request, so this response confirms that the
                        // watch is active.
                        if client.exists(path).await.is_ok() {
                            call.out.note("reconnected; watching again");
                        }
                    }
                    Some(state) if state.is_over() => return Err(session_ended_error(path)),
                    Some(_) => {}
                    None => return Err(session_ended_error(path)),
                },
                event = events.next() => {
                    let event = event.filter(|event| !event.kind.is_end()).ok_or_else(|| session_ended_error(path))?;
                    print_event(&client, call, &event).await?;
                    call.out.screen().flush()?;
                    seen += 1;
                }
                () = sleep_until_deadline(end) => return Ok(()),
            }
        }
        Ok(())
    })
}

fn session_ended_error(path: &str) -> Fault {
    Fault::keeper(KeeperError::SessionExpired, Some(path)).hint("use `connect` to open a new session")
}

/// Sleeps until `end`, or forever if it is `None`.
async fn sleep_until_deadline(end: Option<Instant>) {
    match end {
        Some(end) => sleep_until(end).await,
        None => std::future::pending().await,
    }
}

async fn print_event(client: &Client, call: &Call, event: &WatchEvent) -> Result<(), Fault> {
    let path = &event.path;
    let word = match event.kind {
        EventType::NodeCreated => "created",
        EventType::NodeDeleted => "deleted",
        EventType::NodeDataChanged => "changed",
        _ => return Ok(()),
    };
    // This reads the current data, which may already include a later change.
    let read = if event.kind == EventType::NodeDeleted || call.has("quiet") {
        None
    } else {
        match client.get(path).or_null().await {
            Ok(read) => Some(read),
            Err(error) if error.keeper().is_some() => None,
            Err(error) => return Err(fault_of(&error, Some(path))),
        }
    };
    let now = Clock::wall().millis();
    let zxid = event.zxid.map(|zxid| format!("{:#x}", zxid.raw()));
    if call.out.is_json() {
        let mut value = json!({ "time": java_time::iso(now), "event": word, "path": path, "zxid": zxid });
        if let Some((data, stat)) = &read {
            format::put_data(&mut value, data.as_deref());
            value["stat"] = format::stat_json(stat);
        }
        return call.out.json(&value);
    }
    let line = call.out.line().dim(&java_time::time_of_day(now)).plain(" ");
    let line = match event.kind {
        EventType::NodeCreated => line.green(word),
        EventType::NodeDeleted => line.red(word),
        _ => line.yellow(word),
    };
    let mut line = line.plain(&format!(" {path}"));
    if let Some((data, stat)) = &read {
        let mut details = vec![format!("v{}", stat.version)];
        details.extend(show::details(stat));
        line = line.dim(&format!("  ({})", details.join(", ")));
        if let Some(data) = data.as_deref().filter(|data| !data.is_empty()) {
            line = line.plain(&format!("  {}", show::preview(data, PREVIEW)));
        }
    }
    call.out.styled(line)
}
