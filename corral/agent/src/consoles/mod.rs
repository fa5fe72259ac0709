//! Opens the consoles of this host's VMs for the holders of tickets.

mod simulated;
mod ssh_relay;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_libvirt::{ConsoleConnection, Refusal, SerialInput, SerialOutput};
use corral_model::{ConsoleKind, ConsoleTicket, HostId, VmId, ZoneId};
use corral_store::Store;
use parking_lot::Mutex;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::libvirt::connection::LibvirtOptions;
use crate::libvirt::xml;
use crate::network::{NetworkTask, connect_to_ssh};
use crate::shared::serial_log::{FollowedLog, UNREADABLE_LOG};

/// How long to wait for the serial console's previous user, who may just have left.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long libvirt may take to release a serial console whose user is being disconnected.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of used tickets that have not expired yet.
const USED_MAX: usize = 100_000;

const NOT_RUNNING: &str = "the VM is not running";

const IN_USE: &str = "the serial console is in use; `corral attach --force` takes it over";

const NOT_RELEASED: &str =
    "libvirt has not released the serial console; close `virsh console` on the VM's host, or restart the VM";

/// The consoles of this host's VMs.
#[derive(Debug)]
pub struct Consoles {
    store: Store,
    zone: ZoneId,
    logs: PathBuf,
    /// `None` if this host runs no real VMs.
    libvirt: Option<LibvirtOptions>,
    network: NetworkTask,
    used: Mutex<UsedTickets>,
    /// Removing a VM's entry disconnects the user of its serial console.
    attached: Mutex<BTreeMap<VmId, oneshot::Sender<()>>>,
}

/// An open console.
#[derive(Debug)]
pub struct OpenConsole(Device);

#[derive(Debug)]
enum Device {
    /// The receiver completes when another user takes the console over.
    Serial(SerialOutput, SerialInput, oneshot::Receiver<()>),
    /// A console that sends this greeting, and then echoes its input.
    Echo(&'static [u8]),
    Screen(UnixStream),
    Ssh(TcpStream),
    /// The files of the log, oldest first. `None` stands for one that only root can read.
    Log(Vec<Option<File>>),
    FollowedLog(Box<FollowedLog>),
}

/// The tickets that have been used and have not expired.
#[derive(Debug, Default)]
struct UsedTickets(BTreeMap<i64, Vec<[u8; 16]>>);

impl UsedTickets {
    /// Marks a ticket as used. The same clock decides when a ticket expires and when it is forgotten, so a
    /// difference between the clocks of hosts cannot make a ticket valid twice.
    fn claim(&mut self, id: [u8; 16], expires_ms: i64, now_ms: i64) -> Result<(), &'static str> {
        self.0 = self.0.split_off(&now_ms);
        if expires_ms < now_ms {
            return Err(
                "the ticket has expired; if a new one fails too, synchronize the clocks of the hosts",
            );
        }
        if self.0.len() >= USED_MAX {
            return Err("the VM's host has opened too many consoles; try again in a minute");
        }
        let ids = self.0.entry(expires_ms).or_default();
        if ids.contains(&id) {
            return Err("the ticket has been used; request a new one");
        }
        ids.push(id);
        Ok(())
    }
}

impl Consoles {
    /// Creates the consoles of the host whose data directory is `directory`.
    pub fn new(
        store: Store,
        zone: ZoneId,
        directory: &Path,
        libvirt: Option<LibvirtOptions>,
        network: NetworkTask,
    ) -> Self {
        Self {
            store,
            zone,
            logs: directory.join("logs"),
            libvirt,
            network,
            used: Mutex::default(),
            attached: Mutex::default(),
        }
    }

    /// Uses up a ticket, whose signature the caller has checked, and opens its console.
    ///
    /// # Errors
    /// Returns a reason for the user, which reveals nothing about the host.
    pub async fn open(&self, ticket: &ConsoleTicket) -> Result<OpenConsole, &'static str> {
        if ticket.is_simulated {
            return simulated::open(self, ticket).await.map(OpenConsole);
        }
        if self.store.session() != Some(ticket.session) {
            return Err("the VM's host has lost its connection to the cloud or has restarted; try again");
        }
        self.claim(ticket)?;
        let device = match (ticket.kind, &self.libvirt) {
            (ConsoleKind::Log, _) if ticket.follows => self.follow_log(*ticket, Some(ticket.host)),
            (ConsoleKind::Log, _) => self.open_log(ticket.vm).await?,
            (ConsoleKind::Ssh, _) => self.open_ssh(ticket).await?,
            (_, None) => return Err(NOT_RUNNING),
            (_, Some(libvirt)) => match self.open_device(libvirt, ticket).await {
                Ok(device) => device?,
                Err(error) if error.is(Refusal::NO_DOMAIN) || error.is(Refusal::INVALID_OPERATION) => {
                    return Err(NOT_RUNNING);
                }
                Err(error) => {
                    tracing::warn!(vm = %ticket.vm, %error, "cannot open a VM's console");
                    return Err("libvirt cannot open the console; the log of the VM's host has the reason");
                }
            },
        };
        Ok(OpenConsole(device))
    }

    fn claim(&self, ticket: &ConsoleTicket) -> Result<(), &'static str> {
        let now_ms = corral_store::now_ms();
        self.used.lock().claim(*ticket.id.as_bytes(), ticket.expires_ms, now_ms)
    }

    async fn open_ssh(&self, ticket: &ConsoleTicket) -> Result<Device, &'static str> {
        connect_to_ssh(&self.store, self.zone, &self.network, ticket).await.map(Device::Ssh)
    }

    async fn open_device(
        &self,
        libvirt: &LibvirtOptions,
        ticket: &ConsoleTicket,
    ) -> Result<Result<Device, &'static str>, corral_libvirt::Error> {
        let (domain, uri) = (xml::domain_of(ticket.vm), libvirt.uri());
        let description =
            corral_libvirt::Connection::open(&libvirt.socket, &uri).await?.describe(&domain).await?;
        if xml::epoch(&description, self.zone) != Some(ticket.epoch) {
            return Ok(Err(NOT_RUNNING));
        }
        if !xml::has_console(&description, ticket.kind) {
            return Ok(Err(
                "the VM was started by an earlier release and lacks this console; restart it with `corral reboot`",
            ));
        }
        let (wait, refusal) =
            if ticket.is_forced { (TAKEOVER_TIMEOUT, NOT_RELEASED) } else { (RELEASE_TIMEOUT, IN_USE) };
        let deadline = Instant::now() + wait;
        loop {
            let connection = ConsoleConnection::open(&libvirt.socket, &uri).await?;
            if ticket.kind == ConsoleKind::Vnc {
                return Ok(Ok(Device::Screen(connection.screen(&domain).await?)));
            }
            match connection.serial(&domain).await {
                Err(error) if error.is(Refusal::OPERATION_FAILED) => {
                    if Instant::now() > deadline {
                        return Ok(Err(refusal));
                    }
                    if ticket.is_forced {
                        self.attached.lock().remove(&ticket.vm);
                    }
                    sleep(RELEASE_TIMEOUT / 4).await;
                }
                opened => {
                    return opened
                        .map(|(output, input)| Ok(Device::Serial(output, input, self.attach(ticket.vm))));
                }
            }
        }
    }

    fn attach(&self, vm: VmId) -> oneshot::Receiver<()> {
        let (user, taken_over) = oneshot::channel();
        let mut attached = self.attached.lock();
        attached.retain(|_, user| !user.is_closed());
        attached.insert(vm, user);
        taken_over
    }

    fn follow_log(&self, ticket: ConsoleTicket, host: Option<HostId>) -> Device {
        let (store, path) = (self.store.clone(), self.logs.join(format!("{}.log", ticket.vm)));
        Device::FollowedLog(Box::new(FollowedLog { store, zone: self.zone, path, ticket, host }))
    }

    /// Opens the log and the parts that `virtlogd` has rotated out.
    async fn open_log(&self, vm: VmId) -> Result<Device, &'static str> {
        let mut parts = Vec::new();
        for suffix in [".2", ".1", ".0", ""] {
            match File::open(self.logs.join(format!("{vm}.log{suffix}"))).await {
                Ok(file) => parts.push(Some(file)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) if error.kind() == ErrorKind::PermissionDenied => parts.push(None),
                Err(error) => {
                    tracing::warn!(%vm, %error, "cannot read a VM's serial log");
                    return Err("the serial log cannot be read; the log of the VM's host has the reason");
                }
            }
        }
        if parts.is_empty() {
            return Err("the VM has no serial log: it has never run on its current host, or it is simulated");
        }
        Ok(Device::Log(parts))
    }
}

impl OpenConsole {
    /// Connects the console to `user` until one of them closes.
    ///
    /// # Errors
    /// One of the two connections broke.
    pub async fn relay(self, user: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let (mut from_user, mut to_user) = tokio::io::split(user);
        match self.0 {
            Device::Serial(mut output, mut input, taken_over) => {
                let show = async {
                    while let Some(data) = output.next().await.map_err(io::Error::other)? {
                        to_user.write_all(&data).await?;
                        to_user.flush().await?;
                    }
                    io::Result::Ok(())
                };
                let type_in = async {
                    let mut buffer = [0; 4096];
                    while let len @ 1.. = from_user.read(&mut buffer).await? {
                        input.send(&buffer[..len]).await.map_err(io::Error::other)?;
                    }
                    io::Result::Ok(())
                };
                tokio::select! {
                    ended = show => ended?,
                    ended = type_in => ended?,
                    _ = taken_over => {}
                }
            }
            Device::Echo(greeting) => {
                to_user.write_all(greeting).await?;
                to_user.flush().await?;
                tokio::io::copy(&mut from_user, &mut to_user).await?;
            }
            Device::Screen(mut screen) => {
                let (mut from_screen, mut to_screen) = screen.split();
                tokio::select! {
                    ended = tokio::io::copy(&mut from_screen, &mut to_user) => ended?,
                    ended = tokio::io::copy(&mut from_user, &mut to_screen) => ended?,
                };
            }
            Device::FollowedLog(log) => log.relay(&mut from_user, &mut to_user).await?,
            Device::Ssh(guest) => ssh_relay::relay(guest, from_user, &mut to_user).await,
            Device::Log(parts) => {
                for part in parts {
                    match part {
                        Some(file) => {
                            // The guest may write faster than the user reads.
                            let len = file.metadata().await?.len();
                            tokio::io::copy(&mut file.take(len), &mut to_user).await?;
                        }
                        None => to_user.write_all(UNREADABLE_LOG).await?,
                    }
                }
            }
        }
        to_user.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticket_is_accepted_once_and_is_remembered_until_it_expires() {
        let mut used = UsedTickets::default();
        assert_eq!([1, 2].map(|id| used.claim([id; 16], 100, 0)), [Ok(()); 2]);
        assert!(used.claim([1; 16], 100, 100).unwrap_err().contains("has been used"));
        for id in [1, 3] {
            assert!(used.claim([id; 16], 100, 101).unwrap_err().contains("has expired"));
        }
        assert!(used.0.is_empty());
    }
}
