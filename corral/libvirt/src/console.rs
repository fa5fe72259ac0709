//! The serial console and the screen of a running domain.
//!
//! Each has its own connection, which is read only when the caller wants data. A slow reader therefore slows the
//! daemon down, and delays no other call.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use crate::connection::{TIMEOUT, closed, login_procedure, receive};
use crate::domain::encode_domain;
use crate::message::{self, Received};
use crate::procedure_ids;
use crate::xdr::Encoder;
use crate::{Domain, Error};

/// libvirt's `VIR_DOMAIN_OPEN_GRAPHICS_SKIPAUTH` flag, with which the VNC server asks for no password.
const SKIP_AUTHENTICATION: u32 = 1;

/// The maximum number of bytes in one message of a stream. The daemon accepts about 256 KiB.
const CHUNK_MAX: usize = 64 * 1024;

/// A connection to libvirt's daemon that becomes one console.
#[derive(Debug)]
pub struct ConsoleConnection {
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    /// The serial number of the latest call.
    serial: u32,
}

/// The output of a domain's serial port.
#[derive(Debug)]
pub struct SerialOutput(OwnedReadHalf);

/// The input of a domain's serial port. Dropping it closes the console.
#[derive(Debug)]
pub struct SerialInput {
    writer: OwnedWriteHalf,
    /// The serial number of the call that opened the console, which identifies the stream.
    serial: u32,
}

impl ConsoleConnection {
    /// Connects to the daemon at `socket` and opens a hypervisor URI.
    ///
    /// # Errors
    /// Fails if the socket is unreachable or the daemon rejects the request.
    pub async fn open(socket: &Path, uri: &str) -> Result<Self, Error> {
        let stream = UnixStream::connect(socket).await;
        let stream = stream.map_err(|source| Error::Connect { socket: socket.into(), source })?;
        let (reader, writer) = stream.into_split();
        let mut connection = Self { reader, writer, serial: 0 };
        let methods = connection.call(procedure_ids::AUTH_LIST, Encoder::default()).await?;
        if let Some(procedure) = login_procedure(&methods)? {
            connection.call(procedure, Encoder::default()).await?;
        }
        connection.call(procedure_ids::OPEN, Encoder::default().uint(1).string(uri).uint(0)).await?;
        Ok(connection)
    }

    /// Opens the first serial port, which must be of the type `pty`.
    ///
    /// # Errors
    /// Fails with [`Refusal::OPERATION_FAILED`](crate::Refusal::OPERATION_FAILED) if the console is in use.
    pub async fn serial(mut self, domain: &Domain) -> Result<(SerialOutput, SerialInput), Error> {
        // The optional name of the device is absent (0). The flags never include `VIR_DOMAIN_CONSOLE_FORCE`, because
        // libvirtd 9.0 can use the previous user's stream after freeing it, and then crashes.
        let arguments = encode_domain(domain).uint(0).uint(0);
        self.call(procedure_ids::DOMAIN_OPEN_CONSOLE, arguments).await?;
        Ok((SerialOutput(self.reader), SerialInput { writer: self.writer, serial: self.serial }))
    }

    /// Returns a new connection to the domain's VNC server, which needs no listening socket for this.
    ///
    /// # Errors
    /// Fails if the domain has no graphics device or the connection breaks.
    pub async fn screen(mut self, domain: &Domain) -> Result<UnixStream, Error> {
        let arguments = encode_domain(domain).uint(0).uint(SKIP_AUTHENTICATION);
        self.call(procedure_ids::DOMAIN_OPEN_GRAPHICS_FD, arguments).await?;
        let socket = self.reader.as_ref();
        let received =
            timeout(TIMEOUT, socket.async_io(Interest::READABLE, || receive_descriptor(socket))).await;
        let descriptor = received.map_err(|_| Error::Timeout(TIMEOUT))?.map_err(closed)?;
        let stream = std::os::unix::net::UnixStream::from(descriptor);
        stream.set_nonblocking(true).and_then(|()| UnixStream::from_std(stream)).map_err(closed)
    }

    async fn call(&mut self, procedure: i32, arguments: Encoder) -> Result<Vec<u8>, Error> {
        self.serial += 1;
        let call = message::call(procedure, self.serial, &arguments.into_bytes())?;
        let exchange = async {
            self.writer.write_all(&call).await.map_err(closed)?;
            loop {
                if let Received::Reply { result, .. } = receive(&mut self.reader).await? {
                    return result.map_err(Error::Refused);
                }
            }
        };
        timeout(TIMEOUT, exchange).await.map_err(|_| Error::Timeout(TIMEOUT))?
    }
}

/// Receives the file descriptor that the daemon sends after its reply, attached to a single byte.
fn receive_descriptor(socket: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let descriptor = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    descriptor.ok_or_else(|| io::Error::other("libvirt sent no file descriptor"))
}

impl SerialOutput {
    /// Waits for more output. Returns `None` once the domain has stopped or another program has taken the console.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        loop {
            if let Received::Stream(data) = receive(&mut self.0).await? {
                return Ok(data);
            }
        }
    }
}

impl SerialInput {
    /// Sends input to the guest.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    pub async fn send(&mut self, data: &[u8]) -> Result<(), Error> {
        for chunk in data.chunks(CHUNK_MAX) {
            let message = message::stream_data(procedure_ids::DOMAIN_OPEN_CONSOLE, self.serial, chunk)?;
            self.writer.write_all(&message).await.map_err(closed)?;
        }
        Ok(())
    }
}
