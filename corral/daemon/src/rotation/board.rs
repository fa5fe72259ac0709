//! The znodes through which the hosts agree on the moment of the switch.
//!
//! ```text
//! /rotation      the order to switch
//! /rotation/ID   ephemeral: the host ID has the new key
//! ```
//!
//! Each holds a value that derives from the new key. The holder of the old key can read and delete those values, but
//! can neither forge them nor learn the key from them.

use std::collections::BTreeSet;

use corral_model::HostId;
use corral_store::{Error, Store};
use zabra_client::CreateMode;

use crate::tls::keys::CloudKey;

const ROOT: &str = "/rotation";

pub(super) struct Board<'a> {
    pub(super) store: &'a Store,
    pub(super) next: &'a CloudKey,
}

fn path(host: HostId) -> String {
    format!("{ROOT}/{host}")
}

impl Board<'_> {
    fn readiness(&self, host: HostId) -> String {
        self.next.proof(&format!("readiness of {host}"))
    }

    /// Announces that `host` has the new key, unless this session has done so.
    pub(super) async fn announce(&self, host: HostId) -> Result<(), Error> {
        let (client, proof) = (self.store.client(), self.readiness(host));
        match client.get(path(host)).await {
            Ok((data, stat))
                if data == proof.as_bytes() && Some(stat.ephemeral_owner) == self.store.session() =>
            {
                Ok(())
            }
            Ok(_) => self.store.replace_ephemeral(&path(host), proof.as_bytes()).await,
            Err(error) if error.is_no_node() => {
                self.store.create_missing_znodes(std::iter::once(ROOT.into())).await?;
                client.transaction().create_mode(path(host), &proof, CreateMode::Ephemeral).commit().await?;
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the connected hosts that have the new key.
    pub(super) async fn ready_hosts(&self) -> Result<BTreeSet<HostId>, Error> {
        let client = self.store.client();
        client.sync(ROOT).await?;
        let names = client.children(ROOT).await?;
        let hosts = names.iter().filter_map(|name| name.parse().ok());
        let mut ready = BTreeSet::new();
        for (host, answer) in Vec::from_iter(hosts.map(|host| (host, client.get(path(host)).send()))) {
            match answer.await {
                Ok((data, _)) if data == self.readiness(host).as_bytes() => _ = ready.insert(host),
                Err(error) if !error.is_no_node() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(ready)
    }

    pub(super) async fn order_switch(&self) -> Result<(), Error> {
        self.store.client().set(ROOT, self.next.proof("switch")).await?;
        Ok(())
    }

    pub(super) async fn is_switch_ordered(&self) -> Result<bool, Error> {
        Ok(self.store.client().get(ROOT).await?.0 == self.next.proof("switch").as_bytes())
    }
}

/// Deletes the announcement of `host`, and returns whether other hosts still have one.
pub(super) async fn withdraw(store: &Store, host: HostId) -> Result<bool, Error> {
    match store.client().delete(path(host)).await {
        Err(error) if !error.is_no_node() => Err(error.into()),
        _ => Ok(store.client().exists(ROOT).await?.is_some_and(|stat| stat.num_children > 0)),
    }
}
