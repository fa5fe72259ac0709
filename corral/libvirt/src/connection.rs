//! The RPC connection to libvirtd: sends calls, and receives replies and events.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::events::{DomainEvent, Lifecycle};
use crate::message::{self, Received};
use crate::procedure_ids;
use crate::xdr::{Decoder, Encoder};
use crate::{Error, Refusal};

/// The timeout for libvirt calls. It is long because the daemon may not reply while it is killing a
/// hypervisor process, which takes up to 40 seconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to libvirt's daemon. Dropping it closes the connection; domains keep running.
///
/// The daemon handles only five calls per connection at a time, so calls that may hang need their own
/// connection.
#[derive(Debug)]
pub struct Connection {
    /// The channel that passes complete encoded messages to the writer task. Callers never write to the
    /// socket themselves, so a cancelled call cannot leave a partial message on it.
    outgoing: mpsc::UnboundedSender<Vec<u8>>,
    serial: AtomicU32,
    calls: Arc<Mutex<Calls>>,
    reader: AbortHandle,
}

/// The pending calls by serial number, or the reason why the connection closed.
#[derive(Debug)]
enum Calls {
    Open(HashMap<u32, oneshot::Sender<Result<Vec<u8>, Refusal>>>),
    Closed(String),
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Connection {
    /// Connects to the daemon at `socket` and opens a hypervisor URI, such as `qemu:///system`.
    ///
    /// # Errors
    /// Fails if the socket is unreachable or the daemon rejects the request.
    pub async fn open(socket: &Path, uri: &str) -> Result<Self, Error> {
        Self::open_with_events(socket, uri).await.map(|(connection, _)| connection)
    }

    /// Like [`open`](Self::open), but also returns a channel with an event for every domain that stops. The
    /// channel closes with the connection.
    ///
    /// # Errors
    /// Same as [`open`](Self::open).
    pub async fn open_with_events(
        socket: &Path,
        uri: &str,
    ) -> Result<(Self, mpsc::UnboundedReceiver<DomainEvent>), Error> {
        let stream = UnixStream::connect(socket).await;
        let stream = stream.map_err(|source| Error::Connect { socket: socket.into(), source })?;
        let (read_half, write_half) = stream.into_split();
        let calls = Arc::new(Mutex::new(Calls::Open(HashMap::new())));
        let (events, ends) = mpsc::unbounded_channel();
        let reader = tokio::spawn(read(read_half, calls.clone(), events)).abort_handle();
        let (outgoing, messages) = mpsc::unbounded_channel();
        tokio::spawn(write(write_half, messages));
        let connection = Self { outgoing, serial: AtomicU32::new(1), calls, reader };
        connection.log_in().await?;
        // Encode the optional URI as a presence marker (1) and the string, followed by the flags (0).
        connection.call(procedure_ids::OPEN, Encoder::default().uint(1).string(uri).uint(0)).await?;
        connection.call(procedure_ids::DOMAIN_EVENTS_REGISTER, Encoder::default()).await?;
        Ok((connection, ends))
    }

    /// Authenticates if the daemon requires it. No credentials are sent, because the OS identifies the peer
    /// of a Unix socket.
    async fn log_in(&self) -> Result<(), Error> {
        let methods = self.call(procedure_ids::AUTH_LIST, Encoder::default()).await?;
        match login_procedure(&methods)? {
            Some(procedure) => self.call(procedure, Encoder::default()).await.map(drop),
            None => Ok(()),
        }
    }

    /// Calls a procedure and waits up to [`TIMEOUT`] for the reply.
    pub(crate) async fn call(&self, procedure: i32, arguments: Encoder) -> Result<Vec<u8>, Error> {
        let answer = timeout(TIMEOUT, self.call_without_timeout(procedure, arguments)).await;
        answer.map_err(|_| Error::Timeout(TIMEOUT))?
    }

    /// Calls a libvirt procedure and waits for the reply without a timeout. Used when the caller must know
    /// whether the call took effect.
    pub(crate) async fn call_without_timeout(
        &self,
        procedure: i32,
        arguments: Encoder,
    ) -> Result<Vec<u8>, Error> {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        self.exchange(serial, message::call(procedure, serial, &arguments.into_bytes())?).await
    }

    /// Like [`call`](Self::call), for a procedure of the RPC program for QEMU.
    pub(crate) async fn call_qemu(&self, procedure: i32, arguments: Encoder) -> Result<Vec<u8>, Error> {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let message = message::qemu_call(procedure, serial, &arguments.into_bytes())?;
        timeout(TIMEOUT, self.exchange(serial, message)).await.map_err(|_| Error::Timeout(TIMEOUT))?
    }

    async fn exchange(&self, serial: u32, message: Vec<u8>) -> Result<Vec<u8>, Error> {
        let (answer, answered) = oneshot::channel();
        match &mut *lock(&self.calls) {
            Calls::Open(calls) => drop(calls.insert(serial, answer)),
            Calls::Closed(reason) => return Err(Error::Closed(reason.clone())),
        }
        // If sending fails, the connection is broken, and the reader task will detect that.
        drop(self.outgoing.send(message));
        match answered.await {
            Ok(result) => result.map_err(Error::Refused),
            Err(_) => Err(Error::Closed(match &*lock(&self.calls) {
                Calls::Closed(reason) => reason.clone(),
                Calls::Open(_) => "the request was discarded before libvirt replied".into(),
            })),
        }
    }
}

/// Reads the daemon's list of authentication methods, and returns the procedure that logs in, if one is needed.
pub(crate) fn login_procedure(methods: &[u8]) -> Result<Option<i32>, Error> {
    const NONE: i32 = 0;
    const POLKIT: i32 = 2;
    match Decoder::new(methods).list(Decoder::int)?.first() {
        None | Some(&NONE) => Ok(None),
        Some(&POLKIT) => Ok(Some(procedure_ids::AUTH_POLKIT)),
        Some(&other) => Err(Error::Login(other)),
    }
}

async fn write(mut to: OwnedWriteHalf, mut messages: mpsc::UnboundedReceiver<Vec<u8>>) {
    while let Some(mut batch) = messages.recv().await {
        while let Ok(message) = messages.try_recv() {
            batch.extend(message);
        }
        if to.write_all(&batch).await.is_err() {
            break;
        }
    }
    // Shutting down the write half makes the daemon close its side, which ends the reader task.
    drop(to.shutdown().await);
}

/// Dispatches replies and events until the connection closes or a message is malformed.
async fn read(from: OwnedReadHalf, calls: Arc<Mutex<Calls>>, events: mpsc::UnboundedSender<DomainEvent>) {
    let (mut from, mut lifecycle) = (BufReader::new(from), Lifecycle::default());
    let reason = loop {
        match receive(&mut from).await {
            Ok(Received::Reply { serial, result }) => {
                let waiting = match &mut *lock(&calls) {
                    Calls::Open(calls) => calls.remove(&serial),
                    Calls::Closed(_) => None,
                };
                // Ignore the reply if the caller stopped waiting.
                drop(waiting.map(|waiting| waiting.send(result)));
            }
            Ok(Received::Event { procedure, body }) => {
                drop(lifecycle.read(procedure, &body).map(|event| events.send(event)));
            }
            Ok(Received::Stream(_) | Received::Other) => {}
            Err(error) => break error.to_string(),
        }
    };
    *lock(&calls) = Calls::Closed(reason);
}

pub(crate) fn closed(error: std::io::Error) -> Error {
    Error::Closed(error.to_string())
}

/// Reads one message and nothing more, because a file descriptor may follow it.
pub(crate) async fn receive(from: &mut (impl AsyncRead + Unpin)) -> Result<Received, Error> {
    let mut length = [0; 4];
    from.read_exact(&mut length).await.map_err(closed)?;
    let mut message = vec![0; message::rest_len(length)?];
    from.read_exact(&mut message).await.map_err(closed)?;
    message::read(&message)
}

fn lock(calls: &Mutex<Calls>) -> std::sync::MutexGuard<'_, Calls> {
    calls.lock().unwrap_or_else(PoisonError::into_inner)
}
