//! Checks that the new disk of a mirror durably holds everything that QEMU has written to it.
//!
//! QEMU flushes the new disk during the pivot, and fails the pivot if that flush fails. But some earlier releases
//! reopen an export whose cache a crash has dropped, and QEMU reconnects to it without an error. The agent
//! therefore opens the new disk before the copy begins, and flushes it through that handle once the paused guest's
//! last writes have been copied. The flush fails if the disk had an error or the daemon restarted in between.

use std::io;

use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::shared::guest::DiskBackend;

const NBD_MAGIC: u64 = u64::from_be_bytes(*b"NBDMAGIC");
const NBD_OPTION_MAGIC: u64 = u64::from_be_bytes(*b"IHAVEOPT");
/// The handshake flags `NBD_FLAG_C_FIXED_NEWSTYLE` and `NBD_FLAG_C_NO_ZEROES`.
const NBD_CLIENT_FLAGS: u32 = 3;
const NBD_OPT_EXPORT_NAME: u32 = 1;
const NBD_REQUEST_MAGIC: u32 = 0x2560_9513;
const NBD_REPLY_MAGIC: u32 = 0x6744_6698;
const NBD_CMD_FLUSH: u32 = 3;

/// The agent's own handle to the new disk of a mirror. The agent never writes through it.
#[derive(Debug)]
pub(crate) enum FlushHandle {
    File(File),
    Nbd(TcpStream),
    /// A Ceph image. Ceph retries each request until the request is durable, so QEMU's flush cannot be lost.
    Rbd,
}

impl FlushHandle {
    pub(super) async fn open(backend: &DiskBackend) -> io::Result<Self> {
        match backend {
            DiskBackend::File(path) => File::open(path).await.map(Self::File),
            DiskBackend::Nbd { address, name } => {
                let mut stream = TcpStream::connect(address).await?;
                open_export(&mut stream, name).await?;
                Ok(Self::Nbd(stream))
            }
            DiskBackend::Rbd { .. } => Ok(Self::Rbd),
        }
    }

    pub(super) async fn flush(self) -> io::Result<()> {
        match self {
            Self::File(file) => file.sync_all().await,
            Self::Nbd(mut stream) => {
                // The flags, cookie, offset and length of the request are zero.
                let header = [NBD_REQUEST_MAGIC, NBD_CMD_FLUSH, 0, 0, 0, 0, 0].map(u32::to_be_bytes);
                stream.write_all(header.as_flattened()).await?;
                match (stream.read_u32().await?, stream.read_u32().await?, stream.read_u64().await?) {
                    (NBD_REPLY_MAGIC, 0, _) => Ok(()),
                    (_, code, _) => {
                        Err(io::Error::other(format!("the storage host returned NBD error {code}")))
                    }
                }
            }
            Self::Rbd => Ok(()),
        }
    }
}

async fn open_export(stream: &mut TcpStream, name: &str) -> io::Result<()> {
    if (stream.read_u64().await?, stream.read_u64().await?) != (NBD_MAGIC, NBD_OPTION_MAGIC) {
        return Err(io::Error::other("the storage host's address is not an NBD server"));
    }
    let _server_flags = stream.read_u16().await?;
    let request = [
        &NBD_CLIENT_FLAGS.to_be_bytes()[..],
        &NBD_OPTION_MAGIC.to_be_bytes(),
        &NBD_OPT_EXPORT_NAME.to_be_bytes(),
        &(name.len() as u32).to_be_bytes(),
        name.as_bytes(),
    ];
    stream.write_all(&request.concat()).await?;
    // The server sends the export's size and flags, or closes the connection if it has no such export.
    stream.read_exact(&mut [0; 10]).await.map(drop)
}
