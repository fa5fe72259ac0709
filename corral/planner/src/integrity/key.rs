//! The values that two records may not have in common.

use alloc::format;
use alloc::string::String;

use corral_model::{
    AccountId, Cidr, Cidr6, Lan, Lease, MacAddress, NetworkId, NicId, Ports, PublicAddressId, PublicRange,
    Transport, VmId,
};
use uuid::Uuid;

use super::record::{Id, Kind};
use super::turn::{Group, Mode, Turn};

/// The way in which two names are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// Names that differ in case are different.
    Exact,
    /// The case of ASCII letters is ignored.
    IgnoreAscii,
    /// The case of all letters is ignored.
    Ignore,
}

/// A value or a range that a record holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Key<'w> {
    /// A name among the records that are called `noun` within `scope`, such as an account.
    Name { name: &'w str, noun: &'static str, scope: Uuid, case: Case },
    /// The fingerprint of a public key among an account's key pairs.
    Fingerprint(&'w str, AccountId),
    /// The address of a backup repository.
    RepositoryAddress(&'w str),
    /// The MAC address of a NIC in `network`, or with `None` in all LAN networks, because they can be on one LAN.
    Mac { mac: MacAddress, nic: NicId, network: Option<NetworkId> },
    /// A bridge and VLAN. It `is_shared` if an administrator has allowed that beside the networks of other owners.
    Vlan { lan: &'w Lan, owner: AccountId, is_shared: bool, created_ms: i64 },
    /// Public addresses, and their subnet.
    PublicRange(&'w PublicRange),
    /// The range of a network, which may overlap those of other networks, but no public subnet.
    Subnet(Cidr),
    /// The range of a tier of a VPC.
    Tier(NetworkId, Cidr),
    /// An IPv6 prefix, or the public IPv6 range.
    Ipv6Range(Cidr6),
    /// The ports of a public address on which a rule of `network` listens.
    Ports { network: NetworkId, address: PublicAddressId, transport: Transport, ports: Ports },
    /// The target of static NAT in a network: a VM, and one of its secondary addresses or else the primary one.
    StaticNat(NetworkId, VmId, Option<Lease>),
    /// Values that the command itself compares with other records. Each write of the record conflicts with those of the
    /// records that have the same ID here, and with new references to that ID.
    Compared(Uuid),
}

impl Key<'_> {
    pub(super) fn collides_with(&self, other: &Key<'_>) -> bool {
        match (*self, *other) {
            (Key::Name { name, noun, scope, case }, Key::Name { name: b, noun: its, scope: within, .. }) => {
                let is_same = || match case {
                    Case::Exact => name == b,
                    Case::IgnoreAscii => name.eq_ignore_ascii_case(b),
                    Case::Ignore => name.to_lowercase() == b.to_lowercase(),
                };
                scope == within && is_same() && noun == its
            }
            (Key::Mac { mac, network, .. }, Key::Mac { mac: b, network: within, .. }) => {
                (mac, network) == (b, within)
            }
            (Key::Vlan { lan, owner, .. }, Key::Vlan { lan: b, owner: its, .. }) => lan == b && owner != its,
            (Key::PublicRange(a), Key::PublicRange(b)) => {
                let is_same_subnet = (a.subnet, a.router) == (b.subnet, b.router);
                a.subnet.overlaps(b.subnet) && (!is_same_subnet || a.first <= b.last && b.first <= a.last)
            }
            (Key::PublicRange(public), Key::Subnet(range))
            | (Key::Subnet(range), Key::PublicRange(public)) => public.subnet.overlaps(range),
            (Key::Tier(vpc, a), Key::Tier(its, b)) => vpc == its && a.overlaps(b),
            (Key::Ipv6Range(a), Key::Ipv6Range(b)) => a.overlaps(b),
            (
                Key::Ports { address, transport, ports: a, .. },
                Key::Ports { address: on, transport: over, ports: b, .. },
            ) => (address, transport) == (on, over) && a.first <= b.last && b.first <= a.last,
            (Key::Fingerprint(..) | Key::RepositoryAddress(_) | Key::StaticNat(..), _) => self == other,
            _ => false,
        }
    }

    /// Returns the kinds of records that can collide with this key of a record of kind `own`.
    pub(super) fn rivals(&self, own: Kind) -> impl Iterator<Item = Kind> + use<> {
        let kinds = match self {
            Self::Compared(_) => [None, None],
            Self::Subnet(_) => [Some(Kind::PublicRange), None],
            Self::PublicRange(_) => [Some(own), Some(Kind::Network)],
            Self::Ipv6Range(_) => [Some(Kind::Ipv6Prefix), Some(Kind::Ipv6Uplink)],
            _ => [Some(own), None],
        };
        kinds.into_iter().flatten()
    }

    /// Returns whether `holder` may take this key without a look at the others: its owner may share it, or it is derived
    /// from a random ID. Keys that are added later are still compared with it.
    pub(super) fn is_exempt(&self, holder: Id) -> bool {
        match *self {
            Self::Name { name, .. } if holder.kind == Kind::Vm => name == default_vm_name(holder.uuid.into()),
            Self::Mac { mac, nic, .. } => mac == random_mac(nic),
            Self::Vlan { is_shared, .. } => is_shared,
            _ => false,
        }
    }

    /// Returns the turn for adding this key to a record of kind `own`. Keys that can collide have the same turn.
    pub(super) fn turn(&self, own: Kind) -> (Turn, Mode) {
        let exclusive = |parts: &[&[u8]]| (Turn::of(Group::Keys, parts), Mode::Exclusive);
        match *self {
            // The znode that reserves a VM's exact name decides between two lowercase names, so that ordinary
            // deployments write nothing more.
            Self::Name { name, scope, .. } if own == Kind::Vm => {
                let lowercase = name.to_lowercase();
                let mode = if lowercase == name { Mode::Shared } else { Mode::Exclusive };
                (Turn::of(Group::VmNames, &[scope.as_bytes(), lowercase.as_bytes()]), mode)
            }
            Self::Name { name, scope, .. } => exclusive(&[scope.as_bytes(), name.to_lowercase().as_bytes()]),
            Self::Fingerprint(text, _) | Self::RepositoryAddress(text) => exclusive(&[text.as_bytes()]),
            Self::Mac { mac, .. } => exclusive(&[&mac.to_bits().to_be_bytes()]),
            Self::Vlan { lan, .. } => {
                exclusive(&[lan.bridge.as_bytes(), &lan.vlan.unwrap_or(0).to_be_bytes()])
            }
            Self::PublicRange(_) => exclusive(&[b"IPv4"]),
            Self::Subnet(_) => (exclusive(&[b"IPv4"]).0, Mode::Shared),
            Self::Tier(vpc, _) => exclusive(&[vpc.as_bytes()]),
            Self::Ipv6Range(_) => exclusive(&[b"IPv6"]),
            Self::Ports { address, .. } => exclusive(&[address.as_bytes()]),
            Self::StaticNat(_, vm, _) => exclusive(&[vm.as_bytes()]),
            Self::Compared(id) => (Turn::of_record(id), Mode::Exclusive),
        }
    }

    /// Returns a phrase such as "the MAC address 02:00:00:00:00:01".
    pub fn describe(&self) -> String {
        match *self {
            Self::Name { name, .. } => format!("the name {name}"),
            Self::Fingerprint(..) => "the public key".into(),
            Self::RepositoryAddress(_) => "the address".into(),
            Self::Mac { mac, .. } => format!("the MAC address {mac}"),
            Self::Vlan { lan, .. } => match lan.vlan {
                Some(vlan) => format!("the bridge {} with VLAN {vlan}", lan.bridge),
                None => format!("the bridge {} without a VLAN", lan.bridge),
            },
            Self::PublicRange(&PublicRange { subnet: range, .. })
            | Self::Subnet(range)
            | Self::Tier(_, range) => {
                format!("addresses of {range}")
            }
            Self::Ipv6Range(range) => format!("addresses of {range}"),
            Self::Ports { .. } => "a public port".into(),
            Self::StaticNat(..) => "the target of static NAT".into(),
            Self::Compared(_) => "a value".into(),
        }
    }
}

/// Returns the name of a VM whose deployment gives none.
pub fn default_vm_name(vm: VmId) -> String {
    format!("vm-{vm}")
}

/// Returns the MAC address of a NIC in a LAN network for which none was chosen. It has 40 random bits of the NIC's ID.
pub const fn random_mac(nic: NicId) -> MacAddress {
    let [a, b, c, d, e, ..] = *nic.as_bytes();
    MacAddress::local([a, b, c, d, e])
}
