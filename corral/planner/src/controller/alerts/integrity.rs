//! Detects stored duplicates and dangling references.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::kinds::RECORDS_CONFLICT;
use super::scan::Scan;
use crate::integrity::{self, Key, Kind, Record, Violation};

/// The number of violations that fit into the text of an alert.
const SHOWN_MAX: usize = 2;

/// All violations share one alert, which names the next ones when the first have been repaired.
pub(super) fn violations(scan: &mut Scan<'_>) {
    let found = integrity::violations(scan.world);
    let (mut summary, mut advice): (Vec<_>, Vec<_>) =
        found.iter().take(SHOWN_MAX).filter_map(describe).unzip();
    if summary.is_empty() {
        return;
    }
    if found.len() > SHOWN_MAX {
        summary.push(format!("Further conflicts: {}.", found.len() - SHOWN_MAX));
    }
    advice.dedup();
    scan.found(&RECORDS_CONFLICT, scan.round.zone, summary.join(" "), advice.join(" "));
}

/// The ID is needed because the names can be equal.
fn named(Record { id, name, .. }: Record<'_>) -> String {
    let noun = id.kind.noun();
    if name.is_empty() { format!("{noun} {}", id.uuid) } else { format!("{noun} {name} ({})", id.uuid) }
}

fn describe(violation: &Violation<'_>) -> Option<(String, &'static str)> {
    Some(match *violation {
        Violation::Duplicate { record, key, other, .. } => {
            let advice = match key {
                Key::Name { .. } => "Rename or delete one of the two with the same name.",
                Key::Mac { .. } => "Remove one of the NICs with the same MAC address, or expunge its VM.",
                Key::Vlan { .. } => {
                    "The VMs of both owners can reach each other. Delete one of the networks, or archive this alert \
                     if they are meant to share the LAN."
                }
                _ => "Change or delete one of the two that overlap.",
            };
            (format!("The {} and the {} both have {}.", named(other), named(record), key.describe()), advice)
        }
        Violation::Dangling { record, target } => {
            let advice = match (record.id.kind, target.kind) {
                (Kind::Vm, Kind::SecurityGroup) => {
                    "Stop the VM, and set its security groups again with `corral api updateVirtualMachine`."
                }
                (Kind::Vm, Kind::AffinityGroup) => {
                    "Stop the VM, and set its affinity groups again with `corral api updateVMAffinityGroup`."
                }
                (Kind::Vm, Kind::Template) => "Eject the ISO with `corral iso detach`.",
                (Kind::SecurityGroup, Kind::SecurityGroup) => "Revoke the rule that names the deleted group.",
                (Kind::Host, _) => "Move the host to another cluster.",
                _ => "Remove the reference, or delete the resource that has it, as a root administrator.",
            };
            (
                format!(
                    "The {} refers to the deleted {} {}.",
                    named(record),
                    target.kind.noun(),
                    target.uuid
                ),
                advice,
            )
        }
        Violation::InUse { .. } => return None,
    })
}
