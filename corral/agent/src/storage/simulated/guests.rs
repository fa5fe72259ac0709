//! The disks of running simulated VMs. Such a guest never writes, and always lets itself be frozen.

use std::collections::BTreeSet;
use std::future::ready;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use corral_model::{BootTest, CdChange, DiskId, Instance, TaskId};
use futures_util::future::BoxFuture;

use super::time;
use crate::confinement::Confinement;
use crate::error::{Error, Operation};
use crate::live_disks::TestGuest;
use crate::storage::backends::guests::{Copied, Guests, OpenGuest, Release};
use crate::storage::backends::local::disks::Disks;
use crate::storage::simulated_image as image;
use crate::storage::work::qemu_img::MIB;

#[derive(Debug)]
pub(crate) struct SimulatedGuests {
    disks: Disks,
    /// Whether the backup that was begun through this value has only increments.
    is_increment: AtomicBool,
}

fn done<'a, T: Send + 'a>(value: T) -> Operation<'a, T> {
    Box::pin(ready(Ok(value)))
}

impl SimulatedGuests {
    pub(crate) const fn new(disks: Disks) -> Self {
        Self { disks, is_increment: AtomicBool::new(false) }
    }

    /// Works on a disk's file. A disk without a file is in a Ceph pool, and yields the default value.
    fn with_file<T: Default>(
        &self,
        disk: DiskId,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T, Error> {
        let file = self.disks.disk(disk);
        match work(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
            result => result.map_err(Error::file("using", file)),
        }
    }

    fn set_bitmap(&self, disk: DiskId, name: &str, exists: bool) -> Result<(), Error> {
        self.with_file(disk, |file| image::set_bitmap(file, name, exists))
    }
}

impl Guests for SimulatedGuests {
    fn open(&self, _: Instance) -> Operation<'_, Box<dyn OpenGuest>> {
        done(Box::new(Self::new(self.disks.clone())) as _)
    }

    fn grow(&self, _: Instance, disk: DiskId, size_mib: u64) -> Operation<'_, u64> {
        Box::pin(async move {
            let size_mib = size_mib.max(self.with_file(disk, image::size_mib)?);
            self.with_file(disk, |file| image::resize(file, size_mib)).map(|()| size_mib)
        })
    }

    fn back_up<'a>(&'a self, _: Instance, _: DiskId, _: &'a Path, progress: Copied<'a>) -> Operation<'a, ()> {
        Box::pin(async move {
            time::copy(false, progress).await;
            Ok(())
        })
    }

    fn abort_backup(&self, _: Instance) -> Operation<'_, ()> {
        done(())
    }

    fn change_cd<'a>(&'a self, _: Instance, _: CdChange, _: Option<&'a Path>) -> Operation<'a, ()> {
        done(())
    }

    fn freeze<'a>(&'a self, disks: &'a Disks, guest: Instance, _: u8) -> Operation<'a, Release> {
        self.pause(disks, guest)
    }

    fn pause<'a>(&'a self, _: &'a Disks, _: Instance) -> Operation<'a, Release> {
        done(Box::pin(ready(true)) as _)
    }

    fn confinement(&self, directory: &Path) -> Confinement {
        Confinement::simulated(directory)
    }

    fn test_boot<'a>(
        &'a self,
        _: &'a TestGuest<'a>,
        _: &'a BootTest,
    ) -> Operation<'a, Result<String, String>> {
        done(Ok("the boot was simulated".into()))
    }

    fn end_test(&self, _: TaskId) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn end_earlier_tests(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }
}

impl OpenGuest for SimulatedGuests {
    /// Any of the host's disks may be open.
    fn open_disks(&self) -> Operation<'_, Vec<DiskId>> {
        Box::pin(ready(self.disks.all().map(Vec::from_iter)))
    }

    fn size(&self, disk: DiskId) -> Operation<'_, u64> {
        Box::pin(ready(self.with_file(disk, image::size_mib).map(|size_mib| size_mib * MIB)))
    }

    fn changed_bytes<'a>(&'a self, disk: DiskId, bitmap: &'a str) -> Operation<'a, Option<u64>> {
        Box::pin(async move {
            Ok(self.with_file(disk, image::bitmaps)?.iter().any(|it| it == bitmap).then_some(0))
        })
    }

    fn checkpoints(&self) -> Operation<'_, Vec<String>> {
        done(Vec::new())
    }

    fn remove_bitmap<'a>(&'a self, bitmap: &'a str, disks: &'a BTreeSet<DiskId>) -> Operation<'a, ()> {
        Box::pin(ready(disks.iter().try_for_each(|&disk| self.set_bitmap(disk, bitmap, false))))
    }

    fn begin_backup<'a>(
        &'a self,
        disks: Vec<(DiskId, &'a Path, Option<String>)>,
        bitmap: Option<&'a str>,
    ) -> Operation<'a, ()> {
        self.is_increment.store(disks.iter().all(|(.., since)| since.is_some()), Ordering::Relaxed);
        let Some(bitmap) = bitmap else { return done(()) };
        Box::pin(ready(disks.iter().try_for_each(|&(disk, ..)| self.set_bitmap(disk, bitmap, true))))
    }

    fn finish_backup<'a>(&'a self, progress: Copied<'a>) -> Operation<'a, u64> {
        Box::pin(async move {
            time::copy(self.is_increment.load(Ordering::Relaxed), progress).await;
            Ok(0)
        })
    }

    fn abort_backup(&self) -> Operation<'_, ()> {
        done(())
    }
}
