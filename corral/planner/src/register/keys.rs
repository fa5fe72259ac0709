//! The keys of a register and their text form, which is a stored format.

use alloc::collections::BTreeSet;
use core::fmt;
use core::net::SocketAddr;
use core::str::FromStr;

use corral_model::{Epoch, HostId};

/// The epoch of the claim that marks a disk as deleted. It outranks every VM instance.
pub const DELETED: Epoch = Epoch(u64::MAX);

/// The keys of a disk's register.
pub type Register = BTreeSet<Key>;

/// Returns an epoch that outranks the writer with `epoch` on `host`, if `register` shows that the writer was fenced. A
/// higher claim alone does not show that, because a failed migration leaves one.
pub fn fenced_by(register: &Register, epoch: Epoch, host: HostId) -> Option<Epoch> {
    let is_own = |key: &Key| {
        key.epoch == epoch && key.writer().is_some() || key.epoch > epoch && key.holder == Holder::Host(host)
    };
    let highest = register.last()?.epoch;
    (highest > epoch && !register.iter().any(is_own))
        .then(|| if highest == DELETED { epoch.next() } else { highest })
}

/// The error for text that is not a register key or client address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedKey;

/// The address of one Ceph client, such as `10.0.0.1:0/2120683555`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The address from which the client connects.
    pub socket: SocketAddr,
    /// The number that distinguishes the clients of one host. Never zero, because a blocklist entry with that
    /// nonce would block the whole host.
    pub nonce: u32,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.socket, self.nonce)
    }
}

impl FromStr for Address {
    type Err = MalformedKey;

    fn from_str(text: &str) -> Result<Self, MalformedKey> {
        // Ceph sometimes prints the protocol, which the blocklist ignores.
        let bare = ["v1:", "v2:", "any:"].iter().find_map(|protocol| text.strip_prefix(protocol));
        let (socket, nonce) = bare.unwrap_or(text).split_once('/').ok_or(MalformedKey)?;
        let nonce = nonce.parse().ok().filter(|nonce| *nonce != 0).ok_or(MalformedKey)?;
        Ok(Self { socket: socket.parse().map_err(|_| MalformedKey)?, nonce })
    }
}

/// The party that a key names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Holder {
    /// A claim by the host that is about to open the disk.
    Host(HostId),
    /// A claim that only ends all lower epochs. It names no host, so any host can finish or repeat the work.
    Closed,
    /// A client that may write to the disk.
    Writer(Address),
}

/// One key of a register, written `EPOCH HOST`, `EPOCH closed` or `EPOCH ADDRESS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The fencing token.
    pub epoch: Epoch,
    /// The claimant or writer.
    pub holder: Holder,
}

impl Key {
    /// Returns the client's address if the key names a writer.
    pub const fn writer(&self) -> Option<Address> {
        match self.holder {
            Holder::Writer(address) => Some(address),
            Holder::Host(_) | Holder::Closed => None,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.holder {
            Holder::Host(host) => write!(f, "{} {host}", self.epoch),
            Holder::Closed => write!(f, "{} closed", self.epoch),
            Holder::Writer(address) => write!(f, "{} {address}", self.epoch),
        }
    }
}

impl FromStr for Key {
    type Err = MalformedKey;

    fn from_str(text: &str) -> Result<Self, MalformedKey> {
        let (epoch, holder) = text.split_once(' ').ok_or(MalformedKey)?;
        let holder = match holder {
            "closed" => Holder::Closed,
            _ => holder.parse().map(Holder::Host).or_else(|_| holder.parse().map(Holder::Writer))?,
        };
        Ok(Self { epoch: Epoch(epoch.parse().map_err(|_| MalformedKey)?), holder })
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn writer_counts_as_fenced_only_once_a_later_party_has_removed_its_key() {
        let [own, other] = [1, 2].map(|id| HostId::from_bytes([id; 16]));
        let writer = Holder::Writer("10.0.0.1:0/1".parse().unwrap());
        for (keys, expected) in [
            (&[(5, writer), (6, Holder::Host(other))][..], None),
            (&[(6, Holder::Host(own)), (6, writer)], None),
            (&[], None),
            (&[(7, Holder::Host(other)), (7, writer)], Some(7)),
            (&[(6, Holder::Closed)], Some(6)),
            (&[(DELETED.0, Holder::Closed)], Some(6)),
        ] {
            let register = keys.iter().map(|&(epoch, holder)| Key { epoch: Epoch(epoch), holder }).collect();
            assert_eq!(fenced_by(&register, Epoch(5), own), expected.map(Epoch), "{keys:?}");
        }
    }

    #[test]
    fn keys_keep_their_stored_form() {
        for text in [
            "7 01010101-0101-0101-0101-010101010101",
            "7 10.0.0.1:0/2120683555",
            "7 [fd00::1]:0/12",
            "18446744073709551615 closed",
        ] {
            assert_eq!(text.parse::<Key>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn address_that_would_block_a_whole_host_is_rejected() {
        for text in ["10.0.0.1:0/0", "10.0.0.1", "10.0.0.0/8", "10.0.0.1:0", "--help"] {
            assert_eq!(text.parse::<Address>(), Err(MalformedKey), "{text}");
        }
        assert_eq!("v1:10.0.0.1:0/5".parse::<Address>(), "10.0.0.1:0/5".parse());
    }
}
