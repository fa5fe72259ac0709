//! `zabra top`: the servers, busiest clients and busiest paths of an ensemble, live in a terminal or as one
//! frame.

mod frame;
mod reading;
mod render;
mod source;

use std::io::{self, IsTerminal as _, Read as _};
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use zabra_cli::escape::escaped;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::screen::{Screen, Tone};
use zabra_cli::signals::ShutdownSignals;
use zabra_cli::stdio::print;

use self::frame::{Frame, State};
use self::render::{Layout, Line};
use self::source::Source;
use crate::shared::remote::ServerArguments;

/// The time between the two readings that give the request rate of a server without a console.
const RATE_INTERVAL: Duration = Duration::from_secs(1);
const CTRL_C: u8 = 3;
const CTRL_D: u8 = 4;

/// Arguments of `zabra top`.
#[derive(Args, Debug)]
#[command(after_help = "\
One member is enough: the others are found from it. Clients, paths and percentiles come from each member's
console, which needs a login from another machine: --auth digest:admin:PASSWORD.
Keys: p switches between paths and their parents, q quits.
After one frame, exits with 0 if the ensemble is serving clients, otherwise 1.")]
pub struct TopArguments {
    /// Servers as host:port,…, or the URL of a console (alternative to --server)
    #[arg(value_name = "SERVER", conflicts_with = "server")]
    address: Option<String>,
    /// The pause between two updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = zabra_cli::duration::seconds(1..=3600_u64))]
    interval: u64,
    /// The maximum number of clients and of paths to show [default: as many as fit, or 10 in one frame]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=200))]
    limit: Option<u16>,
    /// Print one frame and exit, as when the output is not a terminal
    #[arg(long)]
    once: bool,
    /// Print one frame as JSON and exit
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    servers: ServerArguments,
}

/// Shows the ensemble until the user quits, or prints one frame.
pub fn run(arguments: &TopArguments) -> Result<(), Failure> {
    let mut servers = arguments.servers.clone();
    servers.server = servers.server.or_else(|| arguments.address.clone());
    let is_live =
        !arguments.once && !arguments.json && io::stdout().is_terminal() && io::stdin().is_terminal();
    let limit = arguments.limit.unwrap_or(if is_live { 50 } else { 10 });
    let source = Source::new(&servers, limit.into())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Code::Unexpected, format!("cannot start: {error}")))?;
    let result = if is_live {
        let shown = runtime.block_on(follow(source, Duration::from_secs(arguments.interval)));
        shown.map_err(|error| Failure::new(Code::Unexpected, format!("cannot use the terminal: {error}")))
    } else {
        runtime.block_on(print_once(source, arguments.json))
    };
    // A name lookup that is still running must not delay the exit.
    runtime.shutdown_background();
    result
}

async fn print_once(mut source: Source, json: bool) -> Result<(), Failure> {
    let mut frame = source.fetch().await;
    if frame.lacks_rates() {
        tokio::time::sleep(RATE_INTERVAL).await;
        frame = source.fetch().await;
    }
    if json {
        let text = serde_json::to_string(&frame);
        print(&escaped(&text.map_err(|error| Failure::new(Code::Unexpected, error.to_string()))?))?;
    } else {
        let lines = render::lines(&frame, Layout { height: usize::MAX, width: usize::MAX, parents: false });
        print(&lines.iter().map(Line::text).collect::<Vec<_>>().join("\n"))?;
    }
    match frame.state {
        State::Serving => Ok(()),
        State::NoQuorum => Err(Failure::new(Code::Unexpected, "the ensemble has no quorum")),
        State::Unreachable => Err(Failure::new(Code::Unexpected, "no server reports its state")),
    }
}

enum Event {
    Fetched(Frame),
    Key(u8),
}

/// Shows new frames until the user quits. Requests run in their own task, so that a server that hangs does
/// not delay the reaction to a key.
async fn follow(mut source: Source, pause: Duration) -> io::Result<()> {
    let (mut resized, mut ends) = (signal(SignalKind::window_change())?, ShutdownSignals::catch()?);
    let screen = Screen::enter()?;
    let (frames, mut events) = mpsc::channel(1);
    let keys = frames.clone();
    tokio::spawn(async move {
        while frames.send(Event::Fetched(source.fetch().await)).await.is_ok() {
            tokio::time::sleep(pause).await;
        }
    });
    std::thread::Builder::new().name("keys".to_owned()).spawn(move || {
        // The end of the input quits.
        for key in io::stdin().lock().bytes().map_while(Result::ok).chain(*b"q") {
            if keys.blocking_send(Event::Key(key)).is_err() {
                return;
            }
        }
    })?;
    let (mut shown, mut parents) = (None, false);
    loop {
        screen.draw(|height, width| match &shown {
            Some((frame, time)) => {
                let status = format!("Updated {time}.  p: paths or their parents  q: quit");
                let layout = Layout { height: height.saturating_sub(1), width, parents };
                let lines =
                    render::lines(frame, layout).into_iter().map(|line| (line.tone, line.text().to_owned()));
                [(Tone::Plain, status)].into_iter().chain(lines).collect()
            }
            None => vec![(Tone::Plain, "Querying the servers.  q: quit".to_owned())],
        })?;
        let event = tokio::select! {
            event = events.recv() => event,
            _ = resized.recv() => continue,
            () = ends.any() => None,
        };
        match event {
            Some(Event::Fetched(frame)) => {
                shown = Some((frame, jiff::ZonedDateTime::now().strftime("%H:%M:%S").to_string()));
            }
            None | Some(Event::Key(b'q' | CTRL_C | CTRL_D)) => return Ok(()),
            Some(Event::Key(b'p')) => parents = !parents,
            Some(Event::Key(_)) => {}
        }
    }
}
