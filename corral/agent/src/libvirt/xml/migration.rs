//! Adapts a running domain's XML to the destination of a live migration.

use super::element::Element;
use super::guest_network::FILTER;
use super::{cd, consoles, dac, disks, hardware, nics};
use crate::error::Error;
use crate::shared::guest::{GuestSpec, HostSpecifics, nvram_file};

/// Rewrites the domain XML of a running VM for the destination host of a live migration. The epoch and file
/// paths in `old` are replaced with those in `new`, and the disks, NICs and system user with those of `guest`.
///
/// If `is_filtered` is false, the destination cannot apply Corral's anti-spoofing packet filter, so the
/// reference to it is removed.
pub(crate) fn for_destination(
    description: &str,
    old: &HostSpecifics,
    new: &HostSpecifics,
    is_filtered: bool,
    guest: &GuestSpec,
) -> Result<String, Error> {
    let mut domain = Element::parse(description)
        .ok_or_else(|| Error::Migration("libvirt's description of the VM is not valid XML".into()))?;
    for (name, old, new) in
        [("epoch", &old.epoch.to_string(), &new.epoch.to_string()), ("file", &old.seed, &new.seed)]
    {
        if !domain.replace_attribute(name, old, new) {
            return Err(Error::Migration(format!(
                "libvirt's XML for the VM lacks the expected attribute {name}='{old}'; reboot the VM before migrating it"
            )));
        }
    }
    dac::remove_labels(&mut domain);
    hardware::remove_cpu_shares(&mut domain);
    consoles::replace(&mut domain, &new.log);
    disks::replace_sources(&mut domain, guest.vm, &guest.disks)?;
    cd::replace_media(&mut domain, &guest.cd)?;
    for nvram in domain.find_mut("os").flat_map(|os| os.find_mut("nvram")) {
        nvram.set_text(nvram_file(new.seed.as_ref()).display());
    }
    if !is_filtered {
        domain.remove("filterref", |reference| reference.attribute("filter") == Some(FILTER));
    }
    if !guest.nics.is_empty() {
        nics::leave_libvirt_network(&mut domain, &guest.nics);
    }
    dac::confine(&mut domain, guest.system_user);
    Ok(domain.to_string())
}
