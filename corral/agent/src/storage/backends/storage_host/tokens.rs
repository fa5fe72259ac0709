//! The secret tokens in the export names of a storage host's volumes.
//!
//! A token belongs to one write grant, and is drawn before the grant's export first opens. It never changes afterwards,
//! because QEMU reconnects with the name that it has. For the same reason it does not depend on the cloud's key.

use std::collections::BTreeMap;

use corral_model::{DiskId, HostId, WriteGrant};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::storage::backends::export_names::volume_name;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::storage) struct Tokens(BTreeMap<DiskId, Vec<(WriteGrant, String)>>);

impl Tokens {
    pub(in crate::storage) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::storage) fn get(&self, disk: DiskId, grant: WriteGrant) -> Option<&str> {
        self.0.get(&disk)?.iter().find(|(of, _)| *of == grant).map(|(_, token)| token.as_str())
    }

    /// Draws a token for a grant, unless it has one.
    pub(in crate::storage) fn issue(&mut self, disk: DiskId, grant: WriteGrant) {
        if self.get(disk, grant).is_none() {
            self.0.entry(disk).or_default().push((grant, Uuid::new_v4().simple().to_string()));
        }
    }

    /// Removes the tokens of the grants that `current` has replaced, or all of a disk's tokens.
    pub(in crate::storage) fn expire(&mut self, disk: DiskId, current: Option<WriteGrant>) {
        let tokens = self.0.entry(disk).or_default();
        tokens.retain(|(grant, _)| current.is_some_and(|current| !current.supersedes(grant)));
        if tokens.is_empty() {
            self.0.remove(&disk);
        }
    }

    /// Returns the tokens that a host needs for these disks, by the export's name without its token.
    pub(in crate::storage) fn of(
        &self,
        host: HostId,
        disks: impl Iterator<Item = DiskId>,
    ) -> BTreeMap<String, String> {
        let all = disks.flat_map(|disk| self.0.get(&disk).into_iter().flatten().map(move |it| (disk, it)));
        all.filter(|(_, (grant, _))| grant.host == Some(host))
            .map(|(disk, (grant, token))| (volume_name(disk, *grant), token.clone()))
            .collect()
    }
}
