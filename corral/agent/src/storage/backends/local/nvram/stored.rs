//! Reads and writes the UEFI variables of VMs in the cluster state.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use corral_model::{
    Instance, Resource as _, TargetState, Transaction, UefiStore, Versioned, VmId, ZoneId, path,
};
use corral_store::Store;
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use tokio::time::sleep;

use crate::error::Error;
use crate::shared::firmware::{STORE_MAX, layout};

/// How often an operation is tried if the record changes concurrently or the connection is lost.
const ATTEMPTS: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The advice in errors about variables that cannot be used.
pub(super) const RESET_ADVICE: &str = "reset the variables with resetUefiVariablesForVirtualMachine";

/// The contents of a VM's flash memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Image {
    pub(super) bytes: Vec<u8>,
    pub(super) layout: String,
}

impl Image {
    /// Returns `None` if `bytes` are not a variable store.
    pub(super) fn new(bytes: Vec<u8>) -> Option<Self> {
        Some(Self { layout: layout(&bytes)?, bytes })
    }

    pub(crate) fn pack(&self) -> Vec<u8> {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        encoder
            .write_all(&self.bytes)
            .and_then(|()| encoder.finish())
            .expect("writing to a Vec should not fail")
    }

    pub(crate) fn unpack(packed: &[u8]) -> Option<Self> {
        let mut bytes = Vec::new();
        ZlibDecoder::new(packed).take(STORE_MAX as u64 + 1).read_to_end(&mut bytes).ok()?;
        Self::new(bytes)
    }
}

/// A VM's record and packed image, as they were read.
pub(super) struct Entry {
    pub(super) record: Versioned<UefiStore>,
    pub(super) packed: Vec<u8>,
}

impl Entry {
    /// Returns the saved variables, or `None` if the VM has the firmware's defaults.
    fn image(&self) -> Result<Option<Image>, Error> {
        if self.record.layout.is_none() && self.packed.is_empty() {
            return Ok(None);
        }
        let image = Image::unpack(&self.packed).filter(|it| self.record.layout.as_ref() == Some(&it.layout));
        let damaged = || Error::Storage(format!("the VM's saved UEFI variables are damaged; {RESET_ADVICE}"));
        image.ok_or_else(damaged).map(Some)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) store: Store,
    pub(super) zone: ZoneId,
}

impl Stored {
    /// Returns `None` if the controller has not created the VM's store.
    pub(super) async fn read(&self, vm: VmId) -> Result<Option<Entry>, Error> {
        let (client, path) = (self.store.client(), UefiStore::path(self.zone, vm));
        // The record is read first, so a later check of its version proves that the image belongs to it.
        let record = client.get(&path).send();
        let image = client.get(UefiStore::image_path(self.zone, vm)).send();
        let ((record, stat), (image, _)) = match (record.await, image.await) {
            (Ok(record), Ok(image)) => (record, image),
            (Err(error), _) | (_, Err(error)) if error.is_no_node() => return Ok(None),
            (Err(error), _) | (_, Err(error)) => return Err(Error::Store(error.into())),
        };
        let record = Versioned::decode(Some((&record, stat.version)))
            .map_err(|error| Error::Storage(format!("the record {path} cannot be read: {error}")))?;
        Ok(record.map(|record| Entry { record, packed: image.to_vec() }))
    }

    /// Returns the variables with which an instance starts. Earlier instances cannot save theirs afterwards.
    pub(super) async fn claim(&self, Instance { vm, epoch }: Instance) -> Result<Option<Image>, Error> {
        retrying(|| async {
            let Some(entry) = self.read(vm).await? else { return Ok(None) };
            if !entry.record.admits(epoch) {
                return Err(Error::Storage("a later start of the VM has claimed its UEFI variables".into()));
            }
            let claimed = UefiStore { epoch, is_closed: false, ..entry.record.record.clone() };
            let claim = Transaction::default().set(UefiStore::path(self.zone, vm), &entry.record, &claimed);
            self.store.commit(&claim).await?;
            entry.image()
        })
        .await
    }

    /// Replaces the variables of a stopped VM. `None` stands for the firmware's defaults. The instances so far cannot save
    /// theirs afterwards.
    pub(super) async fn replace(&self, vm: VmId, image: Option<&Image>) -> Result<(), Error> {
        retrying(|| async {
            let missing = || Error::Storage("the VM has no store for UEFI variables".into());
            let entry = self.read(vm).await?.ok_or_else(missing)?;
            let records = self.store.read([path::allocation(self.zone, vm)]).await?;
            let allocation = records.vms.status(vm);
            if allocation.is_some_and(|it| it.wanted == TargetState::Running) {
                return Err(Error::Storage(
                    "the VM has been started, so its UEFI variables stay as they are".into(),
                ));
            }
            let epoch = entry.record.epoch.max(allocation.map_or_default(|it| it.epoch));
            let record = UefiStore { epoch, is_closed: true, layout: image.map(|it| it.layout.clone()) };
            let write = record.replace(self.zone, vm, &entry.record, image.map_or_default(Image::pack));
            Ok(self.store.commit(&write.check_same(path::allocation(self.zone, vm), allocation)).await?)
        })
        .await
    }

    /// Returns a VM's variables without claiming them. Damaged ones count as absent.
    pub(super) async fn peek(&self, vm: VmId) -> Result<Option<Image>, Error> {
        Ok(retrying(|| self.read(vm)).await?.and_then(|entry| Image::unpack(&entry.packed)))
    }
}

/// Repeats `work` after a conflict or a lost connection.
pub(super) async fn retrying<T, F>(work: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for _ in 1..ATTEMPTS {
        match work().await {
            Err(Error::Store(corral_store::Error::Changed(_))) => {}
            Err(Error::Store(error)) if error.is_interruption() => sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
    work().await
}
