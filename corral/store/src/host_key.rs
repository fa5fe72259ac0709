//! The SSH host key that Corral gives to a VM. Any host derives it from the cloud's key, so it is stored only
//! when that key is replaced.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corral_model::{Purpose, Secret, VmId};
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use crate::sealer::{OpenError, Sealer};

const ALGORITHM: &str = "ssh-ed25519";

/// The length of a line of base64 in a private key file.
const LINE_LEN: usize = 70;

/// A VM's Ed25519 host key.
pub struct HostKey {
    seed: [u8; 32],
    public: Vec<u8>,
}

impl HostKey {
    /// Derives the key of a VM. The label must never change, because guests keep the key of their first boot.
    pub fn of(sealer: &Sealer, vm: VmId) -> Self {
        Self::from_seed(sealer.derive_key(&format!("SSH host key of {vm}")))
    }

    /// Returns the key that the VM's record stores, or else the derived one.
    ///
    /// # Errors
    /// The stored key is damaged.
    pub fn stored_or_derived(sealer: &Sealer, vm: VmId, stored: Option<&Secret>) -> Result<Self, OpenError> {
        let Some(stored) = stored else { return Ok(Self::of(sealer, vm)) };
        let seed = STANDARD.decode(sealer.open(Purpose::HOST_KEY, stored)?).ok();
        seed.and_then(|seed| seed.try_into().ok()).map(Self::from_seed).ok_or(OpenError(Purpose::HOST_KEY))
    }

    pub(crate) fn sealed(&self, sealer: &Sealer) -> Secret {
        sealer.seal(Purpose::HOST_KEY, &STANDARD.encode(self.seed))
    }

    fn from_seed(seed: [u8; 32]) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes should be a valid seed");
        Self { seed, public: pair.public_key().as_ref().to_vec() }
    }

    /// Returns the public key as the line of an OpenSSH `.pub` file.
    pub fn public_line(&self) -> String {
        format!("{ALGORITHM} {}", STANDARD.encode(self.public_blob()))
    }

    /// Returns the contents of an unencrypted OpenSSH private key file.
    pub fn private_file(&self) -> String {
        // The section holds two equal check numbers, the public key, the private key and an empty comment.
        let (public, pair) = (self.public_blob(), [&self.seed[..], &self.public].concat());
        let mut section = [&[0; 8][..], &public, &strings(&[&pair, b""])].concat();
        section.extend((1..8_u8).take(section.len().next_multiple_of(8) - section.len()));
        let file: [&[u8]; 4] = [
            b"openssh-key-v1\0",
            &strings(&[b"none", b"none", b""]),
            &1_u32.to_be_bytes(),
            &strings(&[&public, &section]),
        ];
        let text = STANDARD.encode(file.concat());
        let lines: Vec<_> = text.as_bytes().chunks(LINE_LEN).map(String::from_utf8_lossy).collect();
        let label = "OPENSSH PRIVATE KEY";
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
    }

    fn public_blob(&self) -> Vec<u8> {
        strings(&[ALGORITHM.as_bytes(), &self.public])
    }
}

/// Encodes byte strings as SSH does, each after its length.
fn strings(values: &[&[u8]]) -> Vec<u8> {
    values.iter().flat_map(|value| [&(value.len() as u32).to_be_bytes()[..], value].concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_key_depends_on_the_cloud_and_the_vm_and_never_changes() {
        let line = |key, vm| HostKey::of(&Sealer::new(key), VmId::from_bytes([vm; 16])).public_line();
        assert_eq!(
            line("key", 1),
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFsjvdhDIsKlfk7FoFfcIoV+4y7s1/vHwhtGSIsG+HGW"
        );
        assert_ne!(line("key", 1), line("key", 2));
        assert_ne!(line("key", 1), line("other", 1));
    }

    #[test]
    fn stored_host_key_outlives_the_cloud_key_from_which_it_was_derived() {
        let (vm, new) = (VmId::from_bytes([1; 16]), Sealer::new("new"));
        let before = HostKey::of(&Sealer::new("old"), vm);
        let after = HostKey::stored_or_derived(&new, vm, Some(&before.sealed(&new))).unwrap();
        assert_eq!(after.private_file(), before.private_file());
    }
}
