//! The usage of storage pools and volumes.

use std::collections::BTreeMap;

use corral_model::{DirectoryUse, HostId, VmId};
use uuid::Uuid;

use super::{Listed, gb, id_in, number_in, set};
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
        .extends(POOLS),
    Command::wait("listVolumesMetrics", "Lists volumes with their reads and writes", volumes)
        .extends(VOLUMES),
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
            (Listed::by(POOLS, "storagepool", &Request::new(api, &world, caller, parameters))?, homes)
        };
        let hosts = listed.rows.iter().filter_map(|row| Some(homes.get(&id_in(row, "id")?)?.0)).collect();
        let usages = api.monitoring.current(hosts).await;
        Ok(listed.extended(|row| {
            let home = id_in(row, "id").and_then(|id| homes.get(&id));
            let space = home.and_then(|(host, purpose)| usages.get(host)?.reading.file_systems.get(purpose));
            let used = space.map(|space| space.size.saturating_sub(space.available));
            let (total, allocated) = (number_in(row, "disksizetotal"), number_in(row, "disksizeallocated"));
            set(row, "disksizeused", used);
            set(row, "disksizeusedgb", used.map(gb));
            set(row, "disksizetotalgb", total.map(gb));
            set(row, "disksizeallocatedgb", allocated.map(gb));
            let unallocated = total.zip(allocated).map(|(total, allocated)| total.saturating_sub(allocated));
            set(row, "disksizeunallocatedgb", unallocated.map(gb));
        }))
    })
}

fn volumes<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let (listed, homes) = {
            let world = api.cache.world();
            let listed = Listed::by(VOLUMES, "volume", &Request::new(api, &world, caller, parameters))?;
            let vms = listed.rows.iter().filter_map(|row| id_in::<VmId>(row, "virtualmachineid"));
            let homes: BTreeMap<_, _> =
                vms.filter_map(|vm| Some((vm, measuring_host(&world, vm)?))).collect();
            (listed, homes)
        };
        let usages = api.monitoring.current(homes.values().copied().collect()).await;
        Ok(listed.extended(|row| {
            let size = number_in(row, "size");
            set(row, "sizegb", size.map(|bytes| format!("{:.2} GiB", bytes as f64 / f64::from(1 << 30))));
            let attachment = id_in::<VmId>(row, "virtualmachineid").zip(number_in(row, "deviceid"));
            let disk = attachment.and_then(|(vm, device)| {
                let vm = usages.get(homes.get(&vm)?)?.reading.vms.as_ref()?.get(&vm)?;
                vm.disks.values().find(|disk| disk.device.map(u64::from) == Some(device))
            });
            set(row, "diskioread", disk.map(|disk| disk.reads));
            set(row, "diskiowrite", disk.map(|disk| disk.writes));
            set(row, "diskiopstotal", disk.map(|disk| disk.reads.saturating_add(disk.writes)));
            set(row, "diskkbsread", disk.map(|disk| disk.read / 1024));
            set(row, "diskkbswrite", disk.map(|disk| disk.written / 1024));
        }))
    })
}
