//! Decides whether a host has the CPU and the machine type that a VM needs.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::settings::{Definition, GUEST_CPU_MODEL, GUEST_MACHINE_TYPE};
use corral_model::{Facts, GuestHardware, HardwareFacts, HostId, Hypervisor, Scope, VmId, World};

/// The reason why a host's hardware does not suit a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mismatch {
    CpuModel,
    MachineType,
    NoKvm,
    Enlightenments,
    IncompatibleCpu,
    OtherCpu,
    OlderQemu,
}

impl Mismatch {
    /// Returns the phrase that follows "1 host", and the one that follows "2 hosts".
    pub(crate) const fn description(self) -> (&'static str, &'static str) {
        match self {
            Self::CpuModel => ("lacks the VM's CPU model", "lack the VM's CPU model"),
            Self::MachineType => ("lacks the VM's machine type", "lack the VM's machine type"),
            Self::NoKvm => ("does not use KVM", "do not use KVM"),
            Self::Enlightenments => (
                "lacks Hyper-V enlightenments that the guest uses",
                "lack Hyper-V enlightenments that the guest uses",
            ),
            Self::IncompatibleCpu => (
                "lacks CPU features that the guest may use (see guest.cpu.model)",
                "lack CPU features that the guest may use (see guest.cpu.model)",
            ),
            Self::OtherCpu => (
                "has a different CPU or microcode (see guest.cpu.model)",
                "have a different CPU or microcode (see guest.cpu.model)",
            ),
            Self::OlderQemu => ("has an older QEMU", "have an older QEMU"),
        }
    }
}

/// Returns the hardware with which VMs start on a host, according to the settings.
pub fn configured(world: &World, host: HostId) -> GuestHardware {
    let [cpu_model, machine_type] = [&GUEST_CPU_MODEL, &GUEST_MACHINE_TYPE]
        .map(|setting| Some(world.setting(setting, Scope::Host(host))).filter(|text| !text.is_empty()));
    GuestHardware { cpu_model, machine_type, ..GuestHardware::default() }
}

/// Returns whether any scope has a value for the settings that [`configured`] reads.
pub(crate) fn is_configured(world: &World) -> bool {
    let names = [GUEST_CPU_MODEL.definition.name, GUEST_MACHINE_TYPE.definition.name];
    world.settings.values().any(|scope| names.iter().any(|&name| scope.values.contains_key(name)))
}

/// Checks that a host has a VM's named CPU model and machine type. A host that reports neither passes.
pub(crate) fn check_offered(guest: &GuestHardware, host: &Facts) -> Result<(), Mismatch> {
    let Some(offered) = &host.hardware else { return Ok(()) };
    if guest.cpu_model.as_ref().is_some_and(|model| !offered.cpu_models.contains(model)) {
        return Err(Mismatch::CpuModel);
    }
    if guest.machine_type.as_ref().is_some_and(|machine| !offered.machine_types.contains(machine)) {
        return Err(Mismatch::MachineType);
    }
    Ok(())
}

/// Refuses a CPU model or machine type that a host in `scope` lacks, because no VM could start on that host.
///
/// # Errors
/// The message names the host and the values that it has.
pub fn check_setting(world: &World, setting: &Definition, scope: Scope, text: &str) -> Result<(), String> {
    let is_cpu = setting.name == GUEST_CPU_MODEL.definition.name;
    if text.is_empty() || !is_cpu && setting.name != GUEST_MACHINE_TYPE.definition.name {
        return Ok(());
    }
    for (&id, entry) in &world.hosts {
        let Some(cluster) = world.cluster_of(id).map(Scope::Cluster) else { continue };
        let applies =
            scope == cluster || scope == Scope::Cloud && world.own_setting(setting, cluster).is_none();
        let hardware = entry.facts.as_ref().and_then(|facts| facts.hardware.as_ref()).filter(|_| applies);
        let Some(HardwareFacts { cpu_models, machine_types, .. }) = hardware else { continue };
        let offered = if is_cpu { cpu_models } else { machine_types };
        if !offered.contains(text) {
            let host = world.scope_name(Scope::Host(id)).unwrap_or_default();
            let offered: Vec<_> = offered.iter().map(String::as_str).collect();
            return Err(format!(
                "host {host} cannot run VMs with {} {text}; it has {}",
                setting.name,
                offered.join(", ")
            ));
        }
    }
    Ok(())
}

/// A running VM that is to be migrated, with its current host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Migrant<'a> {
    /// `None` if the host does not report the hardware of its VMs.
    guest: Option<&'a GuestHardware>,
    source: &'a Facts,
}

impl<'a> Migrant<'a> {
    pub(crate) fn find(world: &'a World, vm: VmId, source: HostId) -> Option<Self> {
        let entry = world.hosts.get(&source)?;
        let guest = entry.report.as_ref().and_then(|report| report.hardware.get(&vm));
        Some(Self { guest, source: &entry.facts.as_ref()?.record })
    }

    /// Checks that the VM can continue on `host`. If an operator `is_choosing` the host, only a host that is known to be
    /// incompatible is refused. Otherwise the host must be known to be compatible.
    pub(crate) fn check(self, host: &Facts, is_choosing: bool) -> Result<(), Mismatch> {
        self.guest.map_or(Ok(()), |guest| check_offered(guest, host))?;
        let has_kvm = self.source.hypervisor == Hypervisor::Kvm;
        if has_kvm && host.hypervisor != Hypervisor::Kvm {
            return Err(Mismatch::NoKvm);
        }
        let offered = host.hardware.as_ref().and_then(|hardware| hardware.enlightenments.as_ref());
        if self.guest.zip(offered).is_some_and(|(guest, offered)| !guest.enlightenments.is_subset(offered)) {
            return Err(Mismatch::Enlightenments);
        }
        let has_named_cpu = self.guest.is_some_and(|guest| guest.cpu_model.is_some());
        if has_kvm
            && !has_named_cpu
            && let Some((source, host)) = self.source.hardware.as_ref().zip(host.hardware.as_ref())
        {
            if lacks_features(host, source, self.guest.is_some_and(|guest| guest.hides_nesting)) {
                return Err(Mismatch::IncompatibleCpu);
            }
            if !is_choosing && source.cpu != host.cpu {
                return Err(Mismatch::OtherCpu);
            }
        }
        // Without a named model, the guest has every CPU feature that the source's QEMU knows. Without the
        // machine type, the newest one of that QEMU must be assumed.
        let machine = self.guest.and_then(|guest| guest.machine_type.as_deref());
        let assumed = qemu_release(self.source).filter(|_| !is_choosing);
        let needed = match machine.filter(|_| has_named_cpu || is_choosing) {
            Some(_) if host.hardware.is_some() => None,
            Some(machine) => machine.strip_prefix("pc-q35-").and_then(release).or(assumed),
            None => assumed,
        };
        match needed.zip(qemu_release(host)) {
            Some((needed, present)) if present < needed => Err(Mismatch::OlderQemu),
            _ => Ok(()),
        }
    }

    /// Returns whether `host` passes [`check`](Self::check) only because it does not report its hardware.
    pub(crate) const fn is_unverified(self, host: &Facts) -> bool {
        self.source.hardware.is_some() && host.hardware.is_none()
    }
}

/// Nested virtualization and TSX, which a kernel's settings can turn off on one of two equal CPUs.
const OPTIONAL_FEATURES: [&str; 4] = ["vmx", "svm", "hle", "rtm"];

/// Returns whether the CPU of `host` is known to lack something that a guest can get on `source`. A guest sees the features
/// of its current host, also if it has booted on another one.
fn lacks_features(host: &HardwareFacts, source: &HardwareFacts, hides_nesting: bool) -> bool {
    let share = |end: &str| {
        let [ours, theirs] = [host, source].map(|it| it.cpu.split_once(end).map(|(start, _)| start));
        ours.zip(theirs).map(|(ours, theirs)| ours == theirs)
    };
    let is_same_chip = host.cpu == source.cpu || share(" stepping ") == Some(true);
    // Older versions of libvirt do not name the capabilities of VMX.
    let names_capabilities = host.cpu_features.iter().any(|name| name.starts_with("vmx-"));
    let matters = |name: &String| {
        let is_hidden = hides_nesting && (name.starts_with("vmx") || name.starts_with("svm"));
        // A host must be emptied during a rollout of microcode or of a kernel, which add flags for mitigations.
        let is_comparable = if is_same_chip {
            OPTIONAL_FEATURES.contains(&name.as_str())
        } else {
            names_capabilities || !name.starts_with("vmx-")
        };
        is_comparable && !is_hidden
    };
    let mut missing = source.cpu_features.difference(&host.cpu_features);
    share(" family ") == Some(false) || !host.cpu_features.is_empty() && missing.any(matters)
}

fn qemu_release(host: &Facts) -> Option<(u32, u32)> {
    release(&host.version).filter(|_| host.hypervisor != Hypervisor::Pretended)
}

/// Returns the major and minor number of a version such as `7.2.15`.
fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a KVM host that can run the model Nehalem. Without a `cpu`, it runs an earlier version of Corral.
    fn host(version: &str, cpu: Option<&str>) -> Facts {
        let machines = ["7.2", "10.0"].into_iter().filter(|it| release(it) <= release(version));
        let hardware = cpu.map(|cpu| HardwareFacts {
            cpu: cpu.into(),
            cpu_features: [].into(),
            cpu_models: ["Nehalem".into()].into(),
            machine_types: machines.map(|it| format!("pc-q35-{it}")).collect(),
            enlightenments: None,
        });
        Facts {
            address: String::new(),
            hypervisor: Hypervisor::Kvm,
            version: version.into(),
            cpus: 1,
            mhz: 1,
            memory_mib: 1,
            disk_mib: 1,
            exports: None,
            network: None,
            storage: None,
            hardware,
        }
    }

    #[test]
    fn destination_needs_the_cpu_and_machine_type_of_the_vm() {
        use Mismatch::{CpuModel, MachineType, NoKvm, OlderQemu, OtherCpu};
        let guest = |model: Option<&str>, machine| {
            let machine_type = Some(format!("pc-q35-{machine}"));
            Some(GuestHardware { cpu_model: model.map(Into::into), machine_type, ..GuestHardware::default() })
        };
        let (a7, a10, b7) = (host("7.2.15", Some("a")), host("10.0.2", Some("a")), host("7.2.9", Some("b")));
        let (earlier7, earlier10) = (host("7.2.15", None), host("10.0.2", None));
        let emulating = Facts { hypervisor: Hypervisor::Qemu, ..b7.clone() };
        // The last two columns are the results if Corral chooses the host, and if an operator does.
        for (guest, source, host, automatic, chosen) in [
            (guest(None, "7.2"), &a7, &a7, Ok(()), Ok(())),
            (guest(None, "7.2"), &a7, &a10, Ok(()), Ok(())),
            (guest(None, "7.2"), &a7, &b7, Err(OtherCpu), Ok(())),
            (guest(None, "7.2"), &a7, &emulating, Err(NoKvm), Err(NoKvm)),
            (guest(None, "7.2"), &emulating, &a7, Ok(()), Ok(())),
            (guest(None, "7.2"), &a10, &a7, Err(OlderQemu), Ok(())),
            (guest(None, "10.0"), &a10, &a7, Err(MachineType), Err(MachineType)),
            (guest(Some("Nehalem"), "7.2"), &a10, &b7, Ok(()), Ok(())),
            (guest(Some("EPYC"), "7.2"), &a7, &b7, Err(CpuModel), Err(CpuModel)),
            (guest(Some("Nehalem"), "7.2"), &a10, &earlier7, Ok(()), Ok(())),
            (guest(Some("Nehalem"), "10.0"), &a10, &earlier7, Err(OlderQemu), Err(OlderQemu)),
            (guest(None, "7.2"), &a7, &earlier7, Ok(()), Ok(())),
            (None, &earlier7, &b7, Ok(()), Ok(())),
            (None, &earlier7, &earlier10, Ok(()), Ok(())),
            (None, &earlier10, &earlier7, Err(OlderQemu), Ok(())),
        ] {
            let migrant = Migrant { guest: guest.as_ref(), source };
            let results = [false, true].map(|is_choosing| migrant.check(host, is_choosing));
            assert_eq!(results, [automatic, chosen], "{migrant:?} to {host:?}");
        }
    }

    #[test]
    fn destination_needs_the_enlightenments_of_the_running_guest() {
        let names = |names: &[&str]| names.iter().map(|&it| it.into()).collect();
        let source = host("7.2.15", Some("a"));
        for (used, offered, expected) in [
            (&["relaxed", "stimer"][..], Some(&["relaxed"][..]), Err(Mismatch::Enlightenments)),
            (&["relaxed"], Some(&["relaxed", "stimer"]), Ok(())),
            (&[], Some(&[]), Ok(())),
            (&["relaxed"], None, Ok(())),
        ] {
            let guest = GuestHardware { enlightenments: names(used), ..GuestHardware::default() };
            let mut host = source.clone();
            host.hardware.as_mut().unwrap().enlightenments = offered.map(names);
            let migrant = Migrant { guest: Some(&guest), source: &source };
            assert_eq!([false, true].map(|is_choosing| migrant.check(&host, is_choosing)), [expected; 2]);
        }
    }

    #[test]
    fn chosen_destination_needs_the_vendor_and_all_features_of_the_source() {
        let with = |cpu, features: &[&str]| {
            let mut facts = host("7.2.15", Some(cpu));
            facts.hardware.as_mut().unwrap().cpu_features = features.iter().map(|&it| it.into()).collect();
            facts
        };
        let source = with("Intel family 6 model 85 stepping 7 microcode 2", &["avx", "avx512f", "vmx"]);
        let named = GuestHardware { cpu_model: Some("Nehalem".into()), ..GuestHardware::default() };
        let unnested = GuestHardware { hides_nesting: true, ..GuestHardware::default() };
        for (host, is_compatible) in [
            (with("Intel family 6 model 106", &["avx", "avx512f", "sha-ni"]), true),
            (with("Intel family 6 model 63", &["avx"]), false),
            (with("AMD family 25 model 17", &["avx", "avx512f"]), false),
            (with("Intel family 6 model 85 stepping 7 microcode 1", &["avx"]), true),
            // An earlier release reports no features.
            (with("Intel family 6 model 106", &[]), true),
            (with("AMD family 25 model 17", &[]), false),
        ] {
            let check = |guest| Migrant { guest, source: &source }.check(&host, true);
            assert_eq!(
                check(Some(&unnested)).err(),
                (!is_compatible).then_some(Mismatch::IncompatibleCpu),
                "{host:?}"
            );
            assert_eq!(check(Some(&named)), Ok(()), "{host:?}");
        }
        let chip = "Intel family 6 model 85 stepping 7 microcode 2";
        let source = with(chip, &["gds-no", "rtm", "vmx", "vmx-ept"]);
        for (host, is_choosing, is_compatible) in [
            (with(chip, &["rtm", "vmx"]), false, true),
            (with(chip, &["gds-no", "rtm"]), false, false),
            (with(chip, &["gds-no", "vmx", "vmx-ept"]), true, false),
            (with("Intel family 6 model 106", &["gds-no", "rtm", "vmx"]), true, true),
            (with("Intel family 6 model 106", &["gds-no", "rtm", "vmx", "vmx-vpid"]), true, false),
        ] {
            let checked = Migrant { guest: None, source: &source }.check(&host, is_choosing);
            assert_eq!(checked.err(), (!is_compatible).then_some(Mismatch::IncompatibleCpu), "{host:?}");
        }
    }
}
