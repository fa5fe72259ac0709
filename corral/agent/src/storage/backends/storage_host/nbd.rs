//! A client that reads an NBD export from start to end. It speaks the fixed newstyle handshake with simple
//! replies, which is enough for `qemu-storage-daemon`.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

pub(in crate::storage) const GREETING: &[u8; 16] = b"NBDMAGICIHAVEOPT";
pub(in crate::storage) const FIXED_NEWSTYLE_WITHOUT_ZEROES: u16 = 0b11;
const OPTION_EXPORT_NAME: u32 = 1;
const OPTION_ABORT: u32 = 2;
const REQUEST_MAGIC: u32 = 0x2560_9513;
pub(in crate::storage) const REPLY_MAGIC: u32 = 0x6744_6698;

/// A connection to one export.
#[derive(Debug)]
pub(crate) struct NbdReader<S> {
    stream: S,
    /// The export's size in bytes.
    pub(in crate::storage) size: u64,
}

impl<S: AsyncRead + AsyncWrite + Unpin> NbdReader<S> {
    /// Opens the export `name`. The server closes the connection if it has no such export.
    pub(crate) async fn open(mut stream: S, name: &str) -> io::Result<Self> {
        send_option(&mut stream, OPTION_EXPORT_NAME, name).await?;
        let size = stream.read_u64().await?;
        stream.read_u16().await?;
        Ok(Self { stream, size })
    }

    /// Reads `length` bytes at `offset`. After an error, the connection cannot be used again.
    pub(crate) async fn read(&mut self, offset: u64, length: u32) -> io::Result<Vec<u8>> {
        // The flags and the command, which is READ, are all zero. The offset doubles as the request's cookie.
        let (magic, position) = (REQUEST_MAGIC.to_be_bytes(), offset.to_be_bytes());
        self.stream
            .write_all(&[&magic[..], &[0; 4], &position, &position, &length.to_be_bytes()].concat())
            .await?;
        let (magic, error) = (self.stream.read_u32().await?, self.stream.read_u32().await?);
        if magic != REPLY_MAGIC || self.stream.read_u64().await? != offset {
            return Err(invalid("the NBD server sent an unexpected reply"));
        }
        if error != 0 {
            return Err(io::Error::other(format!("the NBD server reported error {error}")));
        }
        let mut data = vec![0; length as usize];
        self.stream.read_exact(&mut data).await?;
        Ok(data)
    }
}

/// Checks that an NBD server answers, without opening an export.
pub(in crate::storage) async fn greet(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    send_option(&mut stream, OPTION_ABORT, "").await
}

/// Reads the server's greeting, and answers with the first option of the handshake.
async fn send_option(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    option: u32,
    name: &str,
) -> io::Result<()> {
    let mut greeting = [0; GREETING.len()];
    stream.read_exact(&mut greeting).await?;
    let flags = FIXED_NEWSTYLE_WITHOUT_ZEROES;
    if greeting != *GREETING || stream.read_u16().await? & flags != flags {
        return Err(invalid("the server does not speak NBD"));
    }
    let length = u32::try_from(name.len()).map_err(|_| invalid("the export's name is too long"))?;
    let [flags, option, length] = [flags.into(), option, length].map(u32::to_be_bytes);
    stream.write_all(&[&flags, &GREETING[8..], &option, &length, name.as_bytes()].concat()).await
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reads four bytes at offset 8 from a server that sends `script`.
    fn read_from(script: &[u8]) -> io::Result<Vec<u8>> {
        let read = async {
            NbdReader::open(tokio::io::join(script, tokio::io::sink()), "name").await?.read(8, 4).await
        };
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(read)
    }

    fn script() -> Vec<u8> {
        let reply = [&REPLY_MAGIC.to_be_bytes()[..], &[0; 4], &8_u64.to_be_bytes()].concat();
        [&GREETING[..], &[0, 3], &512_u64.to_be_bytes(), &[0, 1], &reply, b"data"].concat()
    }

    #[test]
    fn connection_that_ends_early_is_an_error() {
        assert_eq!(read_from(&script()).unwrap(), b"data");
        for length in 0..script().len() {
            assert!(read_from(&script()[..length]).is_err(), "{length}");
        }
    }

    proptest! {
        #[test]
        fn damaged_greeting_or_reply_header_never_yields_data(at in prop_oneof![0..16_usize, 28..44_usize], flip in 1..=255_u8) {
            let mut script = script();
            script[at] ^= flip;
            prop_assert!(read_from(&script).is_err());
        }
    }
}
