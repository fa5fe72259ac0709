//! What users choose from: zones, offerings, templates, keys, groups of machines.

use alloc::collections::BTreeSet;
use alloc::string::String;
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::vm::{Notes, Size};
use crate::{AccountId, HostId, ZoneId};

/// What is kept of a removed template or offering, so that the VMs made from it can still name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// Its last name.
    pub name: String,
    /// Its last description.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_text: Option<String>,
    /// When it was removed, in milliseconds since 1970.
    pub removed_ms: i64,
}

/// The cloud itself. Written once, when it is made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cloud {
    /// The layout of all records: 1.
    pub layout: u32,
    /// Its zone.
    pub zone: ZoneId,
}

/// Hosts that share a network and a controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// Its name.
    pub name: String,
    /// The network of its guests: its first address. That of the hosts is one more.
    pub network: Ipv4Addr,
    /// How many bits all addresses of that network share: 16 to 24.
    #[serde(default = "Zone::usual_prefix")]
    pub prefix: u8,
    /// How machines are given to hosts.
    #[serde(default)]
    pub placement: Placement,
}

/// How a zone's machines are given to its hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Which of the hosts with room gets a machine.
    pub strategy: Strategy,
    /// How many hundredths of its processor time a host may promise. Machines seldom all compute at once.
    pub cpu_percent: u32,
    /// How many hundredths of its memory a host may promise.
    pub memory_percent: u32,
    /// Whether running machines migrate from full hosts to empty ones. Only where they are spread.
    #[serde(default)]
    pub balance: bool,
}

impl Default for Placement {
    fn default() -> Self {
        Self { strategy: Strategy::Spread, cpu_percent: 400, memory_percent: 100, balance: false }
    }
}

/// Which of the hosts with room gets a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// The one that is least full afterwards.
    #[default]
    Spread,
    /// The one that is fullest afterwards, so that others stay empty.
    Pack,
}

impl Zone {
    /// Where guests reach their host, and through it everybody else.
    pub fn gateway(&self) -> Ipv4Addr {
        self.address(1)
    }

    /// The addresses that machines can have.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> + '_ {
        (2..!self.netmask().to_bits()).map(|number| self.address(number))
    }

    /// The mask of the guests' network.
    pub fn netmask(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX << (32 - self.prefix.clamp(16, 24)))
    }

    const fn usual_prefix() -> u8 {
        24
    }

    fn address(&self, number: u32) -> Ipv4Addr {
        self.network & self.netmask() | Ipv4Addr::from_bits(number)
    }
}

/// A size of machines that is offered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offering {
    /// Its name.
    pub name: String,
    /// What people call it, if not by its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_text: Option<String>,
    /// What machines of it have. The disk is that of the template, unless this one is larger.
    pub size: Size,
    /// Whether machines of it are started again after a crash.
    pub restart: bool,
    /// What hosts of its machines must be labelled with.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub labels: BTreeSet<String>,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: i64,
    /// Its other settings.
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub notes: Notes,
}

/// A disk image from which machines are made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    /// Its name.
    pub name: String,
    /// What people call it.
    pub display_text: String,
    /// Whose it is.
    pub account: AccountId,
    /// Whether everybody may make machines of it, and not only its account.
    #[serde(default)]
    pub public: bool,
    /// Whether it is one of those that are shown first.
    #[serde(default)]
    pub featured: bool,
    /// Where it came from.
    pub url: String,
    /// The expected digest of the file at `url`, as `{ALGORITHM}lowercasehex`. The algorithm is one of `MD5`, `SHA-1`,
    /// `SHA-224`, `SHA-256`, `SHA-384` and `SHA-512`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// Whether that may be any address that a host reaches, as for what administrators register. Others have to be public.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub anywhere: bool,
    /// The host that fetches it, and from which others have it. Without one, any host does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostId>,
    /// The address and port at which that host shares the image. One that has neither machines nor volumes has no other record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exports: Option<String>,
    /// What kind of file that is.
    pub format: ImageFormat,
    /// Whether machines can be made of it.
    pub state: TemplateState,
    /// When it was registered, in milliseconds since 1970.
    pub created_ms: i64,
    /// What its owner noted about it.
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub notes: Notes,
}

/// How a disk image is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImageFormat {
    /// QEMU's own format.
    Qcow2,
    /// The bytes of the disk.
    Raw,
}

/// Whether machines can be made of a template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TemplateState {
    /// It is being fetched.
    Fetching,
    /// It is there: a disk of this many MiB, a file of this many bytes.
    Ready {
        /// The size of a disk made of it.
        disk_mib: u64,
        /// The size of its file.
        file_bytes: u64,
    },
    /// It could not be fetched, for this reason.
    Failed(String),
}

/// A public key that guests let in. The cloud does not keep the private one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPair {
    /// Its name, unique in its account.
    pub name: String,
    /// Whose it is.
    pub account: AccountId,
    /// The key, as one line of OpenSSH's `authorized_keys`.
    pub public_key: String,
    /// The MD5 digest of the key: two hexadecimal digits for each byte, with colons between them.
    pub fingerprint: String,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: i64,
}

/// Machines whose hosts depend on each other: an affinity group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// What people call it.
    pub description: String,
    /// Whose it is.
    pub account: AccountId,
    /// Where its machines are to be.
    pub affinity: Affinity,
    /// Whether a machine is refused rather than put where it is not to be.
    pub is_strict: bool,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: i64,
}

/// Where the machines of a group are to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Affinity {
    /// All on one host.
    Together,
    /// Each on a host of its own.
    Apart,
}
