//! The usage of storage pools and volumes.

use std::collections::BTreeMap;

use corral_model::{DirectoryUse, HostId, VmId};
use corral_responses as responses;
use uuid::Uuid;

use super::{gb, listed_by};
use crate::auth::caller::Caller;
use crate::command::{Command, HandlerFuture};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::context::volumes::local_pool_id;
use crate::parameters::Parameters;
use crate::resources::vm::metrics::measuring_host;
use crate::resources::{pool, volume};

const POOLS: &Command = Command::named(pool::list::COMMANDS, "listStoragePools");
const VOLUMES: &Command = Command::named(volume::list::COMMANDS, "listVolumes");

pub(crate) const COMMANDS: &[Command] = &[
    Command::wait("listStoragePoolsMetrics", "Lists storage pools with their used space", pools)
        .extends(POOLS)
        .returns::<responses::StoragePoolMetrics>(),
    Command::wait("listVolumesMetrics", "Lists volumes with their reads and writes", volumes)
        .extends(VOLUMES)
        .returns::<responses::VolumeMetrics>(),
];

fn pools<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let (listed, homes) = {
            let world = api.cache.world();
            let local = world.hosts.keys().map(|&id| (local_pool_id(id), (id, DirectoryUse::Disks)));
            // The pool of a storage host has the id of that host.
            let served = world.pools.keys().filter(|&&id| !world.is_ceph(id));
            let served =
                served.map(|&id| (id.into(), (HostId::from_bytes(*id.as_bytes()), DirectoryUse::Pool)));
            let homes: BTreeMap<Uuid, _> = local.chain(served).collect();
            let request = Request::new(api, &world, caller, parameters);
            (listed_by::<responses::StoragePool>(POOLS, "storagepool", &request)?, homes)
        };
        let hosts =
            listed.rows().iter().filter_map(|pool| Some(homes.get(&pool.id.parse().ok()?)?.0)).collect();
        let usages = api.monitoring.current(hosts).await;
        Ok(listed.answer("storagepool", |pool| {
            let home = pool.id.parse().ok().and_then(|id| homes.get(&id));
            let space = home.and_then(|(host, purpose)| usages.get(host)?.reading.file_systems.get(purpose));
            let used = space.map(|space| space.size.saturating_sub(space.available));
            let (total, allocated) = (pool.disksizetotal, pool.disksizeallocated);
            responses::StoragePoolMetrics {
                pool,
                disksizeused: used,
                disksizeusedgb: used.map(gb),
                disksizetotalgb: total.map(gb),
                disksizeallocatedgb: gb(allocated),
                disksizeunallocatedgb: total.map(|total| gb(total.saturating_sub(allocated))),
            }
        }))
    })
}

fn volumes<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let list = |request: &Request<'_>| {
            let listed = listed_by::<responses::Volume>(VOLUMES, "volume", request)?;
            let vms = listed.rows().iter().filter_map(|volume| Some(attachment(volume)?.0));
            let homes: BTreeMap<_, _> =
                vms.filter_map(|vm| Some((vm, measuring_host(request.world, vm)?))).collect();
            Ok((listed, homes))
        };
        let (listed, homes) = api.read(caller, parameters, list).await?;
        let usages = api.monitoring.current(homes.values().copied().collect()).await;
        Ok(listed.answer("volume", |volume: responses::Volume| {
            let disk = attachment(&volume).and_then(|(vm, device)| {
                let vm = usages.get(homes.get(&vm)?)?.reading.vms.as_ref()?.get(&vm)?;
                vm.disks.values().find(|disk| disk.device == Some(device))
            });
            responses::VolumeMetrics {
                sizegb: format!("{:.2} GiB", volume.size as f64 / f64::from(1 << 30)),
                volume,
                diskioread: disk.map(|disk| disk.reads),
                diskiowrite: disk.map(|disk| disk.writes),
                diskiopstotal: disk.map(|disk| disk.reads.saturating_add(disk.writes)),
                diskkbsread: disk.map(|disk| disk.read / 1024),
                diskkbswrite: disk.map(|disk| disk.written / 1024),
            }
        }))
    })
}

/// Returns the VM to which a volume is attached, and the volume's position in it.
fn attachment(volume: &responses::Volume) -> Option<(VmId, u8)> {
    let attachment = volume.attachment.as_ref()?;
    Some((attachment.virtualmachineid.parse().ok()?, attachment.deviceid))
}
