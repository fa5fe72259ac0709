//! The opening handshake of VNC's protocol, RFB (RFC 6143). The rest of a session is relayed unchanged.

use std::io::{self, ErrorKind};

use des::Des;
use des::cipher::{BlockCipherEncrypt as _, KeyInit as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

pub(super) const VERSION: &[u8; 12] = b"RFB 003.008\n";

/// The security type without a password.
pub(super) const NO_AUTHENTICATION: u8 = 1;

/// The security type in which the viewer encrypts a challenge with the password.
const VNC_AUTHENTICATION: u8 = 2;

/// A VNC password. The protocol uses only eight characters.
pub(super) type Password = [u8; 8];

/// A viewer that has answered the challenge and waits for the result.
pub(super) struct Attempt {
    pub(super) has_password: bool,
    /// Whether the viewer's version of the protocol has a reason for a refusal.
    reads_reason: bool,
}

fn response(password: &Password, mut challenge: [u8; 16]) -> [u8; 16] {
    // VNC reverses the bits of each byte of the DES key.
    let cipher = Des::new(&password.map(u8::reverse_bits).into());
    for block in challenge.as_chunks_mut::<8>().0 {
        cipher.encrypt_block(block.into());
    }
    challenge
}

/// Asks a viewer for the password. `challenge` must be random.
pub(super) async fn challenge(
    viewer: &mut (impl AsyncRead + AsyncWrite + Unpin),
    password: &Password,
    challenge: [u8; 16],
) -> io::Result<Attempt> {
    viewer.write_all(VERSION).await?;
    let mut version = [0; 12];
    viewer.read_exact(&mut version).await?;
    if !version.starts_with(b"RFB 003.") {
        return Err(io::Error::new(ErrorKind::InvalidData, "the client is not a VNC viewer"));
    }
    if matches!(&version[8..], b"007\n" | b"008\n") {
        viewer.write_all(&[1, VNC_AUTHENTICATION]).await?;
        if viewer.read_u8().await? != VNC_AUTHENTICATION {
            return Err(io::Error::new(ErrorKind::InvalidData, "the viewer does not use a VNC password"));
        }
    } else {
        // Every other version counts as 3.3, in which the server chooses the security type.
        viewer.write_u32(VNC_AUTHENTICATION.into()).await?;
    }
    viewer.write_all(&challenge).await?;
    let mut answer = [0; 16];
    viewer.read_exact(&mut answer).await?;
    // Each challenge is used once, so the duration of this comparison reveals nothing useful.
    Ok(Attempt { has_password: answer == response(password, challenge), reads_reason: version == *VERSION })
}

impl Attempt {
    /// Returns the message that admits the viewer, or refuses it for a reason.
    pub(super) fn result(&self, refusal: Option<&str>) -> Vec<u8> {
        let mut message = u32::from(refusal.is_some()).to_be_bytes().to_vec();
        if let Some(reason) = refusal.filter(|_| self.reads_reason) {
            message.extend((reason.len() as u32).to_be_bytes());
            message.extend(reason.as_bytes());
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const PASSWORD: &Password = b"password";

    /// The encryption of sixteen zeros, computed with `openssl enc -des-ecb`.
    const ANSWER: &[u8] = b"\xff\x97\x50\x2e\x94\x22\xf0\x89\xff\x97\x50\x2e\x94\x22\xf0\x89";

    /// Returns whether a viewer that sends `bytes` is admitted, and the bytes that it receives.
    fn attempt(bytes: &[u8]) -> (bool, Vec<u8>) {
        let mut viewer = tokio::io::join(bytes, Vec::new());
        let attempt = challenge(&mut viewer, PASSWORD, [0; 16]).now_or_never().unwrap();
        (attempt.is_ok_and(|attempt| attempt.has_password), viewer.into_inner().1)
    }

    #[test]
    fn viewer_of_each_version_needs_the_password() {
        let greetings: [(&[u8], &[u8]); 3] = [
            (b"RFB 003.008\n\x02", &[1, 2]),
            (b"RFB 003.007\n\x02", &[1, 2]),
            (b"RFB 003.003\n", &[0, 0, 0, 2]),
        ];
        for (greeting, offer) in greetings {
            assert_eq!(
                attempt(&[greeting, ANSWER].concat()),
                (true, [&VERSION[..], offer, &[0; 16]].concat())
            );
            assert!(!attempt(&[greeting, &[0; 16]].concat()).0);
        }
        assert!(!attempt(&[b"RFB 003.008\n\x01", ANSWER].concat()).0, "the viewer chose no authentication");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn arbitrary_bytes_are_never_admitted(start in "(RFB 003.00[378]\n\x02?)?", rest: Vec<u8>) {
            prop_assert!(!attempt(&[start.as_bytes(), &rest].concat()).0);
        }
    }
}
