//! Network namespaces that act as the guest systems of simulated VMs, so that tests can send real traffic
//! without QEMU.
//!
//! All hosts of such a test share `/run/netns`. Each boot of a VM is the namespace `guest-VM-EPOCH`, and each NIC is a bridge
//! in it. A host plugs a veth into that bridge in place of a tap. A migration swaps the veth and keeps the namespace, so the
//! guest keeps its connections.

use corral_model::{Epoch, VmId};
use serde::Deserialize;

use crate::error::Error;
use crate::shared::guest::GuestNic;
use crate::shared::process;

/// Returns whether each simulated VM gets a network namespace that is connected to real kernel bridges. Only
/// the tests in `corral/testing/networks` enable this.
pub fn has_namespace_guests() -> bool {
    std::env::var_os("CORRAL_TEST_NAMESPACE_GUESTS").is_some_and(|value| value == "1")
}

/// The devices that one host manages for a guest that is simulated by a network namespace.
#[derive(Clone, Copy, Debug)]
pub(super) struct NamespaceGuest {
    pub(super) vm: VmId,
    pub(super) epoch: Epoch,
}

impl NamespaceGuest {
    pub(super) async fn boot(self, nics: &[GuestNic]) -> Result<(), Error> {
        let namespace = format!("guest-{}-{}", self.vm, self.epoch);
        ip(&format!("netns add {namespace}")).await?;
        ip(&format!("-n {namespace} link set lo up")).await?;
        self.set_nics(nics).await?;
        self.resume().await
    }

    /// Creates and deletes the guest's tap devices on this host so that they match `nics`. New taps carry no
    /// traffic until [`resume`](Self::resume) is called.
    pub(super) async fn set_nics(self, nics: &[GuestNic]) -> Result<(), Error> {
        let Some((namespace, links)) = self.find().await? else { return Ok(()) };
        let key = |nic: &GuestNic| nic.tap().chars().rev().take(6).collect::<String>();
        for removed in self.own_keys(&links).filter(|own| !nics.iter().any(|nic| key(nic) == *own)) {
            ip(&format!("-n {namespace} link delete {}", self.port(removed))).await?;
            ip(&format!("-n {namespace} link delete nic{removed}")).await?;
        }
        for nic in nics {
            let (bridge, port, mtu) = (format!("nic{}", key(nic)), self.port(&key(nic)), nic.mtu);
            if !links.contains(&bridge) {
                let mac = nic.guest_mac();
                ip(&format!(
                    "-n {namespace} link add {bridge} up address {mac} type bridge mcast_snooping 0"
                ))
                .await?;
            }
            if !links.contains(&port) {
                let tap = nic.tap();
                ip(&format!(
                    "link add {tap} mtu {mtu} type veth peer name {port} mtu {mtu} netns {namespace}"
                ))
                .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn resume(self) -> Result<(), Error> {
        let Some((namespace, links)) = self.find().await? else { return Ok(()) };
        for key in self.own_keys(&links) {
            ip(&format!("-n {namespace} link set {} master nic{key} up", self.port(key))).await?;
        }
        Ok(())
    }

    /// Deletes the guest's tap devices on this host. Also deletes its network namespace, unless the guest
    /// continues to run on another host.
    pub(super) async fn leave(self) -> Result<(), Error> {
        let Some((namespace, links)) = self.find().await? else { return Ok(()) };
        let own: Vec<_> = self.own_keys(&links).map(|key| self.port(key)).collect();
        for port in &own {
            ip(&format!("-n {namespace} link delete {port}")).await?;
        }
        if links.iter().all(|link| !link.starts_with("on") || own.contains(link)) {
            ip(&format!("netns delete {namespace}")).await?;
        }
        Ok(())
    }

    fn port(self, key: &str) -> String {
        format!("on{}-{key}", self.epoch)
    }

    fn own_keys(self, links: &[String]) -> impl Iterator<Item = &str> {
        links.iter().filter_map(move |link| link.strip_prefix(&self.port("")))
    }

    /// Finds the network namespace that simulates this guest, and returns its name and interface names. Each
    /// boot has its own namespace. This picks the latest one whose epoch (boot number) is at most this
    /// guest's epoch.
    async fn find(self) -> Result<Option<(String, Vec<String>)>, Error> {
        #[derive(Deserialize)]
        struct Link {
            ifname: String,
        }
        let prefix = format!("guest-{}-", self.vm);
        let files = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
        let boots =
            files.filter_map(|file| file.file_name().to_str()?.strip_prefix(&prefix)?.parse::<u64>().ok());
        let Some(boot) = boots.filter(|&boot| boot <= self.epoch.0).max() else { return Ok(None) };
        let namespace = format!("{prefix}{boot}");
        let links: Vec<Link> = serde_json::from_str(&ip(&format!("-n {namespace} -json link")).await?)
            .map_err(|error| Error::Program { program: "ip", reason: error.to_string() })?;
        Ok(Some((namespace, links.into_iter().map(|link| link.ifname).collect())))
    }
}

async fn ip(arguments: &str) -> Result<String, Error> {
    let failed = |reason| Error::Program { program: "ip", reason };
    let output =
        process::output(process::command("ip").args(arguments.split(' ')), std::time::Duration::MAX).await;
    let output = output.map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(format!("{arguments}: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
