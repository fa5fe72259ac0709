//! Lists, starts and changes libvirt's domains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corral_libvirt::{Connection, Domain, DomainEnd, DomainEvent, Pause, Refusal};
use corral_model::{Ending, Epoch, Facts, GuestHardware, HardwareFacts, Network, VmId, ZoneId};
use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::domains::Domains;
use super::types::{Call, CallFuture, GuestEnd, RunningGuest};
use crate::error::Error;
use crate::libvirt::connection::LibvirtOptions;
use crate::libvirt::{hyper_v, xml};
use crate::shared::firmware;
use crate::shared::guest::{GuestFiles, GuestNic, GuestSpec};
use crate::shared::turns::PAUSES;

/// Runs the VMs of one zone as transient libvirt domains.
#[derive(Debug)]
pub(crate) struct Libvirt {
    pub(super) options: LibvirtOptions,
    /// A cache of each running domain's epoch (the number of the VM's current run), keyed by libvirt's domain
    /// id, which is never reused. The value is `None` for domains that do not belong to this Corral zone.
    epochs: Arc<Mutex<BTreeMap<i32, Option<Epoch>>>>,
    /// A cache of the virtual hardware of each VM's latest instance on this host.
    hardware: BTreeMap<VmId, (Epoch, GuestHardware)>,
    /// The VMs whose pause libvirt cannot explain, but QEMU attributes to a disk error. Some versions of QEMU send at most
    /// one event a second about such errors.
    unreported_disk_errors: Arc<Mutex<BTreeSet<VmId>>>,
    /// Whether VMs get the libvirt network filter that prevents them from spoofing other VMs' addresses.
    pub(crate) is_filtered: bool,
    network: Network,
    connection: Arc<Connection>,
    ends: mpsc::UnboundedReceiver<DomainEvent>,
}

/// Returns the reason why libvirt cannot boot VMs with UEFI, if there is one.
pub(crate) async fn uefi_problem(connection: &Connection, kvm: bool) -> Option<String> {
    let kind = if kvm { "kvm" } else { "qemu" };
    match connection.domain_capabilities("x86_64", "q35", kind).await {
        Ok(capabilities) if xml::has_uefi(&capabilities) && !firmware::installed().is_empty() => None,
        Ok(_) => Some(firmware::MISSING.into()),
        Err(error) => Some(format!("the installed firmware cannot be determined: {error}")),
    }
}

/// Describes the first CPU in `/proc/cpuinfo`. The flags are left out, because they change with the kernel.
pub(crate) fn cpu_signature(cpuinfo: &str) -> String {
    let value = |key| {
        let mut fields = cpuinfo.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(name, _)| name.trim() == key).map_or("unknown", |(_, value)| value.trim())
    };
    let [vendor, family, model, stepping, microcode] =
        ["vendor_id", "cpu family", "model", "stepping", "microcode"].map(value);
    format!("{vendor} family {family} model {model} stepping {stepping} microcode {microcode}")
}

/// Powers a domain off if KVM has stopped it with an internal error, from which no guest can continue. Its end then
/// counts as a crash, so any restart gets a new epoch and passes the usual fences. Returns whether a disk error has
/// paused the domain instead.
async fn diagnose(libvirt: &Connection, domain: &Domain) -> Result<bool, corral_libvirt::Error> {
    let response = libvirt.monitor_command(domain, r#"{"execute":"query-status"}"#).await?;
    let response: serde_json::Value = serde_json::from_str(&response).unwrap_or_default();
    let status = &response["return"]["status"];
    if status != "internal-error" {
        return Ok(status == "io-error");
    }
    tracing::warn!(
        domain = domain.name,
        "powering off a VM that KVM has stopped with an internal error; libvirt's log of the domain has the details"
    );
    libvirt.destroy(domain).await.map(|()| false)
}

impl Libvirt {
    pub(crate) async fn open(options: LibvirtOptions, network: Network) -> Result<Self, Error> {
        let (connection, ends) = Connection::open_with_events(&options.socket, &options.uri()).await?;
        Ok(Self {
            options,
            epochs: Arc::default(),
            hardware: BTreeMap::new(),
            unreported_disk_errors: Arc::default(),
            is_filtered: false,
            network,
            connection: Arc::new(connection),
            ends,
        })
    }

    pub(crate) fn connection(&self) -> Arc<Connection> {
        Arc::clone(&self.connection)
    }

    pub(super) fn is_connected(&self) -> bool {
        !self.ends.is_closed()
    }

    pub(crate) async fn facts(&self) -> Result<Facts, Error> {
        let (node, version) = (self.connection.node_info().await?, self.connection.version().await?);
        Ok(Facts {
            address: self.network.gateway().to_string(),
            hypervisor: self.options.hypervisor(),
            version: format!("{}.{}.{}", version / 1_000_000, version / 1000 % 1000, version % 1000),
            cpus: node.cpus,
            // The CPU frequency may be reported as 0 if the host is itself a VM.
            mhz: if node.mhz == 0 { 2000 } else { node.mhz },
            memory_mib: node.memory_kib / 1024,
            disk_mib: 0,
            exports: None,
            network: None,
            storage: None,
            hardware: None,
        })
    }

    /// Returns the host's CPU, and the CPU models and machine types that it can run.
    pub(super) async fn offered_hardware(&self) -> Option<HardwareFacts> {
        let kind = if self.options.kvm { "kvm" } else { "qemu" };
        let answers = tokio::try_join!(
            self.connection.capabilities(),
            self.connection.domain_capabilities("x86_64", "q35", kind)
        );
        let (host, domain) = answers
            .inspect_err(|error| tracing::warn!(%error, "failed to read the CPU models and machine types of this host"))
            .ok()?;
        let cpu = cpu_signature(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default());
        Some(HardwareFacts {
            cpu,
            cpu_features: self.cpu_features(kind, &domain).await.unwrap_or_default(),
            cpu_models: xml::cpu_models(&domain),
            machine_types: xml::machine_types(&host),
            enlightenments: xml::offered_enlightenments(&domain),
        })
    }

    /// Returns the features that a guest gets with the host's CPU. `capabilities` are libvirt's domain capabilities.
    async fn cpu_features(&self, kind: &str, capabilities: &str) -> Option<BTreeSet<String>> {
        let cpu = xml::host_cpu(capabilities)?;
        let expanded = self.connection.expand_cpu("x86_64", "q35", kind, &cpu).await;
        let expanded = expanded
            .inspect_err(|error| tracing::warn!(%error, "failed to read the CPU features of this host"));
        Some(xml::cpu_features(&expanded.ok()?))
    }

    pub(super) fn hardware_of(&self, vm: VmId, epoch: Epoch) -> Option<GuestHardware> {
        self.hardware.get(&vm).filter(|(of, _)| *of == epoch).map(|(_, hardware)| hardware.clone())
    }

    pub(crate) async fn running(&mut self) -> Result<BTreeMap<VmId, RunningGuest>, Error> {
        let (domains, unpaused) =
            tokio::try_join!(self.connection.running_domains(), self.connection.unpaused_domains())?;
        self.epochs.lock().retain(|id, _| domains.iter().any(|domain| domain.id == *id));
        self.hardware.retain(|vm, _| domains.iter().any(|domain| domain.uuid == *vm.as_bytes()));
        self.guests(&domains, &unpaused).await
    }

    /// Like [`running`](Self::running), but only for these VMs. Listing all domains would block on any domain
    /// that libvirt has locked, for example while it kills a hung QEMU.
    pub(crate) async fn running_among(
        &mut self,
        vms: &BTreeSet<VmId>,
    ) -> Result<BTreeMap<VmId, RunningGuest>, Error> {
        /// Concurrent calls share their system calls and wake-ups. By default, libvirtd accepts five from one client.
        const CONCURRENT_CALLS: usize = 4;
        let (mut domains, mut pauses) = (Vec::new(), Vec::new());
        for vms in Vec::from_iter(vms).chunks(CONCURRENT_CALLS) {
            let found =
                try_join_all(vms.iter().map(|vm| self.connection.running_domain(vm.as_bytes()))).await?;
            domains.extend(found.into_iter().flatten());
        }
        for domains in domains.chunks(CONCURRENT_CALLS) {
            pauses.extend(join_all(domains.iter().map(|domain| self.connection.pause_reason(domain))).await);
        }
        let mut unpaused = Vec::new();
        for (domain, pause) in domains.iter().zip(pauses) {
            match pause {
                Ok(None) => unpaused.push(domain.clone()),
                Err(error) if !error.is(Refusal::NO_DOMAIN) => return Err(error.into()),
                _ => {}
            }
        }
        self.guests(&domains, &unpaused).await
    }

    /// Returns the state of each of `domains` that belongs to this zone. Domains in `unpaused` are known to
    /// be running, so their pause state is not queried.
    async fn guests(
        &mut self,
        domains: &[Domain],
        unpaused: &[Domain],
    ) -> Result<BTreeMap<VmId, RunningGuest>, Error> {
        let mut guests = BTreeMap::new();
        for domain in domains {
            match self.guest(domain, unpaused.contains(domain)).await {
                // The domain stopped after it was listed.
                Err(error) if error.is(Refusal::NO_DOMAIN) => {}
                guest => guests.extend(guest?.map(|guest| (VmId::from_bytes(domain.uuid), guest))),
            }
        }
        Ok(guests)
    }

    /// Returns the state of a domain, or `None` if it does not belong to this zone.
    async fn guest(
        &mut self,
        domain: &Domain,
        runs: bool,
    ) -> Result<Option<RunningGuest>, corral_libvirt::Error> {
        let known = self.epochs.lock().get(&domain.id).copied();
        let epoch = match known {
            Some(known) => known,
            None => xml::epoch(&self.connection.describe(domain).await?, self.network.zone),
        };
        self.epochs.lock().insert(domain.id, epoch);
        let Some(epoch) = epoch else { return Ok(None) };
        let vm = VmId::from_bytes(domain.uuid);
        if self.hardware.get(&vm).is_none_or(|(of, _)| *of != epoch) {
            let description = self.connection.describe(domain).await?;
            self.hardware.insert(vm, (epoch, xml::guest_hardware(&description)));
        }
        let pause = if runs { None } else { self.connection.pause_reason(domain).await? };
        let pause = match pause {
            Some(Pause::Unknown) if self.unreported_disk_errors.lock().contains(&vm) => Some(Pause::Disk),
            known => {
                self.unreported_disk_errors.lock().remove(&vm);
                known
            }
        };
        let is_stuck = matches!(pause, Some(Pause::Disk | Pause::Migration));
        Ok(Some(RunningGuest {
            epoch,
            is_stuck,
            is_paused: pause.is_some(),
            has_disk_error: pause == Some(Pause::Disk),
            has_unknown_pause: pause == Some(Pause::Unknown),
        }))
    }

    pub(crate) async fn next_end(&mut self) -> GuestEnd {
        match self.ends.recv().await {
            Some(DomainEvent { domain, end }) => {
                let ending = match end {
                    DomainEnd::ShutDown => Ending::ShutDown,
                    DomainEnd::Destroyed | DomainEnd::Terminated | DomainEnd::Crashed | DomainEnd::Other => {
                        Ending::Lost
                    }
                };
                GuestEnd { vm: VmId::from_bytes(domain.uuid), ending }
            }
            // The connection is closed. The next call reports the error.
            None => std::future::pending().await,
        }
    }

    pub(super) const fn zone(&self) -> ZoneId {
        self.network.zone
    }

    /// Returns the reason why this host cannot boot VMs with UEFI, if there is one.
    pub(super) async fn uefi_problem(&self) -> Option<String> {
        uefi_problem(&self.connection, self.options.kvm).await
    }

    pub(super) fn domains(&self) -> Domains {
        let (options, connection) = (self.options.clone(), self.connection());
        Domains { options, connection, zone: self.zone(), is_filtered: self.is_filtered }
    }

    /// Returns a future that starts a VM.
    pub(crate) fn start(&self, guest: &GuestSpec, files: &GuestFiles) -> CallFuture {
        let description = self.domains().description(guest, files);
        let connection = self.domains().connection_for_call();
        let (epochs, epoch) = (Arc::clone(&self.epochs), guest.epoch);
        Box::pin(async move {
            let connection = connection.await?;
            let domain = connection.create(&hyper_v::fit_to_host(&connection, &description).await?).await?;
            epochs.lock().insert(domain.id, Some(epoch));
            Ok(())
        })
    }

    /// Returns a future that pauses, resumes, shuts down or powers off a VM. It succeeds if the VM no longer exists.
    pub(crate) fn change(&self, vm: VmId, call: Call) -> CallFuture {
        let connection = self.domains().connection_for_call();
        let disk_errors = Arc::clone(&self.unreported_disk_errors);
        // The next pause may have another cause.
        disk_errors.lock().remove(&vm);
        Box::pin(async move {
            let connection = connection.await?;
            let domain = xml::domain_of(vm);
            let changed = match call {
                Call::Start | Call::UpdateNics | Call::ChangeDisk | Call::FinishOpening => {
                    unreachable!("the call to {call} has its own method")
                }
                Call::Pause => {
                    let _turn = PAUSES.enter(vm).await;
                    connection.suspend(&domain).await
                }
                Call::Resume => match connection.resume(&domain).await {
                    // A guest that KVM stops during a migration arrives in that state, with another reason for its pause.
                    Err(error) if error.is(Refusal::INTERNAL_ERROR) => {
                        diagnose(&connection, &domain).await.and(Err(error))
                    }
                    resumed => resumed,
                },
                Call::Diagnose => diagnose(&connection, &domain)
                    .await
                    .map(|has_disk_error| disk_errors.lock().extend(has_disk_error.then_some(vm))),
                // The guest agent could keep the call waiting.
                Call::ShutDown => connection.press_power_button(&domain).await,
                Call::PowerOff => connection.destroy(&domain).await,
            };
            match changed {
                Err(error) if error.is(Refusal::NO_DOMAIN) || error.is(Refusal::INVALID_OPERATION) => Ok(()),
                changed => Ok(changed?),
            }
        })
    }

    /// Returns a future that attaches and detaches NICs until a running VM's NICs match `nics`.
    pub(crate) fn set_nics(&self, vm: VmId, nics: Vec<GuestNic>) -> CallFuture {
        let connection = self.domains().connection_for_call();
        Box::pin(async move {
            let connection = connection.await?;
            let domain = xml::domain_of(vm);
            let description = match connection.describe(&domain).await {
                Err(error) if error.is(Refusal::NO_DOMAIN) => return Ok(()),
                description => description?,
            };
            let changes = xml::nic_changes(&description, &nics)?;
            for device in &changes.detach {
                // The tap is already disconnected, so a guest that keeps the device gains nothing.
                if let Err(error) = connection.detach_device(&domain, device).await {
                    tracing::warn!(%vm, %error, "failed to detach a NIC; the guest keeps it until it is restarted");
                }
            }
            for device in &changes.attach {
                connection.attach_device(&domain, device).await?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_signature_has_the_microcode_but_not_the_product_name() {
        let cpuinfo = "vendor_id\t: GenuineIntel\ncpu family\t: 6\nmodel name\t: Xeon\nmodel\t\t: 85\n\
                       stepping\t: 7\nmicrocode\t: 0x5003604\n\nvendor_id\t: other\n";
        assert_eq!(cpu_signature(cpuinfo), "GenuineIntel family 6 model 85 stepping 7 microcode 0x5003604");
    }
}
