//! The addresses that a NIC has in addition to its own.

use serde::{Deserialize, Serialize};

use crate::id::{NetworkId, NicId, SecondaryAddressId};
use crate::network::Lease;

/// A secondary address as the user requested it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondaryRequest {
    /// The address's id in the API.
    pub id: SecondaryAddressId,
    /// The NIC that gets the address.
    pub nic: NicId,
    /// The specific address that the user asked for, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Lease>,
}

/// A secondary address that the controller has allocated. DHCP does not offer it, so the guest must configure it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondaryAddress {
    /// The address's id in the API.
    pub id: SecondaryAddressId,
    /// The NIC that has the address.
    pub nic: NicId,
    /// The NIC's network.
    pub network: NetworkId,
    /// The address in that network.
    pub lease: Lease,
}
