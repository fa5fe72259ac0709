//! The scratch directory of a capture, and the record that tells the next process whether the directory is complete.

use std::collections::BTreeMap;
use std::path::PathBuf;

use corral_model::{CaptureId, CopiedDisk, Instance, Manifest, VmId, path};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::error::Error;
use crate::shared::guest::user_data;
use crate::shared::saved::Saved;
use crate::storage::backends::local::disks::{Disks, create_directory};
use crate::storage::backends::local::nvram::saved_variables;
use crate::storage::work::context::TaskContext;
use crate::storage::work::partial::remove_where;

/// The copies of a capture's disks by their device numbers.
pub(super) type Copies = BTreeMap<u8, CopiedDisk>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The VM instance in which a backup job may be running.
    pub(super) guest: Option<Instance>,
    /// The result, once all files are complete and durable.
    pub(super) copies: Option<Copies>,
}

fn record_file(disks: &Disks, id: CaptureId) -> PathBuf {
    disks.capture(id).with_extension("json")
}

impl Record {
    /// Reads a capture's record. A missing or damaged one counts as incomplete.
    pub(super) fn read(disks: &Disks, id: CaptureId) -> Self {
        Saved::<Self>::open(record_file(disks, id)).map_or_default(|saved| (*saved).clone())
    }

    pub(super) async fn write(self, disks: &Disks, id: CaptureId) -> Result<(), Error> {
        let (directory, file) = (disks.captures(), record_file(disks, id));
        let write = move || {
            create_directory(&directory).map_err(Error::file("creating", directory))?;
            Saved::<Self>::open(file)?.change(|record| *record = self)
        };
        spawn_blocking(write).await.map_err(|error| Error::Storage(error.to_string()))?
    }
}

/// Returns the captures that have a record or a directory.
pub(super) fn all(disks: &Disks) -> Vec<CaptureId> {
    let entries = disks.captures().read_dir().into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.path().file_stem()?.to_str()?.parse().ok()).collect()
}

/// Removes a capture's record, and then its directory.
pub(super) async fn remove(disks: &Disks, id: CaptureId) {
    let (directory, name) = (disks.captures(), id.to_string());
    remove_where(&directory, |entry| entry.starts_with(&name) && entry != name).await;
    remove_where(&directory, |entry| entry == name).await;
}

/// Writes the UEFI variables and the user data of a VM into the scratch directory, if it has any.
pub(super) async fn save_vm_files(context: &TaskContext, id: CaptureId, vm: VmId) -> Result<(), Error> {
    let records = context.store.read([path::vm(context.zone, vm)]).await?;
    let spec =
        context.store.sealer().opened(&records.vms.spec(vm).ok_or_else(Error::records_gone)?.record)?;
    let variables = if spec.uefi { saved_variables(&context.store, context.zone, vm).await? } else { None };
    let data = user_data(&spec.seed)
        .map_err(|error| Error::Storage(format!("the VM's user data cannot be decoded: {error}")))?;
    for (name, bytes) in
        [(Manifest::UEFI_FILE, variables.unwrap_or_default()), (Manifest::USER_DATA_FILE, data)]
    {
        if !bytes.is_empty() {
            let partial = context.partial()?;
            tokio::fs::write(partial.path(), bytes).await.map_err(Error::file("writing", partial.path()))?;
            partial.commit(&context.disks.capture(id).join(name)).await?;
        }
    }
    Ok(())
}
