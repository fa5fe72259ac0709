//! The mirrors of simulated VMs, which copy nothing.

use std::future::ready;
use std::time::Duration;

use corral_model::{MirrorPhase, SavedMirror, VmId};
use corral_planner::mirror::DiskInUse;

use crate::compute::durability::FlushHandle;
use crate::compute::mirror_steps::{MirrorDriver, MirrorStep};
use crate::error::Operation;
use crate::shared::guest::GuestDisk;

const COPY_DURATION: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct SimulatedMirrors;

impl MirrorDriver for SimulatedMirrors {
    fn connect<'a>(&'a self, _: VmId, saved: &'a SavedMirror) -> Operation<'a, Box<dyn MirrorStep + 'a>> {
        Box::pin(ready(Ok(Box::new(Step { has_pivoted: saved.phase == MirrorPhase::Resuming }) as _)))
    }
}

struct Step {
    has_pivoted: bool,
}

impl MirrorStep for Step {
    fn copy<'a>(
        &'a self,
        _: &'a GuestDisk,
        _: &'a mut (dyn FnMut(u8) + Send),
    ) -> Operation<'a, (DiskInUse, Option<FlushHandle>)> {
        Box::pin(async {
            tokio::time::sleep(COPY_DURATION).await;
            Ok((DiskInUse::Old, None))
        })
    }

    fn pause(&self, _: Option<FlushHandle>) -> Operation<'_, DiskInUse> {
        Box::pin(ready(Ok(DiskInUse::Old)))
    }

    fn pivot(&self) -> Operation<'_, DiskInUse> {
        Box::pin(ready(Ok(DiskInUse::New)))
    }

    fn cancel(&self) -> Operation<'_, DiskInUse> {
        Box::pin(ready(Ok(DiskInUse::Old)))
    }

    fn resume(&self) -> Operation<'_, DiskInUse> {
        Box::pin(ready(Ok(if self.has_pivoted { DiskInUse::New } else { DiskInUse::Old })))
    }
}
