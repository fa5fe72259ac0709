//! Keeps a disk in its I/O thread while QEMU copies it.
//!
//! QEMU hands a virtio disk to its main thread when the guest pauses or resets, and back when the guest continues. It aborts
//! if the disk's copy fails at that moment, as when one full pool both fails the copy and pauses the guest. QEMU skips the
//! handover while the disk has an export with a fixed thread. The *pin* is such an export. It is read-only, nothing
//! connects to it, and its socket is as private as the monitor's.

use std::path::Path;

use corral_libvirt::Connection;
use corral_model::{DiskId, VmId};
use serde_json::json;

use super::qemu_monitor::{device_of, run};
use crate::error::Error;
use crate::xml;

/// The first QEMU version (8.0) on which [`add_idle_nodes`] has no effect.
const SYNCHRONOUS_DRAIN_VERSION: u64 = 8_000_000;

/// Pins a disk before its copy begins. A failure is only logged, because the disk of a paused guest cannot be pinned, and
/// a move may be the only way to get that guest running again.
pub(super) async fn pin(libvirt: &Connection, (vm, disk): (VmId, DiskId), device: u8) {
    if let Err(error) = add_idle_nodes(libvirt, (vm, disk)).await {
        tracing::warn!(%vm, %error, "cannot add idle block nodes; a failed copy may prevent later moves");
    }
    if let Err(error) = try_pin(libvirt, (vm, disk), device).await {
        tracing::warn!(%vm, %disk, %error, "cannot pin a disk to its I/O thread yet; QEMU may crash if the copy fails");
    }
}

/// Pins a disk, unless it is pinned or has no I/O thread.
pub(super) async fn try_pin(
    libvirt: &Connection,
    (vm, disk): (VmId, DiskId),
    device: u8,
) -> Result<(), Error> {
    if is_pinned(libvirt, vm, device).await? {
        return Ok(());
    }
    let description = libvirt.describe(&xml::domain_of(vm)).await?;
    let Some(thread) = xml::io_thread(&description, vm, disk)? else { return Ok(()) };
    let devices = run(libvirt, vm, "query-block", json!({})).await?;
    // libvirt keeps this key in the domain's private directory, where AppArmor lets QEMU create sockets.
    let key =
        run(libvirt, vm, "qom-get", json!({ "path": "/objects/masterKey0", "property": "file" })).await?;
    let socket = Path::new(key.as_str().unwrap_or_default()).with_file_name(name(device));
    let export = json!({
        "type": "vhost-user-blk", "id": name(device), "addr": { "type": "unix", "path": socket },
        "node-name": device_of(&devices, disk)?["inserted"]["node-name"],
        "iothread": format!("iothread{thread}"), "fixed-iothread": true,
    });
    run(libvirt, vm, "block-export-add", export).await.map(drop)
}

/// Removes the pin of a disk whose copy has ended. It would keep the disk open after a detach.
pub(super) async fn unpin(libvirt: &Connection, vm: VmId, device: u8) -> Result<(), Error> {
    if is_pinned(libvirt, vm, device).await? {
        run(libvirt, vm, "block-export-del", json!({ "id": name(device) })).await?;
    }
    Ok(())
}

/// Makes QEMU 7.2 clean up a failed copy before it flushes the disks of a pausing guest. If the cleanup happens during
/// the flush, QEMU miscounts the disk's references, and refuses all later copies. It runs its event loop for each
/// `throttle` node just before that flush, so one such node in each thread is enough. The nodes hold no data, and stay.
async fn add_idle_nodes(libvirt: &Connection, (vm, disk): (VmId, DiskId)) -> Result<(), Error> {
    if libvirt.version().await? >= SYNCHRONOUS_DRAIN_VERSION {
        return Ok(());
    }
    let thread = xml::io_thread(&libvirt.describe(&xml::domain_of(vm)).await?, vm, disk)?;
    let nodes = run(libvirt, vm, "query-named-block-nodes", json!({ "flat": true })).await?;
    for number in [0].into_iter().chain(thread) {
        let name = format!("corral-idle{number}");
        if !nodes.as_array().into_iter().flatten().any(|node| node["node-name"] == name) {
            // The group exists if an earlier attempt was interrupted.
            let _ = run(libvirt, vm, "object-add", json!({ "qom-type": "throttle-group", "id": name })).await;
            let node = json!({
                "driver": "throttle", "node-name": name, "throttle-group": name, "file": { "driver": "null-co" },
            });
            run(libvirt, vm, "blockdev-add", node).await?;
        }
        if number > 0 {
            let placement = json!({ "node-name": name, "iothread": format!("iothread{number}") });
            run(libvirt, vm, "x-blockdev-set-iothread", placement).await?;
        }
    }
    Ok(())
}

async fn is_pinned(libvirt: &Connection, vm: VmId, device: u8) -> Result<bool, Error> {
    let exports = run(libvirt, vm, "query-block-exports", json!({})).await?;
    let mut exports = exports.as_array().into_iter().flatten();
    Ok(exports.any(|export| export["id"] == name(device) && export["shutting-down"] != true))
}

/// The name is shorter than that of the monitor's socket, so its path is short enough for a socket too.
fn name(device: u8) -> String {
    format!("pin-{}", xml::disk_target(device))
}
