//! The change log of a network's pages, which lets agents update the pages that they have cached without
//! reading them again.
//!
//! A failover changes a few endpoints in each of many pages, and every host of the network needs those changes. The
//! pages stay authoritative: an agent reads any changed page that the log does not bring up to date.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::mem::take;

use serde::{Deserialize, Serialize};

use crate::id::{NetworkId, ZoneId};
use crate::network::Lease;
use crate::network_records::{Endpoint, NetworkSpec, Page};
use crate::record::Versioned;
use crate::resource::Resource as _;

/// The changes that one transaction made to the pages of one network. The same transaction writes this record
/// to the oldest slot of the network's change log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageChanges {
    /// The changes by page number.
    pub pages: BTreeMap<u32, PageChange>,
}

impl PageChanges {
    /// The number of slots in a change log. An agent that lags by more transactions reads the changed pages.
    pub const SLOTS: u32 = 128;

    /// Returns the znode path of one slot of a network's change log.
    pub fn path(zone: ZoneId, network: NetworkId, slot: u32) -> String {
        format!("{}/changes.{slot}", NetworkSpec::path(zone, network))
    }

    /// Decodes the data of a slot. Returns `None` if it is damaged or this version of Corral cannot read it.
    pub fn decode(data: &[u8]) -> Option<Self> {
        serde_json::from_slice(data).ok()
    }

    /// Returns whether `path` is a slot of a change log.
    pub fn is_slot(path: &str) -> bool {
        path.rsplit_once('/').is_some_and(|(_, name)| name.starts_with("changes."))
    }
}

/// The difference between two consecutive versions of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageChange {
    /// The version of the page's znode before the change.
    pub from: i32,
    /// The new endpoint of each changed address, or `None` if the address was released.
    pub endpoints: BTreeMap<Lease, Option<Endpoint>>,
}

impl PageChange {
    /// Updates `page` to its next version. Returns `false` and changes nothing if the page is not at the version
    /// that this change starts from.
    pub fn apply(self, page: &mut Arc<Versioned<Page>>) -> bool {
        if page.version != self.from {
            return false;
        }
        let page = Arc::make_mut(page);
        let mut record = take(&mut page.record);
        for (lease, endpoint) in self.endpoints {
            match endpoint {
                Some(endpoint) => record.endpoints.insert(lease, endpoint),
                None => record.endpoints.remove(&lease),
            }
        }
        *page = Versioned::new(record, self.from.wrapping_add(1));
        true
    }
}
