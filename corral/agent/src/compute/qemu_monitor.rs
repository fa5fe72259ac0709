//! Commands for a VM's QEMU that libvirt has no procedure for.

use corral_libvirt::Connection;
use corral_model::{DiskId, VmId};
use serde_json::{Value, json};

use crate::error::Error;
use crate::xml;

/// Runs a QMP command and returns its result.
pub(super) async fn run(
    libvirt: &Connection,
    vm: VmId,
    command: &str,
    arguments: Value,
) -> Result<Value, Error> {
    let request = json!({ "execute": command, "arguments": arguments }).to_string();
    let response = libvirt.monitor_command(&xml::domain_of(vm), &request).await?;
    let result = serde_json::from_str::<Value>(&response).ok().and_then(|it| it.get("return").cloned());
    result.ok_or_else(|| Error::Storage(format!("QEMU refused the command {command}: {response}")))
}

/// Finds a disk in the result of `query-block`.
pub(super) fn device_of(devices: &Value, disk: DiskId) -> Result<&Value, Error> {
    let name = disk.to_string();
    let has_disk = |device: &&Value| device["inserted"]["file"].as_str().is_some_and(|it| it.contains(&name));
    // The files of the UEFI variables and of the seed are named after the VM, and so is its first root disk.
    let is_volume = |device: &&Value| {
        device["inserted"]["ro"] != true
            && device["qdev"].as_str().is_some_and(|it| !it.contains("system.flash"))
    };
    let found = devices.as_array().into_iter().flatten().filter(is_volume).find(has_disk);
    found.ok_or_else(|| Error::Storage("QEMU does not list the disk".into()))
}
