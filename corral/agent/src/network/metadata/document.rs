//! The URLs of the metadata service and their contents.

use std::io;

use corral_model::{Vm, ZoneId};
use corral_store::Sealer;

use super::claim::Claim;
use crate::shared::guest::{authorized_keys, user_data};

/// The data that one guest may read.
pub(super) struct Document<'a> {
    pub(super) claim: &'a Claim,
    pub(super) vm: &'a Vm,
    pub(super) zone: ZoneId,
    pub(super) zone_name: &'a str,
    /// The name of the VM's service offering, which is empty if the offering has been deleted.
    pub(super) offering: &'a str,
}

impl Document<'_> {
    /// Returns the content at a URL's path, or `None` if there is no such path. A trailing slash makes no difference.
    pub(super) fn get(&self, path: &str, sealer: &Sealer) -> io::Result<Option<Vec<u8>>> {
        let entries = self.entries();
        let value = |key: &str| entries.iter().find(|(name, _)| *name == key).map(|(_, value)| value.clone());
        let text = match path.trim_suffix('/') {
            "" => Some("latest/\n".into()),
            "/latest" => Some("meta-data/\nuser-data\n".into()),
            "/latest/meta-data" => Some(entries.iter().map(|(key, _)| format!("{key}\n")).collect()),
            "/latest/user-data" => {
                return user_data(&sealer.opened(self.vm).map_err(io::Error::other)?.seed).map(Some);
            }
            path => path.strip_prefix("/latest/meta-data/").or(path.strip_prefix("/latest/")).and_then(value),
        };
        Ok(text.map(String::into_bytes))
    }

    /// Returns the keys below `meta-data` with their values. cloud-init turns a value with a line break into a list,
    /// so no value ends with one.
    fn entries(&self) -> [(&'static str, String); 10] {
        let (id, local) = (self.claim.instance.vm, self.claim.lease.0);
        let public = self.claim.public.unwrap_or(local);
        [
            ("availability-zone", self.zone_name.into()),
            ("cloud-identifier", format!("CloudStack-{{{}}}", self.zone)),
            // The seed disk has the same ID, so a guest that changes its data source does not repeat its first boot.
            ("instance-id", id.to_string()),
            ("local-hostname", self.vm.name.clone()),
            ("local-ipv4", local.to_string()),
            ("public-hostname", public.to_string()),
            ("public-ipv4", public.to_string()),
            ("public-keys", authorized_keys(&self.vm.seed).join("\n")),
            ("service-offering", self.offering.into()),
            ("vm-id", id.to_string()),
        ]
    }
}
