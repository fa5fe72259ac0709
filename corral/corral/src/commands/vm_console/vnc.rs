//! `corral vnc`: serves a VM's screen to ordinary VNC viewers, on a loopback port with a password.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use corral_daemon::Failure;
use corral_daemon::websocket::CHUNK;
use corral_model::ConsoleKind;
use ring::rand::SystemRandom;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{sleep, timeout};

use super::connection::{Input, Machine, Output, block_on};
use super::rfb::{self, Password};
use crate::client::Client;
use crate::output::{print_notice, say};

/// The ports of the VNC displays 0 to 99.
const USUAL_PORTS: RangeInclusive<u16> = 5900..=5999;

/// The characters of a password. There are 64, so that each is equally likely, and none looks like another.
const ALPHABET: &[u8; 64] = b"ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz23456789+-=@%#?";

/// How long a viewer's user may take to type the password.
const PASSWORD_TIMEOUT: Duration = Duration::from_secs(120);

/// The pause after a wrong password, during which no other attempt gets its result.
const GUESS_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of viewers, including those that have not sent the password yet.
const VIEWERS_MAX: usize = 16;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    machine: String,
    /// The port on 127.0.0.1 (default: the first free one from 5900)
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
}

struct Server {
    machine: Machine,
    password: Password,
    /// Held while the result of an attempt is decided.
    turn: Mutex<()>,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let machine = Machine::find(client, &arguments.machine)?;
    block_on(serve(machine, arguments.port))
}

fn random() -> [u8; 16] {
    ring::rand::generate(&SystemRandom::new()).expect("the system should provide random numbers").expose()
}

async fn serve(machine: Machine, port: Option<u16>) -> Result<(), Failure> {
    // Report a VM without a screen now, and not only when a viewer connects.
    drop(open_screen(&machine).await?);
    let listener = listen(port).await?;
    let secret = random();
    let password: Password =
        std::array::from_fn(|index| ALPHABET[usize::from(secret[index]) % ALPHABET.len()]);
    say!("address   {}", listener.local_addr().map_err(Failure::local)?);
    say!("password  {}", String::from_utf8_lossy(&password));
    print_notice(format_args!("connect a VNC viewer to see {}. Ctrl-C closes the port", machine.name));
    let server = Arc::new(Server { machine, password, turn: Mutex::default() });
    let slots = Arc::new(Semaphore::new(VIEWERS_MAX));
    loop {
        let (viewer, _) = listener.accept().await.map_err(Failure::local)?;
        let (Ok(slot), server) = (slots.clone().try_acquire_owned(), server.clone()) else { continue };
        tokio::spawn(async move {
            if let Err(failure) = server.show(viewer).await {
                print_notice(format_args!("{failure}"));
            }
            drop(slot);
        });
    }
}

async fn listen(port: Option<u16>) -> Result<TcpListener, Failure> {
    let ports = port.map_or(USUAL_PORTS, |port| port..=port);
    for port in ports.clone() {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
            Ok(listener) => return Ok(listener),
            Err(error) if error.kind() == ErrorKind::AddrInUse && port < *ports.end() => {}
            Err(error) => {
                return Err(Failure::Local(format!(
                    "cannot listen on port {port}: {error}. Choose another with --port"
                )));
            }
        }
    }
    unreachable!("the last port should have given a listener or an error")
}

/// Opens a VM's screen, and completes the handshake with QEMU up to the point where a viewer continues it.
async fn open_screen(machine: &Machine) -> Result<(Output, Input), Failure> {
    let (mut output, mut input) = machine.open(ConsoleKind::Vnc, false).await?;
    // QEMU sends each message only after the answer to the previous one.
    let steps: [(&[u8], &[u8]); 3] = [
        (rfb::VERSION, rfb::VERSION),
        (&[1, rfb::NO_AUTHENTICATION], &[rfb::NO_AUTHENTICATION]),
        (&[0; 4], &[]),
    ];
    for (expected, answer) in steps {
        let mut received = Vec::new();
        while received.len() < expected.len()
            && let Some(data) = output.next().await?
        {
            received.extend_from_slice(&data);
        }
        if received != expected {
            return Err(Failure::Refused(format!(
                "the VNC server of {} sent an unknown handshake",
                machine.name
            )));
        }
        if !answer.is_empty() {
            input.send(answer.to_vec()).await;
        }
    }
    Ok((output, input))
}

impl Server {
    async fn show(&self, mut viewer: TcpStream) -> Result<(), Failure> {
        let _ = viewer.set_nodelay(true);
        let attempt = timeout(PASSWORD_TIMEOUT, rfb::challenge(&mut viewer, &self.password, random())).await;
        // Some viewers disconnect while they ask their user for the password.
        let Ok(Ok(attempt)) = attempt else { return Ok(()) };
        let turn = self.turn.lock().await;
        if !attempt.has_password {
            sleep(GUESS_DELAY).await;
            let _ = viewer.write_all(&attempt.result(Some("wrong password"))).await;
            return Err(Failure::Refused("a viewer sent a wrong password".into()));
        }
        drop(turn);
        let screen = open_screen(&self.machine).await;
        let refusal = screen.as_ref().err().map(Failure::to_string);
        let _ = viewer.write_all(&attempt.result(refusal.as_deref())).await;
        let ((mut output, mut input), (mut from_viewer, mut to_viewer)) = (screen?, viewer.split());
        let draw = async {
            while let Some(data) = output.next().await?
                && to_viewer.write_all(&data).await.is_ok()
            {}
            Ok::<_, Failure>(())
        };
        let control = async {
            let mut buffer = vec![0; CHUNK];
            while let Ok(len @ 1..) = from_viewer.read(&mut buffer).await {
                input.send(buffer[..len].to_vec()).await;
            }
        };
        tokio::select! {
            ended = draw => ended,
            () = control => Ok(()),
        }
    }
}
