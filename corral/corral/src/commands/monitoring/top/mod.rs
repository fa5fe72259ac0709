//! `corral top`: the resource usage of hosts and VMs, live in a terminal or as one frame.

mod frame;

use std::io::{IsTerminal as _, Read as _};
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use zabra_cli::screen::{Screen, Tone};

use self::frame::{Frame, Order};
use corral_daemon::Failure;
use corral_responses::Host;

use crate::client::lookup::require_root_admin;
use crate::client::{Client, accept_stale_responses};
use crate::output::{print_json, say};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The column by which hosts and VMs are sorted
    #[arg(long, value_enum, default_value_t = Order::Cpu)]
    sort: Order,
    /// Shows only this host and its VMs
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// The pause between two updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = zabra_cli::duration::seconds(1..=3600_u64))]
    interval: u64,
    /// Prints one frame and exits, as when the output is not a terminal
    #[arg(long)]
    once: bool,
    /// Prints one frame as JSON and exits
    #[arg(long)]
    json: bool,
}

/// The hosts and VMs that the view covers.
struct Source {
    client: Client,
    host: Option<String>,
    /// Only root administrators may list hosts.
    has_hosts: bool,
    is_for_terminal: bool,
}

impl Source {
    fn fetch(&self) -> Result<Frame, Failure> {
        let host = |name| self.host.as_deref().map(|id| (name, id));
        let hosts = match self.has_hosts {
            true => self.client.list(host("id").as_slice())?,
            false => Vec::new(),
        };
        let mut frame = Frame::new(&hosts, &self.client.list_owned(true, host("hostid").as_slice())?);
        frame.is_for_terminal = self.is_for_terminal;
        Ok(frame)
    }
}

enum Event {
    Fetched(Result<Frame, Failure>),
    Key(u8),
}

pub(crate) fn run(client: Client, options: &Options) -> Result<(), Failure> {
    let has_hosts = client.may_call("listHostsMetrics")?;
    if options.host.is_some() {
        require_root_admin(&client, "top --host")?;
    }
    let host = options.host.as_deref().map(|name| client.find_id::<Host>(name)).transpose()?;
    let source =
        Source { client, host, has_hosts, is_for_terminal: !options.json && std::io::stdout().is_terminal() };
    let mut frame = source.fetch()?;
    frame.sort(options.sort);
    if options.json {
        print_json(&frame);
    } else if options.once || !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        say!("{}", frame.lines(usize::MAX).join("\n"));
    } else {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Failure::local)?.block_on(follow(source, frame, options))?;
    }
    Ok(())
}

/// Shows new frames until the user quits. Requests and keys have their own threads, so that a slow API does
/// not delay the reaction to a key.
async fn follow(source: Source, mut frame: Frame, options: &Options) -> Result<(), Failure> {
    let listen = |kind| signal(kind).map_err(Failure::local);
    let (mut resized, mut terminated, mut interrupted) = (
        listen(SignalKind::window_change())?,
        listen(SignalKind::terminate())?,
        listen(SignalKind::interrupt())?,
    );
    // A notice on stderr would be drawn over.
    accept_stale_responses();
    let screen = Screen::enter().map_err(Failure::local)?;
    let ((frames, mut events), pause) = (mpsc::channel(1), Duration::from_secs(options.interval));
    let keys = frames.clone();
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(pause);
            if frames.blocking_send(Event::Fetched(source.fetch())).is_err() {
                return;
            }
        }
    });
    std::thread::spawn(move || {
        // The end of the input quits.
        for key in std::io::stdin().lock().bytes().map_while(Result::ok).chain(*b"q") {
            if keys.blocking_send(Event::Key(key)).is_err() {
                return;
            }
        }
    });
    let (mut order, mut problem) = (options.sort, None);
    loop {
        frame.sort(order);
        let status = match &problem {
            Some(problem) => format!("NOT UPDATED: {problem}"),
            None => "Sort by: c CPU, m memory, n network, d disk, a name.  q quits".into(),
        };
        screen
            .draw(|height, _| {
                let lines = [status].into_iter().chain(frame.lines(height.saturating_sub(1)));
                lines.map(|line| (Tone::Plain, line)).collect()
            })
            .map_err(Failure::local)?;
        let event = tokio::select! {
            event = events.recv() => event,
            _ = resized.recv() => continue,
            _ = terminated.recv() => None,
            _ = interrupted.recv() => None,
        };
        match event {
            Some(Event::Fetched(Ok(next))) => (frame, problem) = (next, None),
            Some(Event::Fetched(Err(error))) => problem = Some(error.to_string()),
            // 3 and 4 are Ctrl-C and Ctrl-D.
            None | Some(Event::Key(b'q' | 3 | 4)) => return Ok(()),
            Some(Event::Key(key)) => order = Order::of_key(key).unwrap_or(order),
        }
    }
}
