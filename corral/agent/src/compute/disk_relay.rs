//! Carries the local disks of a migrating VM from the source host's QEMU to the destination host's QEMU.
//!
//! The destination's migration port is in use for the VM's memory, and only Corral's own ports are encrypted and
//! closed to guests. The source's migration port is free, because a host takes part in one migration at a time.
//! The destination therefore connects to the source, and both agents relay to QEMU on the loopback interface.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::Error;

/// How long a connection may take to present its token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the source waits for the destination to open the connection for one disk.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of each relay buffer in bytes.
const BUFFER_BYTES: usize = 256 * 1024;

/// The details with which the destination connects to the source. They travel through the ensemble.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Invitation {
    address: SocketAddr,
    /// A random value, without which the source sends no data.
    token: [u8; 32],
}

/// The source host's end of the relay.
pub(super) struct SourceRelay {
    from_qemu: TcpListener,
    from_destination: TcpListener,
    /// The address to which QEMU must send the disks.
    pub(super) qemu_address: SocketAddr,
    pub(super) invitation: Invitation,
}

impl SourceRelay {
    /// Listens for the destination on `address`, and for QEMU on its `loopback` address.
    pub(super) async fn open(address: SocketAddr, loopback: Ipv4Addr) -> Result<Self, Error> {
        let open = async {
            let mut token = [0; 32];
            std::fs::File::open("/dev/urandom")?.read_exact(&mut token)?;
            let from_destination = TcpListener::bind(address).await?;
            let from_qemu = TcpListener::bind((loopback, 0)).await?;
            let invitation = Invitation { address: from_destination.local_addr()?, token };
            Ok(Self { qemu_address: from_qemu.local_addr()?, from_qemu, from_destination, invitation })
        };
        open.await.map_err(|error: io::Error| {
            Error::Migration(format!("cannot listen on {address} to send the VM's disks: {error}"))
        })
    }

    /// Relays QEMU's connections, of which there is one for each disk. Dropping the future closes them.
    pub(super) async fn run(self) -> ! {
        let mut relays = JoinSet::new();
        while let Ok((qemu, _)) = self.from_qemu.accept().await {
            // Without a destination, QEMU sees its connection close and fails the migration.
            match timeout(CONNECT_TIMEOUT, self.next_destination()).await {
                Ok(Ok(destination)) => drop(relays.spawn(relay(qemu, destination))),
                _ => tracing::warn!("the destination of a migration did not connect to receive a disk"),
            }
        }
        drop(self);
        std::future::pending().await
    }

    async fn next_destination(&self) -> io::Result<TcpStream> {
        loop {
            let (mut stream, _) = self.from_destination.accept().await?;
            let mut token = [0; 32];
            let has_token = matches!(timeout(TOKEN_TIMEOUT, stream.read_exact(&mut token)).await, Ok(Ok(_)));
            let difference = token.iter().zip(self.invitation.token).fold(0, |all, (a, b)| all | a ^ b);
            if has_token && difference == 0 && stream.write_u8(1).await.is_ok() {
                return Ok(stream);
            }
        }
    }
}

/// Returns a port of `loopback` on which the destination's QEMU can listen for the disks.
pub(super) async fn free_port(loopback: Ipv4Addr) -> Result<SocketAddr, Error> {
    let address = TcpListener::bind((loopback, 0)).await.and_then(|listener| listener.local_addr());
    address
        .map_err(|error| Error::Migration(format!("cannot find a port to receive the VM's disks: {error}")))
}

/// Relays `disks` connections from the source to the QEMU that listens on `qemu`. Returns only if a connection
/// cannot be opened. Dropping the future closes the connections.
pub(super) async fn receive(invitation: Invitation, qemu: SocketAddr, disks: usize) -> Error {
    let mut relays = JoinSet::new();
    for _ in 0..disks {
        let connect = async {
            let mut source = TcpStream::connect(invitation.address).await?;
            source.write_all(&invitation.token).await?;
            // QEMU may close a connection whose handshake does not begin soon, so wait for the source's QEMU.
            source.read_u8().await?;
            io::Result::Ok((source, TcpStream::connect(qemu).await?))
        };
        match connect.await {
            Ok((source, qemu)) => drop(relays.spawn(relay(source, qemu))),
            Err(error) => {
                return Error::Migration(format!(
                    "cannot receive the VM's disks from {}: {error}",
                    invitation.address
                ));
            }
        }
    }
    std::future::pending().await
}

/// Copies data in both directions. QEMU reports a broken connection, so errors are not needed here.
async fn relay(mut one: TcpStream, mut other: TcpStream) -> io::Result<(u64, u64)> {
    one.set_nodelay(true)?;
    other.set_nodelay(true)?;
    copy_bidirectional_with_sizes(&mut one, &mut other, BUFFER_BYTES, BUFFER_BYTES).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_disk_is_relayed_in_both_directions_and_only_to_the_holder_of_the_token() {
        let source = SourceRelay::open((Ipv4Addr::LOCALHOST, 0).into(), Ipv4Addr::LOCALHOST).await.unwrap();
        let (invitation, address) = (source.invitation, source.qemu_address);
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut stranger = TcpStream::connect(invitation.address).await.unwrap();
        stranger.write_all(&[0; 32]).await.unwrap();
        tokio::spawn(source.run());
        tokio::spawn(receive(invitation, server.local_addr().unwrap(), 2));
        let mut open = Vec::new();
        for disk in 0..2 {
            let mut client = TcpStream::connect(address).await.unwrap();
            let (mut served, _) = server.accept().await.unwrap();
            served.write_u8(disk).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), disk);
            client.write_u8(disk + 10).await.unwrap();
            assert_eq!(served.read_u8().await.unwrap(), disk + 10);
            open.push((client, served));
        }
        assert!(stranger.read_u8().await.is_err(), "a connection with the wrong token got data");
    }
}
